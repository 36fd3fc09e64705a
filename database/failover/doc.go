// Package failover fails a database over between the two members of a metro, without an operator.
//
// A member of that pair acknowledges a commit only after the other one has it, unless the register
// says that it runs alone. So a promoted replica fences the former primary without reaching it.
//
// Manager owns one goroutine for each database, which decides, and several that check its members. Package
// replicaset has the sessions, the record of the primary and the rebuild.
package failover
