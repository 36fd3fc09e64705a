// Package atomicfile replaces a file, so that readers find the old or the new content and never a
// part of it. The new content is written to a file with the suffix ".new", which is then renamed.
//
// Only one writer may replace a path at a time. The package keeps no state and starts no goroutine.
package atomicfile
