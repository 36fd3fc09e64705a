// Package serial numbers the versions of zones that have secondaries, so that one serial stands for
// one content on all nodes (ADR 61).
//
// A replicated entry for each zone has the newest serial and the digest of its content. Zone has the
// rules: it takes that entry, the digest of the node's own content and the serials of the secondaries.
// It returns the serial to answer with, and the entry to write. It has no clock, socket or goroutine,
// so the simulation runs it too.
//
// Publisher applies the rules to all zones of a node. Its Run method owns all goroutines.
package serial
