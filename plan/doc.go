// Package plan moves services with their databases and datasets to another site: planned
// (switchover, failback) or after a loss (failover).
//
// A run has a sequence of steps. Each step is a condition: the run checks it, makes the change if
// it is not met, and checks again. A step asks the resources of the plan (hooks, restores,
// databases, datasets) for their parts of the condition. Machine decides the next task without a clock,
// sockets or databases. Runner is the part of a node that executes the tasks. It owns one goroutine
// for each run, one for the regular dry runs, one that looks for errant transactions,
// and one for the runs that wait for their approvals.
// A group starts a run for each of its plans; these wait for each other by reading their records.
// A run can also move only a database with automatic failover, within its pair.
//
// The record of a run is a replicated entry, so another node can continue the run. Locks in all
// database servers prevent that two nodes change them at the same time.
package plan
