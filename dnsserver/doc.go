// Package dnsserver answers DNS questions over UDP and TCP.
//
// Its input is Data: a decision (policy.Revision) and the zones below it. Set compiles the changes
// into wire format and swaps one pointer. Most questions are answered from that data, without locks or
// allocations. Unusual questions (ANY, CHAOS, truncation, client subnets, DNAME, malformed packets)
// are composed on request, by the same function that compiles. Answers over UDP then pass the rate
// limit (ratelimit.go). Queries sign nothing: Set or Run signs the steered records that have changed, and
// an answer with the DO bit gets its SOA and NSEC records appended (proof.go).
//
// For UDP there is one thread with its own SO_REUSEPORT socket for each listener and core, for TCP one
// goroutine for each connection. An update over UDP gets a goroutine too. Run returns once all of them have ended.
package dnsserver
