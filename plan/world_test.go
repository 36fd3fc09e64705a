package plan

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/appfolder"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// The world of the simulation has three sites, each with a database server and a store, and four
// nodes with a real Runner and, if the database has a pair, a real failover.Manager. Only their surroundings
// are simulated: this file has the nodes and their network, voters_test.go Raft, and servers_test.go the data.

const (
	tick       = 250 * time.Millisecond // between two writes of clients, and two exchanges of entries
	voteExpiry = 3 * time.Second        // until a node counts as unreachable
)

var (
	allSites = []policy.SiteID{"city-a", "city-b", "remote"}
	allNodes = []Node{{"edge-a", "city-a"}, {"edge-b", "city-b"}, {"edge-r1", "remote"}, {"edge-r2", "remote"}}
)

type world struct {
	guests []*simulatedGuest
	schedule
	plan    Plan
	kinds   []func(*execution) resource
	observe func(bounded.Program) // is called with mu for each program; may be nil
	missing string                // a program that is not installed
	latency time.Duration         // of each login to a server, and of each query
	follows bool                  // the shop follows the primary of its database
	began   time.Time
	running sync.WaitGroup // all goroutines
	// staleReads is the age of the entries when the loop of a runner gets them.
	staleReads time.Duration

	mu      sync.Mutex // guards the fields below, and all nodes and servers
	nodes   []*node
	sites   map[policy.SiteID]*site
	answer  policy.SiteID // of DNS
	files   files
	folders appfolder.States
	*databasetest.Set
	accepted   []policy.Loss  // by the operator
	calls      map[string]int // number of calls of each kind
	stamps     uint32
	quietFrom  time.Time // end of the last fault
	reverted   time.Time // when city-a started from a snapshot; zero if it has not
	lastRun    Run       // the record with the highest rank, of the last run
	history    []string
	violations []string

	voters voters // only in a world with a pair
	vault  *vault // nil in a world without recovery points

	promotedAlone bool // the owner of a failover has begun the promotion while it reached no other node
	undoneByNext  bool // a later owner has begun to roll that failover back
	revertedLate  bool // the replica has connected to a reverted primary of PostgreSQL just before its promotion
}

type site struct {
	*databasetest.Server
	id           policy.SiteID
	snapshot     databasetest.Server // from the start of a joint night
	off          time.Time           // start of a power failure; zero if the site has power
	declaredLost bool
	voteless     bool
	unknownRole  bool // no node has measured its server
	drained      bool
	balancer     bool // it accepts connections
	paused       bool // the hook fence has stopped its applications
	cutUntil     time.Time
}

// node keeps its entries when its process crashes.
type node struct {
	Node
	entries map[policy.EntryKey]policy.Entry
	seen    map[policy.NodeID]time.Time // last exchange with each other node
	process *process                    // nil while it is down

	downUntil, frozenUntil time.Time
	cutUntil               time.Time                   // it reaches no other node
	blindUntil             time.Time                   // it reaches no server
	misses                 map[policy.SiteID]time.Time // until when it does not reach single servers
	otherAnswers           bool
	registers              map[string]register.Register // its last copy
}

// process is one life of a node.
type process struct {
	*node
	w       *world
	runner  *Runner
	guard   *replicaset.Guard
	manager *failover.Manager // nil without a pair
	client  *databasetest.Client
	ctx     context.Context // of the runner's loop
	stop    context.CancelFunc
}

func newWorld(s schedule) *world {
	w := &world{schedule: s, kinds: resourceKinds, began: time.Now(), sites: map[policy.SiteID]*site{}, answer: "city-a", calls: map[string]int{}}
	db := Database{Name: "orders", Engine: s.engine, Rebuild: []string{"rebuild", "{site}"}, Synchronous: true}
	photos := replication.Dataset{Name: "photos", Source: storeAt("city-a"), Targets: []replication.Location{storeAt("city-b"), storeAt("remote")}}
	w.Set = databasetest.NewSet(s.engine, allSites...)
	w.Linked, w.Logf, w.IgnoresLocks, w.files.source = w.linked, w.logf, s.without == withoutLock, "city-a"
	for _, id := range allSites {
		db.Members = append(db.Members, Member{Site: id})
		w.sites[id] = &site{id: id, Server: w.Servers[id], balancer: id != "remote"}
	}
	if s.pair {
		w.formPair(&db)
	}
	w.plan = Plan{
		Name: "p", From: allSites[:2:2], To: "remote", Services: []policy.ServiceID{"shop"}, Databases: []Database{db}, Datasets: []replication.Dataset{photos},
		Approvals: s.approvals, TTLFloor: time.Second, RollbackAfter: 40 * time.Second, Timeout: 30 * time.Second,
		Start: Hook{Exec: []string{"start", "{to}"}, Undo: []string{"stop", "{to}"}, Timeout: time.Minute},
		Fence: Hook{Exec: []string{"pause", "{from}"}, Undo: []string{"continue", "{from}"}, Timeout: time.Minute},
	}
	for _, n := range allNodes {
		w.nodes = append(w.nodes, &node{Node: n, entries: map[policy.EntryKey]policy.Entry{}, seen: map[policy.NodeID]time.Time{}})
	}
	return w
}

// run lets time pass until ctx ends, and then stops all nodes.
func (w *world) run(ctx context.Context) {
	for more := true; more; more = supervise.Sleep(ctx, tick) {
		w.mu.Lock()
		for _, n := range w.nodes {
			if n.process == nil && past(n.downUntil) && w.sites[n.Site].off.IsZero() {
				w.boot(ctx, n)
			}
		}
		if p := w.nodes[int(time.Since(w.began)/tick)%len(w.nodes)].process; p != nil {
			w.trigger(p, "tick")
		}
		w.exchange()
		w.replicate()
		w.write()
		w.backUp()
		w.mu.Unlock()
	}
}

func (w *world) node(name policy.NodeID) *node {
	return w.nodes[slices.IndexFunc(allNodes, func(n Node) bool { return n.Name == name })]
}

// at returns the runner of a node that is up.
func (w *world) at(name policy.NodeID) (r *Runner) {
	w.locked(func() { r = w.node(name).process.runner })
	return r
}

func past(t time.Time) bool { return !time.Now().Before(t) }

func (w *world) logf(format string, args ...any) {
	w.history = append(w.history, fmt.Sprintf("%8.3f ", time.Since(w.began).Seconds())+fmt.Sprintf(format, args...))
}

func (w *world) violate(format string, args ...any) {
	if w.promotedAlone && w.undoneByNext {
		return // the limit in docs/reference/plans.md: a failover needs no quorum, so both owners decide
	}
	if w.revertedLate {
		return // the gap in docs/reference/failover.md: that primary takes the position of the replica for a confirmation
	}
	if len(w.violations) == 0 { // the others are its consequences
		w.violations = append(w.violations, fmt.Sprintf(format, args...))
		w.logf("VIOLATION: "+format, args...)
	}
}

func (w *world) boot(ctx context.Context, n *node) {
	p := &process{node: n, w: w}
	p.client = p.newClient()
	members := replicaset.Cluster{Connect: p.connect, Watch: p.connect, Exec: p.exec, Entries: p.readEntries, Store: p.store, RunActivity: p.runActivity, Get: p.Get, Commit: p.Commit}
	p.guard = &replicaset.Guard{Cluster: members, State: p.state, Log: slog.New(slog.DiscardHandler), Databases: func() []Database { return p.runner.config().Databases() }}
	p.runner = New(Config{Node: n.Name, Nodes: allNodes, Plans: []Plan{w.plan}, Pairs: w.voters.pairs}, Cluster{
		Entries: p.readEntries, Store: p.store, State: p.state, Balancers: p.balancers, CheckHealth: p.checkHealth, Failover: p.redirect,
		Lag: w.lag, OwnLag: func() []lag.Status { return nil }, Copies: w.copies, Replicator: p, Members: members, Fenced: p.guard.Fenced,
		Places: w.reportedPlaces, Folders: func() appfolder.States { return w.folders },
		Guests:  w.reportedGuests,
		Try:     p.try,
		Publish: p.publish,
	}, slog.New(slog.DiscardHandler))
	p.runner.host, p.runner.kinds = host{p.dial, p.exec, w.executable}, w.kinds
	if w.without == withoutSettledQuorum {
		p.runner.settled = func(bool, time.Time) bool { return true }
	}
	for _, other := range w.nodes {
		n.seen[other.Name] = time.Now().Add(-voteExpiry)
	}
	p.ctx, p.stop = context.WithCancel(ctx)
	n.process = p
	p.start(p.runner.Run)
	if w.without != withoutGuard {
		p.start(p.guard.Run)
	}
	if w.pair {
		p.startVoter()
	}
}

// start runs a part of the process.
func (p *process) start(part func(context.Context) error) {
	w, run := p.w, part
	if w.has("panic") { // in other nights a panic fails the test
		run = func(ctx context.Context) error { return supervise.New(p.runner.log).Run(ctx, part) }
	}
	w.running.Go(func() { _ = run(p.ctx) }) // it has no errors
}

func (p *process) runActivity(entries []policy.Entry, database, holder string) replicaset.RunActivity {
	m := p.runner.RunActivity(entries, database, holder)
	switch p.w.without {
	case withoutHolds:
		m.Holds = false
	case withoutKeeps:
		m.Keeps = nil
	}
	return m
}

func (n *node) crash() {
	if n.process != nil {
		n.process.stop()
		n.process = nil
	}
}

func (n *node) awake() bool { return n.process != nil && past(n.frozenUntil) }

// linked reports whether the network between two sites works.
func (w *world) linked(a, b policy.SiteID) bool {
	return a == b || past(w.sites[a].cutUntil) && past(w.sites[b].cutUntil)
}

// connected reports whether a message between two nodes arrives now.
func (w *world) connected(a, b *node) bool {
	return past(a.cutUntil) && past(b.cutUntil) && w.linked(a.Site, b.Site) && a.awake() && b.awake()
}

// exchange sends the entries of each node to the nodes that it reaches.
func (w *world) exchange() {
	for _, from := range w.nodes {
		for _, to := range w.nodes {
			if w.connected(from, to) {
				to.seen[from.Name] = time.Now()
				for _, e := range from.entries {
					if w.without != withoutPrimaryRecord || e.Kind != policy.KindPrimary {
						to.merge(e)
					}
				}
			}
		}
	}
}

func (n *node) merge(e policy.Entry) {
	if stored, there := n.entries[e.EntryKey()]; !there || e.Supersedes(stored) {
		n.entries[e.EntryKey()] = e
	}
}

func (n *node) reaches(other *node) bool {
	return n == other || time.Since(n.seen[other.Name]) < voteExpiry
}

var errCrashed = errors.New("the node has crashed")

// do is one call of the process to its surroundings. It starts the faults that are due at a call of
// this kind, and waits while the process is frozen. Then it runs f, even if the caller's time has
// ended meanwhile: a process can freeze just before it sends a command.
func (p *process) do(call string, f func() error) error {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	p.w.trigger(p, call)
	for p.process == p && !past(p.frozenUntil) {
		p.pause(context.Background(), time.Until(p.frozenUntil))
	}
	if p.process != p {
		return errCrashed
	}
	return f()
}

// pause lets time pass during a call. It returns false if ctx ended first.
func (p *process) pause(ctx context.Context, d time.Duration) bool {
	p.w.mu.Unlock()
	defer p.w.mu.Lock()
	return supervise.Sleep(ctx, d)
}

func (p *process) readEntries(ctx context.Context) (list []policy.Entry, err error) {
	err = p.do("", func() error {
		list = slices.Collect(maps.Values(p.entries))
		return nil
	})
	if p.w.staleReads > 0 && ctx == p.ctx {
		supervise.Sleep(ctx, p.w.staleReads)
	}
	return list, err
}

func (p *process) store(ctx context.Context, e policy.Entry, everywhere bool) error {
	return p.do("store "+string(e.Kind), func() error {
		p.w.stamps++
		e.Stamp = policy.Stamp{Wall: int64(p.w.stamps), Node: p.Name}
		if p.w.without == withoutDiverged {
			e.Value = bytes.Replace(e.Value, []byte(`"diverged"`), []byte(`"unknown"`), 1)
		}
		p.merge(e)
		p.w.noteRecord(p, e, everywhere)
		lacks := func(n *node) bool {
			stored, there := n.entries[e.EntryKey()]
			return p.reaches(n) && (!there || e.Supersedes(stored))
		}
		for everywhere && p.w.without != withoutPrimaryRecord && slices.ContainsFunc(p.w.nodes, lacks) {
			if !p.pause(ctx, tick) {
				return ctx.Err()
			}
		}
		return nil
	})
}

func addressAt(id policy.SiteID) string {
	return fmt.Sprintf("192.0.2.%d", 1+slices.Index(allSites, id))
}

func (p *process) state(context.Context) (s policy.Status, err error) {
	err = p.do("", func() error {
		s = policy.Status{Now: time.Now(), Quorum: "quorum lost"}
		for _, n := range p.w.nodes {
			s.Members = append(s.Members, policy.MemberStatus{Node: n.Name, Site: n.Site, Reachable: p.reaches(n), Since: p.seen[n.Name].Add(voteExpiry), SameAnswers: !n.otherAnswers})
		}
		shop := policy.ServiceStatus{Service: "shop", Names: []policy.NameStatus{{Answer: string(p.w.answer), A: []string{addressAt(p.w.answer)}, TTL: 2}}}
		margin := 0 // reachable voting sites, less the unreachable sites
		for _, id := range allSites {
			at := p.w.sites[id]
			reachable := slices.ContainsFunc(s.Members, func(m policy.MemberStatus) bool { return m.Site == id && m.Reachable })
			s.Sites = append(s.Sites, policy.SiteStatus{Site: id, Metro: policy.MetroID(id[:4]), Voting: !at.declaredLost && !at.voteless, Reachable: reachable, Lost: at.declaredLost, Drained: at.drained})
			if !at.declaredLost {
				margin += map[bool]int{true: 1, false: -1}[reachable]
			}
			target := policy.TargetStatus{Own: policy.Up}
			if !at.off.IsZero() {
				target = policy.TargetStatus{Own: policy.Down, FailingSince: at.off, OwnSince: at.off}
			}
			shop.Endpoints = append(shop.Endpoints, policy.EndpointStatus{Sites: []policy.SiteID{id}, Addresses: []string{addressAt(id)}, Targets: []policy.TargetStatus{target}})
		}
		s.HasQuorum, s.Services = margin > 0, []policy.ServiceStatus{shop}
		return nil
	})
	return s, err
}

func (p *process) balancers(_ policy.ServiceID, at policy.SiteID) []netip.AddrPort {
	return []netip.AddrPort{netip.MustParseAddrPort(addressAt(at) + ":443")}
}

func (p *process) dial(_ context.Context, _, address string) (net.Conn, error) {
	conn, _ := net.Pipe()
	return conn, p.do("", func() error {
		if i := slices.IndexFunc(allSites, func(id policy.SiteID) bool { return addressAt(id)+":443" == address }); !p.w.sites[allSites[i]].balancer {
			return errors.New("connection refused")
		}
		return nil
	})
}

func (p *process) checkHealth(_ context.Context, _ policy.ServiceID, at policy.SiteID) error {
	return p.do("verify", func() error {
		if !p.w.sites[at].Writable() && len(p.w.plan.Databases) > 0 || p.w.vault != nil && p.w.sites[at].paused {
			return errors.New("503 Service Unavailable")
		}
		return nil
	})
}

func (p *process) redirect(_ context.Context, r Redirection) (policy.Preview, error) {
	if r.DryRun {
		return policy.Preview{}, nil
	}
	return policy.Preview{}, p.do("redirect", func() error {
		for _, id := range r.Lost {
			p.w.sites[id].declaredLost = true
		}
		p.w.answer = r.To
		p.w.logf("%s: DNS answers with %s", p.Name, r.To)
		return nil
	})
}

func (p *process) publish(_ context.Context, _ string, primary policy.SiteID) error {
	if p.w.follows {
		p.w.locked(func() { p.w.answer = primary })
	}
	return nil
}

func (w *world) executable(path string) error {
	if path == w.missing {
		return errors.New("no such file")
	}
	return nil
}

// exec runs the programs of the plan. Their first argument is a site.
func (p *process) exec(program bounded.Program, ctx context.Context) (string, error) {
	name, at := program.Argv[0], p.w.sites[policy.SiteID(program.Argv[1])]
	return "", p.do(name, func() error {
		p.w.logf("%s: %s", p.Name, program.Argv)
		if p.w.observe != nil {
			p.w.observe(program)
		}
		if !at.off.IsZero() || !p.w.linked(p.Site, at.id) {
			return errors.New("no route to host")
		}
		at.paused = name == "pause" || at.paused && name != "continue" && name != "start"
		switch name {
		case "start", "stop":
			at.balancer = name == "start"
		case "rebuild":
			return p.client.Rebuild(ctx, program.Argv[1:])
		}
		return nil
	})
}
