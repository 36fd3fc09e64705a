// Package integration holds the tests that need real peers (knotd, nsd,
// named-checkzone, dig, ...) and the one that keeps imports pointing one way.
// make test-system runs them in a Debian root that has the peers.
package integration
