// Package databasetest has the servers of one database in memory, for the simulations of plan and failover.
//
// The servers have the rules that database.Control documents, and that integration/databases checks with real
// servers. They also share the blindness of real servers: positions are only numbers, and a replica accepts
// a primary that has used the same numbers for other transactions.
//
// Nothing here has a goroutine or a mutex. The simulation guards a Set, and lets time pass by calling its methods.
package databasetest
