package bgp

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Speaker announces VIPs to core routers.
type Speaker struct {
	log      *slog.Logger
	sessions *sessions
	changed  chan struct{} // wakes Run after a change of the fields below

	mu        sync.Mutex
	cfg       Config
	vips      map[netip.Addr]*vip
	addresses *addresses
	server    *server // nil unless Run is running
	stopping  bool
}

// New returns a speaker that does nothing until Run. Without a registerer there are no metrics.
func New(cfg Config, log *slog.Logger, reg prometheus.Registerer) *Speaker {
	s := &Speaker{
		log:       log,
		changed:   make(chan struct{}, 1),
		cfg:       cfg,
		vips:      map[netip.Addr]*vip{},
		addresses: newAddresses(cfg.AddressFile, log),
	}
	s.sessions = &sessions{log: log, wake: s.wake, all: map[netip.Addr]*session{}}
	if reg != nil {
		reg.MustRegister(collector{s})
	}
	return s
}

// Set replaces the list of all VIPs. A VIP that is absent loses its route, then its address.
func (s *Speaker) Set(routes []Route) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopping {
		return
	}
	for _, v := range s.vips {
		v.listed, v.wanted = false, Withdrawn
	}
	for _, r := range routes {
		if s.vips[r.VIP] == nil {
			s.vips[r.VIP] = &vip{since: time.Now()}
		}
		v := s.vips[r.VIP]
		v.listed, v.wanted, v.working = true, r.State, r.Working
	}
	s.wake()
}

func (s *Speaker) wake() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// Reconfigure replaces the configuration. Only sessions whose settings changed are reset, one at a
// time; a new ASN or address of this node resets all at once. Config.AddressFile can't be changed.
func (s *Speaker) Reconfigure(cfg Config) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.server == nil {
		s.cfg = cfg
		return nil
	}
	if s.cfg.ASN != cfg.ASN || s.cfg.Address != cfg.Address {
		server, err := startServer(cfg, s.sessions, s.log)
		if err != nil {
			return err
		}
		s.stopServer()
		s.server = server
	}
	s.wake() // to send the routes to a new server, and to restart the next session
	s.cfg = cfg
	return s.server.configure(cfg.Peers)
}

func (s *Speaker) startServer() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	server, err := startServer(s.cfg, s.sessions, s.log)
	if err != nil {
		return err
	}
	s.server = server
	return nil
}

func (s *Speaker) stopServer() {
	s.server.stop()
	s.server = nil
	for _, v := range s.vips {
		v.change(Withdrawn, time.Now())
	}
}

// Run keeps the sessions, the routes and the VIP addresses until the context ends. Then it removes
// all VIPs in the steps of a withdrawal, which takes 2 s, and closes the sessions.
func (s *Speaker) Run(ctx context.Context) error {
	if err := s.startServer(); err != nil {
		return err
	}
	s.follow(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopServer()
	return nil
}

// follow reconciles until the context has ended and no VIP is left.
func (s *Speaker) follow(ctx context.Context) {
	var watch sync.WaitGroup
	defer watch.Wait()
	watching, stopWatch := context.WithCancel(context.Background())
	defer stopWatch()
	watch.Go(func() { watchAddresses(watching, s.wake) })

	stop := ctx.Done()
	for {
		next := s.reconcile(time.Now())
		if next.IsZero() {
			return
		}
		select {
		case <-stop:
			stop = nil
			s.withdrawAll()
		case <-s.changed:
		case <-time.After(time.Until(next)):
		}
	}
}

// withdrawAll removes all VIPs for good: Set has no effect afterwards.
func (s *Speaker) withdrawAll() {
	s.Set(nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopping = true
}

// recheck is the time after which everything is compared again without an event.
const recheck = 10 * time.Second

// reconcile brings peers, addresses and routes closer to the configuration and the list of VIPs. It
// returns the time of the next step, or zero if the speaker is stopping and no VIP is left.
func (s *Speaker) reconcile(now time.Time) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := now.Add(recheck)
	wait := func(until time.Time) { next = earliest(next, until) }
	s.server.followBFD()
	if err := s.server.configure(s.cfg.Peers); err != nil {
		s.log.Error("BGP peers not changed", "error", err)
	}
	if s.server.postponed {
		wait(now.Add(settle))
	}
	for address, v := range s.vips {
		gone, until := v.gone(now)
		if gone {
			delete(s.vips, address)
		}
		wait(until)
	}
	missing := s.addresses.keep(slices.Collect(maps.Keys(s.vips)))
	if s.stopping && len(s.vips) == 0 {
		return time.Time{}
	}
	var changes []Route
	for address, v := range s.vips {
		v.missing = missing[address]
		state, until := v.next(now)
		wait(until)
		route := v.route(address, state)
		if state != v.state || route.Working != v.sentWorking {
			changes = append(changes, route)
		}
	}
	if len(changes) > 0 {
		s.send(changes, now)
		wait(now.Add(settle)) // for the next step, or to try again
	}
	return next
}

// send sends changed routes to the peers.
func (s *Speaker) send(changes []Route, now time.Time) {
	if err := s.server.setRoutes(changes); err != nil {
		s.log.Error("BGP routes not changed", "error", err)
		return
	}
	for _, r := range changes {
		s.vips[r.VIP].change(r.State, now)
		s.vips[r.VIP].sentWorking = r.Working
		s.log.Info("BGP route changed", "vip", r.VIP, "state", r.State.String())
	}
}

// Status returns the state of all sessions and VIPs.
func (s *Speaker) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	var status Status
	if s.server != nil {
		status.Peers = s.server.status()
	}
	for address, v := range s.vips {
		is := VIPStatus{Address: address, State: v.state, Since: v.since, Leaving: v.wanted == Withdrawn}
		if v.missing != nil {
			is.Error = v.missing.Error()
		}
		if up, since := status.sessionFor(address); !up && v.state != Withdrawn {
			is.State, is.Since, is.NoPeer = Withdrawn, latest(v.since, since), true
		}
		status.VIPs = append(status.VIPs, is)
	}
	slices.SortFunc(status.Peers, func(a, b PeerStatus) int { return a.Address.Compare(b.Address) })
	slices.SortFunc(status.VIPs, func(a, b VIPStatus) int { return a.Address.Compare(b.Address) })
	return status
}
