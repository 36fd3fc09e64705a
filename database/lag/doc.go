// Package lag measures the replication lag of databases.
//
// Every second, it records the position of each primary in its transaction log. The lag of a replica is
// the age of the newest recorded position that the replica has reached. This needs no table and no
// synchronized clocks, an idle primary causes no lag, and a lag that can't be measured is unknown, not 0.
//
// The Prober owns one goroutine for each server, so a server that does not respond delays no other.
package lag
