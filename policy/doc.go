// Package policy has the types that all parts share: the IDs of configured
// objects, Config, Entry, Order, Observation, Revision and Status. Decisions are
// made in policy/decide. The package imports only policy/words and the standard library.
package policy
