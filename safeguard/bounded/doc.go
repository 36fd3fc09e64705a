// Package bounded reads files and runs programs that the configuration names, with limits for their
// size, time and output. A wrong path can therefore neither block a node nor fill its memory. The
// package keeps no state, and no goroutine outlives a call.
package bounded
