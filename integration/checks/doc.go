// Package checks tests the health checks of three nodes against a HAProxy for each site. The nodes
// use Unbound, which asks them for their zone. All sites share one network namespace.
package checks
