package promotion

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
)

// The sites of the simulation. Each has a voter of the same name.
const (
	cityA  policy.SiteID = "city-a"
	cityB  policy.SiteID = "city-b"
	remote policy.SiteID = "remote"
)

const simStep = 50 * time.Millisecond

// simulation runs three managers with the steps of the real procedures, against simulated servers and a
// simulated Raft group. A customer writes to each primary, and no acknowledged row may be lost.
type simulation struct {
	t   *testing.T
	db  database.Config
	all sync.WaitGroup

	mu       sync.Mutex // guards the fields below, and all servers and nodes
	servers  map[policy.SiteID]*simServer
	nodes    map[policy.SiteID]*simNode
	cuts     map[[2]policy.SiteID]bool
	counts   bool // the servers count confirmations, but list no replicas, like MariaDB
	idle     bool // the customers write nothing
	register register.Register
	leader   policy.SiteID // "" during an election
	lost     time.Time     // of the last leader
	facts    facts
	kept     policy.SiteID // the former primary whose data a run needs
	reports  []Report
	// beforeChange is called before each change by a node; nil if there is nothing to do.
	beforeChange func(*simNode)

	named        policy.SiteID // the answer for the name of the database
	rows         int
	acknowledged int // the last row
	written      time.Time
	gap          time.Duration // longest time between two writes through the name
}

type simServer struct {
	dead, frozen, full, diskStuck bool
	replica, waits, closed        bool
	timeline                      uint32
	log                           []int
	confirmed, waiting            int // length of the log that the replica has confirmed; row that waits, or 0
	holder                        *simSession
	promotion                     error // of each attempt to promote it
	third                         bool  // a replica outside the pair confirms its commits
	hidden                        bool  // it replicates, but no node reaches it
	diskFull                      bool  // with diskStuck: Flush succeeds
}

type simNode struct {
	site     policy.SiteID
	manager  *Manager
	stop     context.CancelFunc // nil while it is dead
	thaws    time.Time
	register register.Register
	sessions []*simSession
	noDSN    bool // it lacks the DSN files
}

func (n *simNode) runs() bool { return n.stop != nil && !time.Now().Before(n.thaws) }

// newSimulation returns a pair that is in sync, with the primary at city-a.
func newSimulation(t *testing.T, prepare func(*simulation)) *simulation {
	w := &simulation{
		t: t, cuts: map[[2]policy.SiteID]bool{}, leader: cityA, named: cityA, written: time.Now(),
		db:      database.Config{Name: "orders", Failover: &database.Failover{Pair: [2]policy.SiteID{cityA, cityB}, After: 2 * time.Second, MaxPerHour: 100}},
		servers: map[policy.SiteID]*simServer{cityA: {timeline: 1}, cityB: {replica: true, timeline: 1}},
		nodes:   map[policy.SiteID]*simNode{cityA: {site: cityA}, cityB: {site: cityB}, remote: {site: remote}},
	}
	if prepare != nil {
		prepare(w)
	}
	t.Cleanup(w.all.Wait)
	w.change(func() {
		for _, n := range w.nodes {
			w.start(n)
		}
	})
	w.all.Go(func() {
		for pause(t.Context(), simStep) {
			w.change(w.step)
		}
	})
	w.awaitSync(cityA)
	return w
}

func (w *simulation) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *simulation) start(n *simNode) {
	ctx, stop := context.WithCancel(w.t.Context())
	p := simProcedures{w: w, node: n, life: ctx}
	cfg := Config{Node: policy.NodeID(n.site), Databases: []database.Config{w.db}}
	for _, site := range []policy.SiteID{cityA, cityB, remote} {
		cfg.Voters = append(cfg.Voters, Voter{policy.NodeID(site), site})
	}
	m := New(cfg, p.cluster(), slog.New(slog.NewTextHandler(w.t.Output(), nil)).With("node", n.site))
	m.access = func(database.Config) (dialer, procedures) {
		return func(ctx context.Context, site policy.SiteID) (probe, error) {
			s, err := p.dial(ctx, site)
			if err != nil {
				return nil, err
			}
			return s, nil
		}, p
	}
	n.manager, n.stop = m, stop
	w.all.Go(func() { _ = m.Run(ctx) })
}

func (w *simulation) kill(site policy.SiteID) {
	if n := w.nodes[site]; n.stop != nil {
		n.stop()
		n.stop = nil
	}
}

func (w *simulation) cut(site policy.SiteID, others ...policy.SiteID) {
	for _, other := range others {
		w.cuts[[2]policy.SiteID{site, other}], w.cuts[[2]policy.SiteID{other, site}] = true, true
	}
}

func (w *simulation) linked(a, b policy.SiteID) bool { return !w.cuts[[2]policy.SiteID{a, b}] }

func (w *simulation) talks(a, b policy.SiteID) bool {
	return b != "" && w.linked(a, b) && w.nodes[a].runs() && w.nodes[b].runs()
}

func (w *simulation) canLead(site policy.SiteID) bool {
	return slices.ContainsFunc([]policy.SiteID{cityA, cityB, remote}, func(o policy.SiteID) bool { return o != site && w.talks(o, site) })
}

// step elects a leader, replicates, and lets the customers write.
func (w *simulation) step() {
	if w.leader != "" && !w.canLead(w.leader) {
		w.leader, w.lost = "", time.Now()
	}
	for _, site := range []policy.SiteID{cityA, cityB, remote} {
		if w.leader == "" && time.Since(w.lost) > time.Second && w.canLead(site) {
			w.leader = site
		}
	}
	for _, site := range w.db.Failover.Pair {
		if s := w.servers[site]; !s.replica && !s.dead && !s.frozen && !s.diskStuck {
			w.serve(site, s)
		}
	}
	if w.idle {
		w.written = time.Now()
	}
	w.gap = max(w.gap, time.Since(w.written))
}

func (w *simulation) serve(site policy.SiteID, s *simServer) {
	if s.waiting == 0 && !s.closed && !w.idle {
		w.rows++
		s.log, s.waiting = append(s.log, w.rows), w.rows
	}
	if r := w.replicaOf(site); r != nil && !r.frozen && w.linked(cityA, cityB) {
		r.log, r.timeline, s.confirmed = append(r.log, s.log[len(r.log):]...), s.timeline, len(s.log)
	}
	if s.third {
		s.confirmed = len(s.log)
	}
	if s.waiting == 0 || s.waits && s.confirmed < len(s.log) {
		return
	}
	if _, has := slices.BinarySearch(s.log, w.acknowledged); !has && w.acknowledged != 0 {
		w.t.Errorf("%s acknowledges row %d, but lacks the acknowledged row %d", site, s.waiting, w.acknowledged)
	}
	w.acknowledged, s.waiting = s.waiting, 0
	if site == w.named {
		w.written = time.Now()
	}
}

// replicaOf returns the replica that is connected to a primary, or nil. TCP notices neither a cut nor a freeze.
func (w *simulation) replicaOf(primary policy.SiteID) *simServer {
	s, r := w.servers[primary], w.servers[w.db.Failover.Other(primary)]
	if s.dead || s.replica || r.dead || !r.replica || len(r.log) > len(s.log) || len(r.log) > 0 && r.log[len(r.log)-1] != s.log[len(r.log)-1] {
		return nil
	}
	return r
}

func (w *simulation) status(node policy.SiteID) Status {
	var m *Manager
	w.change(func() { m = w.nodes[node].manager })
	if list := m.Status(); len(list) > 0 {
		return list[0]
	}
	return Status{}
}

// awaitSync waits until each voter finds that a failover from a primary is possible.
func (w *simulation) awaitSync(primary policy.SiteID) {
	w.t.Helper()
	for end := time.Now().Add(time.Minute); ; {
		time.Sleep(200 * time.Millisecond)
		var unmet []Status
		for site := range w.nodes {
			if s := w.status(site); s.Primary != primary || len(s.Obstacles) > 0 {
				unmet = append(unmet, s)
			}
		}
		var free bool
		w.change(func() { free = w.register.State == register.Free && w.register.Site == primary })
		if len(unmet) == 0 && free {
			return
		}
		if time.Now().After(end) {
			w.t.Fatalf("the pair is not in sync with the primary at %s: %+v", primary, unmet)
		}
	}
}

// simProcedures has all requests of one start of a node.
type simProcedures struct {
	w    *simulation
	node *simNode
	life context.Context
}

var errSilent error = &database.Error{Fault: database.Unreachable, Err: errors.New("no response in time")}

// request calls f as soon as the node runs and possible is true.
func (p simProcedures) request(ctx context.Context, changes bool, possible func() bool, f func() error) (err error) {
	if changes {
		p.w.change(func() {
			if p.w.beforeChange != nil && p.life.Err() == nil {
				p.w.beforeChange(p.node)
			}
		})
	}
	for done := false; ; {
		var frozen time.Duration
		p.w.change(func() {
			frozen = time.Until(p.node.thaws)
			if done = ctx.Err() == nil && p.life.Err() == nil && frozen <= 0 && (possible == nil || possible()); done {
				err = f()
			}
		})
		if done {
			return err
		}
		if frozen > 0 {
			pause(p.life, frozen)
		}
		if ctx.Err() != nil || frozen <= 0 && !pause(ctx, 2*simStep) {
			return errSilent
		}
	}
}

func (p simProcedures) read(f func()) {
	_ = p.request(p.life, false, nil, func() error { f(); return nil })
}

func (p simProcedures) hasLeader() bool { return p.w.talks(p.node.site, p.w.leader) }

func (p simProcedures) Get(string) (r register.Register) {
	p.read(func() {
		if p.hasLeader() {
			p.node.register = p.w.register
		}
		r = p.node.register
	})
	return r
}

func (p simProcedures) Commit(ctx context.Context, c register.Change) (r register.Register, err error) {
	err = p.request(ctx, true, p.hasLeader, func() (err error) {
		r, err = p.w.register.Apply(c, register.Token{Index: p.w.register.Token.Index + 1})
		p.w.register = r
		return err
	})
	return r, err
}

func (p simProcedures) cluster() Cluster {
	w := p.w
	return Cluster{
		Registers: p,
		Leader: func() (leader policy.NodeID) {
			p.read(func() {
				if p.hasLeader() {
					leader = policy.NodeID(w.leader)
				}
			})
			return leader
		},
		Send: func(to policy.NodeID, message []byte) {
			var m *Manager
			p.read(func() {
				if w.talks(p.node.site, policy.SiteID(to)) {
					m = w.nodes[policy.SiteID(to)].manager
				}
			})
			if m != nil {
				m.Receive(policy.NodeID(p.node.site), message)
			}
		},
		State: func(context.Context) (s policy.Status, _ error) {
			p.read(func() {
				for _, site := range w.facts.drained {
					s.Sites = append(s.Sites, policy.SiteStatus{Site: site, Drained: true})
				}
			})
			return s, nil
		},
		Held: func(context.Context, string) (held bool) {
			p.read(func() { held = w.facts.held })
			return held
		},
		Keeps: func(_ context.Context, _ string, site policy.SiteID) (kept bool) {
			p.read(func() { kept = w.kept == site })
			return kept
		},
		Recorded: func(context.Context, string) (primary policy.SiteID, _ []policy.SiteID) {
			p.read(func() { primary = w.facts.recorded })
			return primary, nil
		},
		Promoted: func(ctx context.Context, r Report) error {
			_ = p.request(ctx, true, nil, func() error {
				w.named, w.reports = r.To, append(slices.DeleteFunc(w.reports, func(o Report) bool { return o.ID == r.ID }), r)
				return nil
			})
			return p.request(ctx, true, nil, func() error { w.facts.recorded = r.To; return nil })
		},
		Reports: func(context.Context, string) (list []Report) {
			p.read(func() { list = slices.Clone(w.reports) })
			return list
		},
	}
}

func (p simProcedures) dial(ctx context.Context, site policy.SiteID) (*simSession, error) {
	s := &simSession{simProcedures: p, site: site, server: p.w.servers[site]}
	var noDSN bool
	if p.read(func() { noDSN = p.node.noDSN }); noDSN {
		return nil, fs.ErrNotExist
	}
	return s, s.query(ctx, func() error {
		if s.server.full {
			return &database.Error{Fault: database.Refused, Err: errors.New("too many connections")}
		}
		p.node.sessions = append(p.node.sessions, s)
		return nil
	})
}

// run executes the steps of a real procedure, with a session on the primary and maybe on the replica.
func (p simProcedures) run(ctx context.Context, steps []step, o claimOptions, sites ...policy.SiteID) error {
	var sessions [2]server
	for i, site := range sites {
		dialing, cancel := context.WithTimeout(ctx, dialTimeout)
		s, err := p.dial(dialing, site)
		cancel()
		if err != nil {
			return err
		}
		defer s.Close()
		sessions[i] = s
	}
	t := newPair(p.w.db, p, slog.New(slog.DiscardHandler)).newTask(sites[0], sessions[0], sessions[1])
	t.options = o
	return t.run(ctx, steps)
}

func (p simProcedures) claim(ctx context.Context, site policy.SiteID, o claimOptions) error {
	return p.run(ctx, claimSteps, o, site)
}

func (p simProcedures) reopen(ctx context.Context, site policy.SiteID) error {
	return p.run(ctx, reopenSteps, claimOptions{}, site)
}

func (p simProcedures) release(ctx context.Context, site policy.SiteID) error {
	return p.run(ctx, slices.Concat(catchUpSteps, releaseSteps), claimOptions{}, site, p.w.db.Failover.Other(site))
}

func (p simProcedures) fence(ctx context.Context, site policy.SiteID) error {
	s := &simSession{simProcedures: p, site: site, server: p.w.servers[site]}
	defer s.Close()
	if err := s.Lock(ctx); err != nil {
		return err
	}
	_, err := s.Fence(ctx)
	return err
}

func (p simProcedures) rejoin(ctx context.Context, primary, member policy.SiteID) error {
	if err := p.run(ctx, rejoinSteps, claimOptions{}, primary, member); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, quick) // like the lease of a rebuild
	defer cancel()
	return p.request(ctx, true, nil, func() error {
		*p.w.servers[member] = simServer{replica: true, timeline: 1}
		return nil
	})
}

func (simProcedures) rebuilding(policy.SiteID) bool { return false }

func (simProcedures) keepSpare(context.Context, policy.SiteID) {}

// simSession is a connection from a node to a server.
type simSession struct {
	simProcedures
	site    policy.SiteID
	server  *simServer
	stalled bool // TCP delivers nothing any more
	used    time.Time
}

func (s *simSession) call(ctx context.Context, changes bool, f func() error) error {
	reachable := func() bool {
		return s.w.linked(s.node.site, s.site) && !s.server.frozen && !s.server.hidden && !s.stalled
	}
	return s.request(ctx, changes, reachable, func() error {
		if s.server.dead {
			return errSilent
		}
		s.used = time.Now()
		return f()
	})
}

func (s *simSession) query(ctx context.Context, f func() error) error { return s.call(ctx, false, f) }

func (s *simSession) set(ctx context.Context, f func()) error {
	return s.call(ctx, true, func() error {
		if s.server.holder != s {
			return database.ErrNotLocked
		}
		f()
		return nil
	})
}

func (s *simSession) Address() string { return string(s.site) }

func (s *simSession) Ping(ctx context.Context) error {
	return s.query(ctx, func() error { return nil })
}

func (s *simSession) Close() {
	s.w.change(func() {
		s.node.sessions = slices.DeleteFunc(s.node.sessions, func(o *simSession) bool { return o == s })
		if s.server.holder == s && s.w.linked(s.node.site, s.site) {
			s.server.holder = nil
		}
	})
}

func (s *simSession) Lock(ctx context.Context) error {
	return s.call(ctx, true, func() error {
		if h := s.server.holder; h != nil && h != s && time.Since(h.used) < database.LockExpiry {
			return fmt.Errorf("%w: %s", database.ErrLocked, h.node.site)
		}
		s.server.holder = s
		return nil
	})
}

func (s *simSession) EndHolder(ctx context.Context) error {
	return s.query(ctx, func() error { s.server.holder = nil; return nil })
}

func (s *simSession) Flush(ctx context.Context) error {
	return s.request(ctx, false, func() bool { return !s.server.diskStuck || s.server.diskFull }, func() error { return nil })
}

func (s *simSession) InspectRole(ctx context.Context) (c database.Condition, err error) {
	err = s.query(ctx, func() error {
		me, other := s.server, s.w.db.Failover.Other(s.site)
		at := func(n int) database.Position { return database.WAL{Timeline: me.timeline, LSN: uint64(n)} }
		if me.replica {
			c.State = database.State{Role: database.Replica, ReadOnly: true, Received: at(len(me.log)), Stopped: "not connected"}
			if !s.w.counts {
				c.Name = string(s.site)
			}
			if s.w.replicaOf(other) != nil {
				c.Stopped, c.Follows = "", string(other)
			}
			return nil
		}
		c.State, c.Open, c.Writable = database.State{Role: database.Primary, ReadOnly: me.closed, Written: at(len(me.log))}, !me.closed, !me.closed
		c.DiskFull = me.diskStuck && me.diskFull
		if me.diskStuck && s.w.counts { // MariaDB's position includes the transaction that it can't write
			c.Written = at(len(me.log) + 1)
		}
		if me.waits {
			c.Required = 1
		}
		if linked := s.w.replicaOf(s.site) != nil; s.w.counts {
			c.Waiting = (linked || me.third) && me.waits
		} else if me.third {
			c.Standbys = []database.Standby{{Name: string(remote), Sync: me.waits, Confirmed: at(me.confirmed)}}
		} else if linked {
			c.Standbys = []database.Standby{{Name: string(other), Sync: me.waits, Confirmed: at(me.confirmed)}}
		}
		return nil
	})
	return c, err
}

func (s *simSession) Pair(ctx context.Context) (p database.PairState, err error) {
	err = s.query(ctx, func() error {
		p = database.PairState{Waits: s.server.waits, Waiting: min(1, s.server.waiting)}
		if s.w.counts {
			p.Confirmed = fmt.Sprint(s.server.confirmed)
		}
		return nil
	})
	return p, err
}

func (s *simSession) PromoteWaiting(ctx context.Context) error {
	if err := s.query(ctx, func() error { return s.server.promotion }); err != nil {
		return err
	}
	return s.set(ctx, func() {
		s.server.replica, s.server.closed, s.server.confirmed = false, true, 0
		s.server.timeline++
	})
}

func (s *simSession) StopWaiting(ctx context.Context) error {
	return s.set(ctx, func() { s.server.waits = false })
}

func (s *simSession) WaitFor(ctx context.Context, _ database.State) error {
	return s.set(ctx, func() { s.server.waits = true })
}

func (s *simSession) PrepareReplica(ctx context.Context, _ string) (string, error) {
	return "", s.WaitFor(ctx, database.State{})
}

func (s *simSession) Open(ctx context.Context) error {
	return s.set(ctx, func() { s.server.closed = false })
}

func (s *simSession) Fence(ctx context.Context) (int, error) {
	return 0, s.set(ctx, func() { s.server.closed, s.server.waiting = true, 0 })
}

func (s *simSession) Follow(context.Context, string) error { return database.ErrRebuild }
