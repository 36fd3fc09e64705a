// Package store reads and writes objects in S3 buckets and directories through one interface.
//
// Both implementations list in the byte order of the keys, write an object completely or not at all, and write
// conditionally, so that two nodes never overwrite each other's changes. A Lease gives a task one owner in the cluster.
// A directory can also be a Tree, which has the folders, links and times of an application.
// The package starts no goroutines, except that a held lease and temporary credentials are renewed, and
// S3 listings read ahead.
package store
