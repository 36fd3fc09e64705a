// Package backup stores recovery points: restorable states of files, directories and block devices.
//
// Recovery points are incremental, deduplicated, compressed and encrypted. They are a repository of kopia in a folder of
// a store, so kopia can read them without Pharos. Only the files kopia*.go use kopia. A repository may have any number of readers,
// but only one writer, which a lease of the caller must ensure.
package backup
