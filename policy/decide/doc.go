// Package decide is the decision state machine of a node. It turns the
// configuration, operator orders, check results and the votes of other nodes
// into a policy.Revision: the answer for every steered name.
//
// Start and Step take events with the time as an argument and return Effects:
// a new revision, entries to store and send, the node's own vote, and when to
// call Step again. A check result never changes an answer by itself. It
// justifies a move, which is a replicated entry; answers depend only on the
// configuration, the entries and the time (choice.go chooses the endpoints,
// move.go writes moves, answer.go answers).
//
// The struct health counts votes by site (peers.go, votecount.go, quorum.go). PreviewOrder
// is the dry run of an order; kinds.go lists the files of its kinds. Explain and Status
// return the reasons. There are no sockets, clocks, goroutines, files or mutable globals,
// so every failure can be replayed in a test; testdata has the transcripts.
package decide
