package hosts

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

const (
	minInterval = 5 * time.Second // between two lookups; also the lowest TTL that counts
	maxInterval = time.Minute
	maxTTL      = time.Hour // the highest TTL that counts
	missingTTLs = 3         // an address expires after it was missing for so many TTLs
)

// name has the recent addresses of a host.
type name struct {
	// missing has for each address how long the responses have lacked it. Only responses add to that
	// time, so an outage of the resolver expires nothing.
	missing map[netip.Addr]time.Duration
	// ttl is the highest recent TTL of an address: a cache returns only the remainder of a TTL.
	ttl      time.Duration
	ttlSince time.Time

	asking   bool
	asked    time.Time     // start of the last lookup; zero before the first
	interval time.Duration // from asked to the next lookup
	answered bool          // a lookup has ended

	empty        bool  // the last lookup that succeeded had no address
	err          error // of the last lookup
	failingSince time.Time
	ignored      []netip.Addr
	ignoredSince time.Time

	// private and public are two addresses that nodes have found for the host, if it has both kinds.
	private, public netip.Addr
	mixedSince      time.Time // zero unless it has both
}

func newName() *name { return &name{missing: map[netip.Addr]time.Duration{}, ttl: minInterval} }

// next returns the time of the next lookup.
func (n *name) next() time.Time { return n.asked.Add(n.interval) }

// apply applies the result of a lookup.
func (n *name) apply(l Lookup, now time.Time) {
	found, waited := slices.Concat(l[0].Addresses, l[1].Addresses), n.interval
	n.asking, n.answered, n.interval, n.err = false, true, minInterval, n.failure(l)
	if n.err == nil {
		n.failingSince, n.interval = time.Time{}, min(max(l.ttl(), minInterval), maxInterval)
	} else if n.failingSince.IsZero() {
		n.failingSince = now
	}
	if len(found) == 0 && n.err != nil {
		return
	}
	if len(found) == 0 && !n.empty {
		waited = 0 // the three TTLs of a name that has gone start now
	}
	n.empty = len(found) == 0
	if ttl := max(l.ttl(), minInterval); !n.empty && (ttl >= n.ttl || now.Sub(n.ttlSince) > missingTTLs*n.ttl) {
		n.ttl, n.ttlSince = ttl, now
	}
	for a := range n.missing {
		if l.of(a).Err == nil {
			n.missing[a] += waited
		}
	}
	for _, a := range found {
		n.missing[a] = 0
	}
	n.prune()
	n.ignored = slices.Concat(l[0].Ignored, l[1].Ignored)
	if len(n.ignored) == 0 {
		n.ignoredSince = time.Time{}
	} else if n.ignoredSince.IsZero() {
		n.ignoredSince = now
	}
}

// failure returns the error of a family that matters. Some servers fail all queries for AAAA (RFC 4074).
func (n *name) failure(l Lookup) error {
	for _, a := range n.current() {
		if err := l.of(a).Err; err != nil {
			return err
		}
	}
	if len(l[1].Addresses) == 0 {
		return l[0].Err
	}
	return nil
}

func (l Lookup) of(a netip.Addr) Response {
	if a.Is4() {
		return l[0]
	}
	return l[1]
}

// ttl returns the lowest TTL of the addresses or, if there are none, that of the negative response.
func (l Lookup) ttl() time.Duration {
	switch {
	case len(l[1].Addresses) == 0:
		return l[0].TTL
	case len(l[0].Addresses) == 0:
		return l[1].TTL
	}
	return min(l[0].TTL, l[1].TTL)
}

// current returns the addresses that were in a response of the last three TTLs, sorted.
func (n *name) current() []netip.Addr {
	return slices.SortedFunc(maps.Keys(n.missing), netip.Addr.Compare)
}

// prune forgets the expired addresses. Beyond the limit of a family, it forgets those that are missing longest.
func (n *name) prune() {
	all := n.current()
	slices.SortStableFunc(all, func(a, b netip.Addr) int { return cmp.Compare(n.missing[a], n.missing[b]) })
	kept, count := map[netip.Addr]time.Duration{}, map[bool]int{}
	for _, a := range all {
		count[a.Is4()]++
		if count[a.Is4()] <= policy.MaxHostAddresses && n.missing[a] < missingTTLs*n.ttl {
			kept[a] = n.missing[a]
		}
	}
	n.missing = kept
}
