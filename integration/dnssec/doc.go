// Package dnssec tests signed zones and zone transfers with real peers: BIND, Knot and NSD as
// secondaries, BIND as the parent zone, and Unbound and delv as validators. Its
// network also serves the failover between HAProxy servers with both IP families.
//
// Each test has its own Network, in which every server is a host with port 53. That needs root.
package dnssec
