package transfer

import (
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// maxTransfers is the number of transfers that run at once.
const maxTransfers = 8

// Primary has the versions of all zones with secondaries. Offer and Refuse must not be called
// concurrently for one zone; any goroutine may call the other methods.
type Primary struct {
	log     *slog.Logger
	running chan struct{} // a semaphore of transfers
	wake    chan struct{} // tells Run about new elements of starting

	mu        sync.Mutex // guards the fields below and the zones; never held during long work
	zones     map[string]*zone
	keys      []*Key // of secondaries
	queryKeys []*Key
	listen    []netip.AddrPort
	starting  []target
	logged    time.Time // when a request of an unlisted address was last logged
}

// zone is the state of a zone with secondaries.
type zone struct {
	secondaries []*Secondary
	version     *version // nil before the first offer
	offered     bool
	since       time.Time                  // of the first offer of the version's serial
	notices     map[netip.AddrPort]*notice // for the addresses of secondaries
	failures    map[netip.Addr]Failure     // only for the addresses of secondaries
}

// New returns a primary that refuses all transfers until Offer is called.
func New(cfg Config, log *slog.Logger) *Primary {
	p := &Primary{log: log, running: make(chan struct{}, maxTransfers), wake: make(chan struct{}, 1)}
	p.Reconfigure(cfg)
	return p
}

// Reconfigure changes the secondaries. Zones that still have some keep their versions.
func (p *Primary) Reconfigure(cfg Config) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.zones
	p.zones, p.keys, p.listen = make(map[string]*zone, len(cfg.Zones)), nil, cfg.Listen
	for name, secondaries := range cfg.Zones {
		z := before[name]
		if z == nil {
			z = &zone{failures: map[netip.Addr]Failure{}}
		}
		z.setSecondaries(secondaries)
		p.zones[name] = z
		for _, s := range secondaries {
			if s.Key != nil && !slices.Contains(p.keys, s.Key) {
				p.keys = append(p.keys, s.Key)
			}
		}
	}
}

// SetQueryKeys changes the keys that may sign queries, and grant no transfer. Clients sign the SOA
// queries before an update with its key.
func (p *Primary) SetQueryKeys(keys []*Key) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queryKeys = keys
}

// Offer makes a content available for transfers under a serial. Its cost grows with the changes
// since the last offer, or with the zone if that is another one. A serial that is not higher than
// the last one discards the history, unless both serial and content are the same.
func (p *Primary) Offer(c *Content, serial uint32) {
	p.mu.Lock()
	z := p.zones[c.zone.Name()]
	p.mu.Unlock()
	if z == nil {
		return
	}
	next := nextVersion(z.version, c, serial) // only Offer writes z.version
	p.mu.Lock()
	defer p.mu.Unlock()
	if z.version == nil || z.version.serial != serial {
		z.since = time.Now()
	}
	z.version, z.offered = next, true
}

// Refuse rejects transfers of a zone until the next offer. The history stays.
func (p *Primary) Refuse(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if z := p.zones[name]; z != nil {
		z.offered = false
		for _, n := range z.notices {
			n.version = nil // a refused secondary needs another NOTIFY, even for the same serial
		}
	}
}

// LastFailure returns the failure of the last exchange with a secondary, and false if that succeeded.
func (p *Primary) LastFailure(name string, secondary netip.Addr) (Failure, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	z := p.zones[name]
	if z == nil {
		return Failure{}, false
	}
	f, failed := z.failures[secondary]
	return f, failed
}

// forgetOutdatedFailure is called for a secondary with the offered version. It may have got that from
// another node, so that no request has replaced the failure here. A recent fault of TSIG stays.
func (z *zone) forgetOutdatedFailure(secondary netip.Addr) {
	if f := z.failures[secondary]; f.At.Before(z.since) || slices.Contains([]Reason{NotOffered, Busy, Interrupted}, f.Reason) {
		delete(z.failures, secondary)
	}
}

// offer returns the version of a zone that may be transferred, or nil.
func (p *Primary) offer(name string) *version {
	p.mu.Lock()
	defer p.mu.Unlock()
	if z := p.zones[name]; z != nil && z.offered {
		return z.version
	}
	return nil
}

// record stores the result of a request; the reason is "" if it succeeded. It logs each new
// failure of a secondary, and one failure of other addresses per minute.
func (p *Primary) record(name string, from netip.Addr, reason Reason) {
	p.mu.Lock()
	z, report := p.zones[name], false
	switch {
	case z == nil:
	case reason == "":
		delete(z.failures, from)
	case slices.ContainsFunc(z.secondaries, func(s *Secondary) bool { return s.has(from) }):
		last := z.failures[from]
		report = last.Reason != reason && time.Since(last.At) > time.Second // sources can be forged
		z.failures[from] = Failure{reason, time.Now()}
	case time.Since(p.logged) > time.Minute:
		p.logged, report = time.Now(), true
	}
	p.mu.Unlock()
	if report {
		p.log.Warn("can't transfer the zone", "zone", name, "client", from, "reason", reason)
	}
}
