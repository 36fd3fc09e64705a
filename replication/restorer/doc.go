// Package restorer restores datasets to the places of this node, for runs of plans.
//
// Its input is the complete set of tasks (Restorer.Set), and its output a Status for each place. A task names a state
// of a dataset. Paths and programs come only from the node's own configuration.
//
// The data is prepared in PATH.restore-RUN. The installation runs the program stop, renames PATH to PATH.before-RUN and
// the prepared data to PATH, and runs the program start. A journal in the node's data folder lets it continue after a
// crash. Only a current task can move data away from PATH; the rest of an installation needs none.
//
// Restorer.Run owns all goroutines: for each place, one restores, one inspects the path, and one measures former data.
package restorer
