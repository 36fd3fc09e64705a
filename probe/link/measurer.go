package link

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// DefaultPort is the UDP port of STAMP reflectors (RFC 8762 §4.1).
const DefaultPort = 862

// Config has the settings of a measurer.
type Config struct {
	Address netip.Addr // of this node
	Port    uint16     // of all reflectors
}

// Plan lists the measurements of a node.
type Plan struct {
	Links map[string]Target
	// Nodes has the addresses that the reflector answers. Packets to other addresses are not sent.
	Nodes []netip.Addr
}

// Target is the far end of a link.
type Target struct {
	Reflectors []netip.Addr // one of them is used at a time
	Budget     Budget
}

// Measurer measures links and answers the measurements of other nodes.
type Measurer struct {
	cfg Config
	log *slog.Logger

	mu        sync.Mutex // guards the fields below
	fault     error      // the UDP port is not available; nil if it is
	nodes     map[netip.Addr]bool
	tracks    map[string]*track
	loopback  *track              // measures this node itself; nil if there is no link to measure
	sessions  map[uint16]*session // by identifier
	lastID    uint16
	buffer    buffer
	reflector reflector
}

// flow is a socket from which packets are sent. Measurer.mu guards leaving.
type flow struct {
	*socket
	leaving [256]leaving // by the number of the packet
}

// leaving is a packet whose transmit time is expected.
type leaving struct {
	number  uint32
	session *session
	seq     uint32
}

// New returns a measurer that does nothing until Run. Without a registerer there are no metrics.
func New(cfg Config, log *slog.Logger, reg prometheus.Registerer) *Measurer {
	m := &Measurer{cfg: cfg, log: log, tracks: map[string]*track{}, reflector: reflector{sessions: map[reflectorKey]*reflectorSession{}}}
	m.lastID = uint16(rand.Uint32()) // so that reflectors do not continue the sessions from before a restart
	if reg != nil {
		reg.MustRegister(collector{m})
	}
	return m
}

// Set replaces the plan. The results of links that remain are kept.
func (m *Measurer) Set(p Plan) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.nodes = map[netip.Addr]bool{m.cfg.Address: true}
	for _, a := range p.Nodes {
		m.nodes[a] = true
	}
	maps.DeleteFunc(m.tracks, func(name string, _ *track) bool { _, remains := p.Links[name]; return !remains })
	for name, target := range p.Links {
		m.tracks[name] = m.changed(m.tracks[name], target, now)
	}
	if len(m.tracks) == 0 {
		m.loopback = nil
	} else {
		m.loopback = m.changed(m.loopback, Target{Reflectors: []netip.Addr{m.cfg.Address}}, now)
	}
	m.identifySessions()
}

// changed returns the track with another target. A nil track is created.
func (m *Measurer) changed(t *track, target Target, now time.Time) *track {
	if t == nil {
		t = newTrack(now)
	}
	t.budget = target.Budget
	var to []netip.AddrPort
	for _, a := range target.Reflectors {
		to = append(to, netip.AddrPortFrom(a, m.cfg.Port))
	}
	t.setReflectors(to)
	return t
}

// all returns the tracks of the links and of this node.
func (m *Measurer) all() []*track {
	list := slices.Collect(maps.Values(m.tracks))
	if m.loopback != nil {
		list = append(list, m.loopback)
	}
	return list
}

// identifySessions gives new sessions an identifier and forgets those that ended.
func (m *Measurer) identifySessions() {
	before := m.sessions
	m.sessions = map[uint16]*session{}
	for _, t := range m.all() {
		for _, s := range t.sessions {
			for s.id == 0 || before[s.id] != nil && before[s.id] != s || m.sessions[s.id] != nil {
				m.lastID++
				s.id = m.lastID
			}
			m.sessions[s.id] = s
		}
	}
}

// openRetry is the pause after the UDP port was not available.
const openRetry = 5 * time.Second

// Run measures until ctx ends. While its UDP port is not available, it tries again every few
// seconds.
func (m *Measurer) Run(ctx context.Context) error {
	for {
		err := m.measure(ctx)
		if ctx.Err() != nil {
			return nil
		}
		m.setFault(err)
		if !supervise.Sleep(ctx, openRetry) {
			return nil
		}
	}
}

// Fault returns the reason why this node does not measure, nil if there is none.
func (m *Measurer) Fault() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.fault
}

func (m *Measurer) setFault(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = err
}

// measure opens the sockets and measures until ctx ends.
func (m *Measurer) measure(ctx context.Context) error {
	reflecting, err := openSocket(netip.AddrPortFrom(m.cfg.Address, m.cfg.Port))
	if err != nil {
		return err
	}
	var readers sync.WaitGroup
	defer readers.Wait()
	defer reflecting.close()
	readers.Go(func() {
		reflecting.read(func(p packet) { m.answer(reflecting, p) }, m.reflector.left)
	})
	var from [flows]flow
	for i := range from {
		f := &from[i]
		f.socket, err = openSocket(netip.AddrPortFrom(m.cfg.Address, 0))
		if err != nil {
			return err
		}
		defer f.close()
		readers.Go(func() { f.read(m.receive, func(number uint32, at int64) { m.left(f, number, at) }) })
	}
	m.setFault(nil)
	m.send(ctx, &from)
	return nil
}

// updateEvery is the number of packets of a link between two updates of its state.
const updateEvery = 10

// send sends the packets of all links until ctx ends.
func (m *Measurer) send(ctx context.Context, from *[flows]flow) {
	tick := time.Tick(interval)
	b := make([]byte, 0, packetSize)
	for round := 0; ; round++ {
		m.mu.Lock()
		now := time.Now()
		for _, t := range m.all() {
			m.sendPacket(&from[t.results.next%flows], t, b, now)
		}
		if round%updateEvery == 0 {
			m.update(now)
		}
		m.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
	}
}

// sendPacket sends the next packet of a track. A packet that can't be sent counts as lost.
func (m *Measurer) sendPacket(from *flow, t *track, b []byte, now time.Time) {
	s, seq := t.send(now)
	if !m.nodes[s.to.Addr()] {
		return
	}
	number, err := from.send(appendRequest(b, seq, s.id, time.Now().UnixNano()), s.to)
	if err == nil {
		from.leaving[number%uint32(len(from.leaving))] = leaving{number, s, seq}
	}
}

// left records the transmit time of a packet.
func (m *Measurer) left(f *flow, number uint32, at int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l := f.leaving[number%uint32(len(f.leaving))]; l.session != nil && l.number == number {
		l.session.leave(l.seq, at)
	}
}

// receive takes the reply of a reflector.
func (m *Measurer) receive(p packet) {
	r, ok := parseReply(p.data)
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.sessions[r.session]
	fromReflector := s != nil && s.to == p.from && m.nodes[p.from.Addr()]
	if ok && fromReflector {
		r.back, r.backInUserspace = p.at, p.userspace
		s.receive(r, time.Now())
	}
}

// update computes the state of all links.
func (m *Measurer) update(now time.Time) {
	if m.loopback == nil {
		return
	}
	m.loopback.update(now, 0, &m.buffer)
	for name, t := range m.tracks {
		before := t.status.State
		t.update(now, m.loopback.status.Last10s.P50, &m.buffer)
		if after := t.status; after.State != before {
			m.log.Info("a link changed its state", "link", name, "state", after.State, "reason", after.Reason)
		}
	}
}

// Status returns the results of the links that this node measures.
func (m *Measurer) Status() map[string]Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make(map[string]Status, len(m.tracks))
	for name, t := range m.tracks {
		all[name] = t.status
	}
	return all
}

// answer reflects a request of a configured node.
func (m *Measurer) answer(from *socket, p packet) {
	m.mu.Lock()
	known := m.nodes[p.from.Addr()]
	m.mu.Unlock()
	if known {
		m.reflector.answer(from, p, time.Now())
	}
}
