// Package replicaset owns the members of a database. Runs (package plan) and voters (package failover) decide
// which member is the primary. Both change the members through this package, and never call each other.
//
//   - Session and Member reach a server, and keep its lock alive.
//   - Cluster reads and stores the record of the primary. Runs add one value to that record: RunActivity.
//   - Rejoin makes a member a replica, with SQL or with the rebuild program.
//   - Guard fences the primaries that were replaced, and Publisher writes the roles that services follow.
//
// Three terms describe members whose logs do not agree:
//
//   - An errant transaction is one that a member has committed, and that its primary lacks.
//   - A reverted member has lost the end of its log, for example with a snapshot: its position went back.
//   - Diverged members may have different transactions at the same position. Only a full copy repairs that.
//
// A Session owns a goroutine until it is closed, and a Rejoin while its program runs. The others belong to
// the methods Run of Guard and Publisher.
package replicaset
