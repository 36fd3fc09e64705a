// Package link measures the connections to other sites with STAMP (RFC 8762): round-trip time, its
// variation, and the packet loss in each direction.
//
// Measurer.Set receives the links that this node measures, and the nodes that it answers.
// Measurer.Status returns the results. A node measures a link by sending 20 packets per second to
// the reflector of a node at the other end, from 32 source ports in turn. It also measures itself
// over loopback, which shows the error of its results.
//
// All four timestamps come from the kernel (socket.go). The reflector's transmit time is known only
// after its reply has left, so the next reply carries it (packet.go, RFC 8972 §4.7). A track holds
// the results of a link, and derives its state from them and the time (track.go).
//
// Run owns the goroutines: one sends, and one reads each socket.
package link
