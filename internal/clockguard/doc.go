// Package clockguard decides whether a node may delete and expire by age (ADR 21).
//
// Its input is the time of each deletion, and the times in the votes of other nodes. It reads no
// clock and has no goroutine. Callers pass the same reading by which they calculate the age, so a
// jump can't come between the verdict and the deletion. Jumps are found by the monotonic part of
// that reading.
package clockguard
