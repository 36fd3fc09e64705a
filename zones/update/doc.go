// Package update accepts DNS updates (RFC 2136) for the ACME challenge by DNS (RFC 8555 §8.4).
//
// Its input is a packet from the DNS server. Read checks its TSIG signature, and that it changes only
// TXT records at the names of its key. Answer passes a permitted update to the node, which stores it
// as entries. It then waits until the other nodes and the secondaries serve the new values.
//
// The package starts no goroutine that outlives a call. The DNS server calls Answer in a goroutine of
// its own if the request waits.
package update
