// Package setup prepares a database for the nodes of a configuration: its accounts, one credentials file for each
// node, and the list of server settings that must change.
//
// Prepare only reads, and Apply makes the changes that the Report lists. The statements come from package database.
// No goroutine outlasts a call.
//
// DropIn prepares the host instead: it returns the privileges that systemd must grant the node.
package setup
