// Package restorer restores datasets to the places of this node, for runs of plans.
//
// Its input is the complete set of tasks (Restorer.Set), and its output a Status for each place. A task names a state
// of a dataset. Paths and programs come only from the node's own configuration.
//
// Before a run fences anything, its node asks the place for a trial (Asker, Restorer.SetTrials).
//
// The data is prepared in PATH.restore-RUN. The installation runs the program stop, renames PATH to PATH.before-RUN and
// the prepared data to PATH, and runs the program start. A journal in the node's data folder lets it continue after a
// crash. Only a current task can move data away from PATH; the rest of an installation needs none. For files, both
// names end with a random secret. The places of a run take these three steps together (together.go).
//
// A machine gets empty volumes above an export of its recovery point. The installation defines it, and keeps the present
// machine as NAME.before-RUN. An export has a record of its own and needs no task: it serves until the disks are copied.
//
// Restorer.Run owns all goroutines: one inspects the hypervisor; for each place, one restores, one inspects the path, one
// answers trials, one measures former data, and one owns those of the exports.
package restorer
