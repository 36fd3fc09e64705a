// Package replication copies datasets from one store to others on a schedule.
//
// Each pair of dataset and target is a job with one owner in the cluster, which a lease in the target store decides.
// A run of objects merges the sorted listings of both sides in constant memory and copies the difference. Overwrites and deletes
// wait until the listings are complete, so that a broken source never destroys a copy. Replicator owns one goroutine
// for each job and waits for them.
//
// Objects, recovery points and databases differ in their method: see method.go.
package replication
