// Package drill rehearses a plan: it restores its data below a directory, starts the databases and the
// applications in a sandbox, checks them there, and removes everything.
//
// The record of a drill is a plan.Run in an entry of the kind drill. Any node with the role replicate
// stores the first version. The node that the plan names reads it, executes the drill with the
// programs of its own configuration, and stores the later versions. Manager.Run owns one goroutine
// for each drill.
//
// A drill can't change production. Cluster has no function for that, and integration/imports_test.go
// lists all that this package may use of the others. The node only fetches data. Everything that
// executes it is in inside.go, and runs in the sandbox, or is a virtual machine of machines.go.
package drill
