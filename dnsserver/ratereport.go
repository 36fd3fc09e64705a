package dnsserver

import (
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

const (
	reportPause = time.Hour // between two reports of a network
	// maxReported bounds the networks that are named within reportPause, because attackers can forge
	// any number of them.
	maxReported = 5
)

// limitedNetworks passes the networks that exceed the rate limit from the UDP threads to reports.
type limitedNetworks struct {
	// recent has the networks since the last call of Limited, or 0. Networks that were already
	// reported can't fill it.
	recent [maxReported + 1]atomic.Uint64

	mu       sync.Mutex // guards the fields below
	reported map[network]time.Time
	others   time.Time // of the last report about further networks
}

// add notes a network, if there is room. It takes no lock.
func (l *limitedNetworks) add(n network) {
	for i := range l.recent {
		slot := &l.recent[i]
		if slot.Load() == 0 {
			slot.CompareAndSwap(0, uint64(n))
		}
		if slot.Load() == uint64(n) {
			return
		}
	}
}

// Limited returns the client networks that have exceeded the rate limit since the last call. Within
// an hour, it returns each network once, and at most five. others reports, once per hour too, that
// further networks have exceeded the limit.
func (s *Server) Limited(now time.Time) (networks []netip.Prefix, others bool) {
	l := &s.limited
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.reported, func(_ network, at time.Time) bool { return now.Sub(at) >= reportPause })
	for i := range l.recent {
		n := network(l.recent[i].Swap(0))
		switch _, known := l.reported[n]; {
		case n == 0 || known:
		case len(l.reported) < maxReported:
			l.reported[n] = now
			networks = append(networks, n.prefix())
		case now.Sub(l.others) >= reportPause:
			l.others, others = now, true
		}
	}
	return networks, others
}
