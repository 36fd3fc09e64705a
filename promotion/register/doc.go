// Package register records which member of a pair of database servers may acknowledge commits alone.
// The voters replicate one Register for each database with Raft.
package register
