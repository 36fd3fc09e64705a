// Package cluster replicates entries to all nodes.
//
// Replica is the state machine. Its inputs are entries of this node (Seal, Commit, Write), packets
// of peers (Decoder, Receive), membership changes (Up, Down) and the time (Tick). Each call returns
// an Out with the caller's duties: entries to store, inputs of the decision, packets to send. It
// has no clock, socket or goroutine, so a simulation runs the same code. One goroutine owns it.
//
// Entries are opaque. Each carries its merge rule and its author's signature (leaf.go, seal.go), so
// a replica also merges, stores and forwards kinds that its release does not know. New entries go
// to every live peer at once. An exchange (anti-entropy) finds lost entries: it compares sums over
// a hash tree (tree.go, turn.go), and its cost grows with the number of differences.
//
// Entries outlive the key of their author (countersign.go), unless that key is revoked (revoke.go).
//
// Direct signs the messages between nodes with the role plan, which bypass the replica (direct.go).
//
// Gossip transports the packets over memberlist (gossip.go), and tests its paths to the other nodes
// (path.go). Audit writes the hash chain of one node (audit.go), and Verify checks all chains.
package cluster
