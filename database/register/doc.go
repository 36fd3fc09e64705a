// Package register records which member of a pair of database servers may acknowledge commits alone.
// The voters replicate one Register for each database with Raft (ADR 36).
//
// group is the logic of one voter, without clock, socket, file or goroutine: ticks, messages and
// changes go in; a file to save, messages and results come out. Voter runs it in the goroutine of Run.
package register
