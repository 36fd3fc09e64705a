// Package meter counts and limits the data that a copy, a backup or a restore moves.
//
// The workers add to a Progress, and any goroutine can read its Amount. All readers of one Limiter
// share its bandwidth. The package starts no goroutine.
package meter
