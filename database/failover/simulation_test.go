package failover

import (
	"context"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// The sites of the simulation. Each has a voter of the same name.
const (
	cityA  policy.SiteID = "city-a"
	cityB  policy.SiteID = "city-b"
	remote policy.SiteID = "remote"
)

const simStep = 50 * time.Millisecond

// simulation runs three managers against simulated servers and a
// simulated Raft group. A customer writes to each primary, and no acknowledged row may be lost.
type simulation struct {
	t   *testing.T
	db  database.Config
	all sync.WaitGroup

	mu       sync.Mutex // guards the fields below, and all servers and nodes
	set      *databasetest.Set
	servers  map[policy.SiteID]*databasetest.Server // of set
	nodes    map[policy.SiteID]*simNode
	cuts     map[[2]policy.SiteID]bool
	idle     bool              // the customers write nothing
	register register.Register // of the database
	leases   map[string]register.Register
	leader   policy.SiteID // "" during an election
	lost     time.Time     // of the last leader
	record   policy.Entry  // of the primary; all nodes have it at once
	facts    facts
	kept     policy.SiteID // the former primary whose data a run needs
	reports  []Report
	// beforeChange is called before each change by a node; nil if there is nothing to do.
	beforeChange func(*simNode)

	named        policy.SiteID // the answer for the name of the database
	acknowledged int           // the last row
	written      time.Time
	gap          time.Duration // longest time between two writes through the name
}

type simNode struct {
	site     policy.SiteID
	manager  *Manager
	stop     context.CancelFunc // nil while it is dead
	thaws    time.Time
	register register.Register
	client   *databasetest.Client
	noDSN    bool // it lacks the DSN files
}

func (n *simNode) runs() bool { return n.stop != nil && !time.Now().Before(n.thaws) }

// newSimulation returns a pair that is in sync, with the primary at city-a.
func newSimulation(t *testing.T, prepare func(*simulation)) *simulation {
	w := &simulation{
		t: t, cuts: map[[2]policy.SiteID]bool{}, leader: cityA, named: cityA, written: time.Now(),
		db: database.Config{
			Name: "orders", Members: []database.Member{{Site: cityA}, {Site: cityB}}, Rebuild: []string{"rebuild", "{site}"},
			Failover: &database.Failover{Pair: [2]policy.SiteID{cityA, cityB}, After: 2 * time.Second, MaxPerHour: 100},
		},
		leases: map[string]register.Register{},
		nodes:  map[policy.SiteID]*simNode{cityA: {site: cityA}, cityB: {site: cityB}, remote: {site: remote}},
	}
	w.useEngine(database.PostgreSQL)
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
		for supervise.Sleep(t.Context(), simStep) {
			w.change(w.step)
		}
	})
	w.awaitSync(cityA)
	return w
}

func (w *simulation) useEngine(engine database.Engine) {
	w.set = databasetest.NewSet(engine, cityA, cityB)
	w.set.Failover, w.set.Linked, w.set.SilentCuts = w.db.Failover, w.linked, true
	w.db.Engine, w.servers = engine, w.set.Servers
}

// stop stops the server at a site until the next repair.
func (w *simulation) stop(site policy.SiteID) { w.servers[site].ShutDown(time.Time{}) }

func (w *simulation) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *simulation) start(n *simNode) {
	ctx, stop := context.WithCancel(w.t.Context())
	p := simProcess{w: w, node: n, life: ctx}
	p.client = &databasetest.Client{
		Set: w.set, Name: string(n.site), Do: p.do, Pause: p.pause, Reaches: func(site policy.SiteID) bool { return w.linked(n.site, site) },
		Delay: func(string) time.Duration { return 0 }, Alive: func() bool { return ctx.Err() == nil },
	}
	cfg := Config{Node: policy.NodeID(n.site), Databases: []database.Config{w.db}}
	for _, site := range []policy.SiteID{cityA, cityB, remote} {
		cfg.Voters = append(cfg.Voters, Voter{policy.NodeID(site), site})
	}
	m := New(cfg, p.cluster(), slog.New(slog.NewTextHandler(w.t.Output(), nil)).With("node", n.site))
	n.manager, n.stop, n.client = m, stop, p.client
	guard := replicaset.Guard{Cluster: m.cluster.Members, State: m.cluster.State, Log: m.log, Databases: func() []database.Config { return cfg.Databases }}
	w.all.Go(func() { _ = guard.Run(ctx) })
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
	w.set.Replicate()
	for _, site := range w.db.Failover.Pair {
		w.serve(site)
	}
	if w.idle {
		w.written = time.Now()
	}
	w.gap = max(w.gap, time.Since(w.written))
}

func (w *simulation) serve(site policy.SiteID) {
	if w.servers[site].Writable() && !w.idle {
		w.set.Begin(site)
	}
	row, acknowledged := w.set.Acknowledge(site)
	if !acknowledged {
		return
	}
	if !slices.Contains(w.servers[site].Log, w.acknowledged) && w.acknowledged != 0 {
		w.t.Errorf("%s acknowledges row %d, but lacks the acknowledged row %d", site, row, w.acknowledged)
	}
	w.acknowledged = row
	if site == w.named {
		w.written = time.Now()
	}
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

// simProcess has all requests of one start of a node.
type simProcess struct {
	w      *simulation
	node   *simNode
	life   context.Context
	client *databasetest.Client
}

// do calls f as soon as the node runs. call is "" for a query.
func (p simProcess) do(call string, f func() error) error {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	if call != "" && p.w.beforeChange != nil && p.life.Err() == nil {
		p.w.beforeChange(p.node)
	}
	for time.Now().Before(p.node.thaws) && p.pause(p.life, time.Until(p.node.thaws)) {
	}
	if p.life.Err() != nil {
		return databasetest.ErrUnreachable
	}
	return f()
}

func (p simProcess) pause(ctx context.Context, d time.Duration) bool {
	p.w.mu.Unlock()
	defer p.w.mu.Lock()
	return supervise.Sleep(ctx, d)
}

func (p simProcess) read(f func()) { _ = p.do("", func() error { f(); return nil }) }

func (p simProcess) hasLeader() bool { return p.w.talks(p.node.site, p.w.leader) }

func (p simProcess) Get(name string) (r register.Register) {
	p.read(func() {
		if p.hasLeader() {
			p.node.register = p.w.register
		}
		if r = p.node.register; name != p.w.db.Name {
			r = p.w.leases[name]
		}
	})
	return r
}

func (p simProcess) Commit(ctx context.Context, c register.Change) (r register.Register, err error) {
	err = p.do("commit", func() (err error) {
		for !p.hasLeader() {
			if !p.pause(ctx, 2*simStep) {
				return ctx.Err()
			}
		}
		if lease := p.w.leases[c.Database]; c.Database != p.w.db.Name {
			r, err = lease.Apply(c, register.Token{Index: lease.Token.Index + 1})
			p.w.leases[c.Database] = r
			return err
		}
		r, err = p.w.register.Apply(c, register.Token{Index: p.w.register.Token.Index + 1})
		p.w.register = r
		return err
	})
	return r, err
}

func (p simProcess) connect(ctx context.Context, db *database.Config, m database.Member) (replicaset.Session, error) {
	var noDSN bool
	p.read(func() { noDSN = p.node.noDSN })
	if noDSN {
		return nil, fs.ErrNotExist
	}
	return p.client.Connect(ctx, db, m)
}

func (p simProcess) exec(program bounded.Program, ctx context.Context) (string, error) {
	return "", p.do("rebuild", func() error { return p.client.Rebuild(ctx, program.Argv[1:]) })
}

func (p simProcess) entries(context.Context) (list []policy.Entry, _ error) {
	p.read(func() { list = append(list, p.w.record) })
	return list, nil
}

func (p simProcess) store(_ context.Context, e policy.Entry, _ bool) error {
	return p.do("store", func() error {
		if e.Rank > p.w.record.Rank {
			p.w.record = e
		}
		return nil
	})
}

func (p simProcess) runActivity([]policy.Entry, string, string) (m replicaset.RunActivity) {
	p.read(func() { m = replicaset.RunActivity{Holds: p.w.facts.held, Keeps: []policy.SiteID{p.w.kept}} })
	return m
}

func (p simProcess) cluster() Cluster {
	w := p.w
	return Cluster{
		Registers: p,
		Members:   replicaset.Cluster{Host: replicaset.Host{Connect: p.connect, Watch: p.connect, Exec: p.exec}, Entries: p.entries, Store: p.store, RunActivity: p.runActivity, Get: p.Get, Commit: p.Commit},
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
		Promoted: func(ctx context.Context, r Report) error {
			return p.do("store", func() error {
				w.named, w.reports = r.To, append(slices.DeleteFunc(w.reports, func(o Report) bool { return o.ID == r.ID }), r)
				return nil
			})
		},
		Reports: func(context.Context, string) (list []Report) {
			p.read(func() { list = slices.Clone(w.reports) })
			return list
		},
	}
}
