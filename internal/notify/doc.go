// Package notify turns the problems and failovers of a cluster into notifications and a history.
//
// The input is the summary of the cluster, once per second. A tracker compares it with the records
// of earlier reports, and returns a list of changes (tracker.go). There are two sets of records:
//
//   - The records of sent notifications are replicated. One node sends the changes for the whole
//     cluster. If it fails, the next node continues from these records (notifier.go, outbox.go).
//   - Each node has the records of its own history, on its disk (history.go). The audit has the
//     events that the node missed (audit.go).
//
// Notifier.Run starts no goroutine. The time of all rules is that of the summary.
package notify
