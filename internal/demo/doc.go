// Package demo runs a Pharos cluster of three sites on one machine, without root or configuration.
//
// The load balancers listen on loopback addresses inside this process. Each node is a child process
// ('pharos serve') with a generated configuration. Nothing is simulated: the nodes check, decide
// and answer as in production.
//
// If PostgreSQL is installed, each site also has a real server and a shop, and a customer keeps
// ordering. The database is backed up. The commands wait for their effect, and tell it from
// the customer's record.
//
// Demo.Run owns all goroutines and child processes. The kernel kills the children if this process
// dies. Tell sends control commands to a running demo through a Unix socket in its folder.
package demo
