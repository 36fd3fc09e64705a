// Package supervise keeps a panic in one part of a node from ending the process.
//
// Part.Run gives a part a context, and the part starts all its goroutines with that context through
// WaitGroup, Group or Go. A panic in any of them is logged, ends the context, and reaches the code
// that waits for the goroutine, so that unfinished work never counts as done. When the part has
// ended, Run starts it again.
//
// Supervised code must release locks and other resources with defer.
package supervise
