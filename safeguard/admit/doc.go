// Package admit bounds the memory and the log volume that unauthenticated clients can cause.
//
// A listener never refuses a connection, because that might be the connection of an operator or a
// peer. Instead it has a limit for each stage of a connection, and at that limit closes the oldest
// connection of the client that has the most. The package starts no goroutine.
package admit
