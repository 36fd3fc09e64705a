// Package zones reads master files and holds their DNS data.
//
// ParseFile reads a file (RFC 1035 §5, with $TTL, $INCLUDE and $GENERATE) and checks it. It returns a
// Zone with warnings, or all errors with file and line. A Zone never changes. Lookup follows the rules
// of RFC 1034 §4.3.2 and does not allocate. WithNames adds names with steered addresses. Sign adds
// the records of DNSSEC. A Keeper loads the zones of a configuration and keeps the last good versions of each on disk.
//
// The package starts no goroutines and logs nothing.
package zones
