// Package objects copies the objects of one store to another, compares them, and restores them.
//
// A Pass merges the sorted listings of both sides in constant memory and copies the difference.
// Overwrites and deletes wait until the listings are complete, so that a broken source never
// destroys a copy. It reads Options and the Findings of earlier passes, and returns a Result and
// new Findings. If the dataset follows a service, a Ledger in each store decides which side has
// the newer version (ADR 37). Between directories, it also copies folders, links and times, and lists
// the source again until that has settled (ADR 68).
//
// The package has no job, lease or schedule: see package replication. No goroutine outlives a call.
package objects
