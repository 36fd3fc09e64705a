// Package rollover checks the steps of a key rollover (RFC 6781 §4.1, RFC 7583), and names the next step.
//
// A State has the keys that a node publishes for a zone, the DS records at the parent, and the times until
// which resolvers may have earlier versions of both in their caches. Its methods take the time as an
// argument and return new values. A Tracker holds the states of all zones, and stores them.
//
// The package starts no goroutines, and sends no queries.
package rollover
