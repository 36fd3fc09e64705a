// Package dblog stores the transaction logs of databases in a store, and restores databases to a point in time.
//
// A log is a sequence of pieces. Each is one object, compressed and encrypted, and named by its position in the log.
// The server may delete its log only up to a position that the store has confirmed.
//
// engine.go has the interface of an engine and the table of all engines. Plans and drills restore in steps: Fetch reads the
// store, Replay runs a private server, and Serve runs the result in a sandbox.
package dblog
