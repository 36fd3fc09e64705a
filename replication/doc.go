// Package replication copies datasets from one store to others on a schedule.
//
// Each pair of dataset and target is a job with one owner in the cluster, which a lease in the target store decides.
// The job keeps the schedule, the direction and the orders of operators. Replicator owns one goroutine for each job and
// waits for them.
//
// Objects, recovery points, machines and databases differ in their method: see method.go. A run of objects is a pass of
// package objects, and package backup writes a recovery point.
package replication
