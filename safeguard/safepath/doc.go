// Package safepath opens paths in which other users can place symbolic links.
//
// A node may read all files and give them away, and the folders of an application belong to that
// application. So a link that an unprivileged user could have placed is followed only if that user
// owns its target (ADR 67). Root and the user of this process are trusted.
//
// The result is a descriptor. Work relative to it, and never use the path again: a link may be there
// a moment later. The package starts no goroutines.
package safepath
