package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// server is a database server in memory. It has the rules that database.Control documents, and that
// integration/databases checks with real servers. An engine that promotes late behaves like
// PostgreSQL: its fence is a transaction, and a former primary needs a rebuild.
type server struct {
	log          txLog
	source       policy.SiteID // of a replica; "" for a primary
	fenced       bool
	required     int       // replicas for which it waits
	complete     time.Time // last time at which a replica had all transactions of its source
	lock         *session  // the last session that took the lock
	errant       bool      // a replica has a transaction in a domain of its own
	unsearchable int       // number of searches of its log that still fail
	// rejects is the source whose transactions fail on a replica. They stay in its relay log, which is nil otherwise.
	rejects policy.SiteID
	relay   txLog
	// checkpoints makes a primary write to its log when the first replica leaves, even if it is fenced.
	checkpoints bool
	kept        bool      // the programs of its place control another server, so that a restore does not reach it
	started     time.Time // with restored data
	adopted     string    // the position that Adopt has got
	boots       int       // a restart ends all sessions

	stopped     time.Time // start of an outage; zero while it runs
	startsAt    time.Time // end of that outage
	promotesAt  time.Time // of a pending promotion; zero if there is none
	stallsUntil time.Time // a replica receives nothing
	unmeasured  time.Time // start of the time in which it rejects the sessions of probes; zero if it does not
	// unfenced reports that it was lost as a primary, and has not been fenced since. After its return
	// it accepts writes until a node reaches it, but DNS sends no clients there.
	unfenced bool
	// refusal is the answer to new sessions, and fenceError that to a fence; nil if they work.
	refusal, fenceError error
	obstacles           []words.Obstacle
	review              database.Review
	events              database.Events
}

// txLog has the numbers of transactions, which are unique in a world.
type txLog []int

func (l txLog) Covers(other database.Position) bool {
	o := other.(txLog)
	return len(o) == 0 || len(o) <= len(l) && l[len(o)-1] == o[len(o)-1]
}

func (l txLog) String() string { return fmt.Sprint(len(l)) }

// write is a transaction. Its index in world.written is its number.
type write struct {
	at           time.Time
	acknowledged bool // to a client
}

func (s *server) up() bool       { return s.stopped.IsZero() }
func (s *server) writable() bool { return s.up() && s.source == "" && !s.fenced }

// shutDown stops the server until a time.
func (s *server) shutDown(until time.Time) {
	if s.up() {
		s.stopped = time.Now()
	}
	s.boots, s.startsAt = s.boots+1, until
}

func (w *world) commit(s *server, acknowledged bool) {
	s.log = append(slices.Clip(s.log), len(w.written))
	w.written = append(w.written, write{time.Now(), acknowledged})
}

// write sends a transaction of a client to the server that accepts it.
func (w *world) write() {
	var open []policy.SiteID
	for _, id := range allSites {
		s := w.sites[id]
		acceptsAnyway := w.without == withoutFence && s.up() && s.source == ""
		if (s.writable() || acceptsAnyway) && (!s.unfenced || id == w.answer && !w.pair) && w.confirms(s) {
			open = append(open, id)
			w.commit(s.server, true)
			if w.waits(s) {
				w.partner(s).log = s.log
			}
		}
	}
	if len(open) > 1 {
		w.violate("%s accept writes at the same time", open)
	}
}

// replicate starts servers, completes promotions, and sends each replica the log of its source.
func (w *world) replicate() {
	for _, id := range allSites {
		s := w.sites[id]
		if !s.up() && past(s.startsAt) && s.off.IsZero() {
			s.stopped, s.fenced = time.Time{}, s.fenced && w.without != withoutDurableFence
		}
		if s.up() && !s.promotesAt.IsZero() && past(s.promotesAt) {
			s.source, s.promotesAt = "", time.Time{}
			w.logf("the promotion of %s takes effect", id)
		}
		if s.source != "" && s.source == s.rejects && past(s.stallsUntil) {
			s.relay = w.sites[s.source].log
		} else if w.replicationFault(s) == "" && s.source != "" && past(s.stallsUntil) {
			source := w.sites[s.source]
			s.log, s.complete = source.log, time.Now()
			if source.source != "" {
				s.complete = source.complete
			}
			s.fenced = source.fenced || !w.engine.PromotesLate
		}
	}
}

func (w *world) replicationFault(s *site) string {
	switch source := w.sites[s.source]; {
	case source == nil:
	case !s.up() || !source.up() || !w.linked(s.id, source.id):
		return "not connected to a primary"
	case !source.log.Covers(s.log):
		return "it has transactions that the primary lacks"
	}
	return ""
}

// lag returns the measurements of database/lag.
func (w *world) lag() []lag.Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	status := lag.Status{Database: "orders", RPO: 5 * time.Second}
	for _, id := range allSites {
		s := w.sites[id]
		m := lag.Member{Site: string(id), Role: database.Primary, ReadOnly: !s.writable()}
		if s.source != "" {
			behind := time.Since(s.complete)
			m.Role, m.CompleteTo, m.Received, m.Applied = database.Replica, s.complete, &behind, &behind
		}
		switch {
		case !s.unmeasured.IsZero():
			m.Reason, m.Since = lag.Reason(database.Refused), s.unmeasured
		case !s.up():
			m.Reason, m.Since = lag.Reason(database.Unreachable), s.stopped
		case w.replicationFault(s) != "":
			m.Disconnected = s.complete
		}
		status.Members = append(status.Members, m)
	}
	return []lag.Status{status}
}

// rebuild is the program that copies a server. If it is interrupted, the server stays stopped
// until an operator starts it.
func (p *process) rebuild(ctx context.Context, s *site, primary policy.SiteID) error {
	s.shutDown(time.Now().Add(5 * time.Minute))
	boots := s.boots
	if !p.pause(ctx, 3*time.Second) || s.boots != boots || !p.w.sites[primary].up() {
		return errors.New("interrupted")
	}
	*s.server = server{log: p.w.sites[primary].log, source: primary, fenced: true, boots: boots, complete: time.Now()}
	return nil
}

// session implements control.
type session struct {
	p      *process
	s      *site
	boots  int
	last   time.Time // end of the last command
	busy   int       // commands in progress
	locked bool
	closed bool
	broken bool // the process has given it up, but the server has not noticed that
}

// reachesServer reports whether the network between the process and a server works.
func (p *process) reachesServer(s *site) bool {
	return past(p.blindUntil) && s.off.IsZero() && p.w.linked(p.Site, s.id)
}

func (p *process) connect(ctx context.Context, _ *Database, m Member) (control, error) {
	c := &session{p: p, s: p.w.sites[m.Site]}
	err := p.do("", func() error {
		if !p.reachesServer(c.s) {
			p.pause(ctx, time.Minute)
			return unreachableServer
		}
		if c.boots, c.last = c.s.boots, time.Now(); !c.s.up() {
			return unreachableServer
		}
		return c.s.refusal
	})
	if err != nil {
		return nil, err
	}
	return c, nil
}

// alive reports whether the server has the session.
func (c *session) alive() bool {
	expired := c.busy == 0 && time.Since(c.last) >= database.LockExpiry && c.p.w.without != withoutLock
	return !c.closed && !expired && c.boots == c.s.boots && c.p.process == c.p
}

// command runs f in the server, after the delay that a fault gives this call.
func (c *session) command(ctx context.Context, call string, f func() error) error {
	return c.p.do(call, func() error {
		if c.broken {
			return unreachableServer
		}
		if !c.p.reachesServer(c.s) {
			c.p.pause(ctx, database.LockExpiry)
			c.broken = true
			return unreachableServer
		}
		if delay := c.p.w.delay(call); delay > 0 && c.alive() {
			c.busy++
			c.closed = !c.p.pause(ctx, delay) || !c.p.reachesServer(c.s) || c.closed
			c.busy, c.last = c.busy-1, time.Now()
		}
		if !c.alive() {
			c.closed = true
			return unreachableServer
		}
		c.last = time.Now()
		return f()
	})
}

// change is a command that needs the lock.
func (c *session) change(ctx context.Context, call string, f func(w *world, s *site) error) error {
	return c.command(ctx, call, func() error {
		if !c.locked {
			return database.ErrNotLocked
		}
		err := f(c.p.w, c.s)
		c.p.w.logf("%s: %s %s: %v", c.p.Name, call, c.s.id, err)
		return err
	})
}

func (c *session) Address() string { return string(c.s.id) }

func (c *session) Lock(ctx context.Context) error {
	return c.command(ctx, "lock", func() error {
		if holder := c.s.lock; holder != nil && holder != c && holder.alive() && c.p.w.without != withoutLock {
			return fmt.Errorf("%w: %s", database.ErrLocked, holder.p.Name)
		}
		c.s.lock, c.locked = c, true
		return nil
	})
}

func (c *session) Ping(ctx context.Context) error {
	return c.command(ctx, "", func() error { return nil })
}

// Close ends the session at once only if the server can be told.
func (c *session) Close() {
	_ = c.p.do("", func() error {
		c.closed = c.closed || c.p.reachesServer(c.s)
		return nil
	})
}

func (c *session) Inspect(ctx context.Context) (now database.Condition, err error) {
	err = c.command(ctx, "", func() error {
		s := c.s
		now = database.Condition{State: database.State{Role: database.Primary, Written: s.log, Required: s.required}, Writable: s.writable(), Open: s.writable()}
		now.Obstacles = s.obstacles
		if s.source != "" {
			now.State = database.State{Role: database.Replica, Received: s.log, Applied: s.log, Stopped: c.p.w.replicationFault(s)}
			now.Follows = string(s.source)
			if s.relay != nil {
				now.Received, now.Stopped = s.relay, "duplicate entry"
			}
		}
		return nil
	})
	return now, err
}

func (c *session) InspectRole(ctx context.Context) (database.Condition, error) { return c.Inspect(ctx) }

func (c *session) Fence(ctx context.Context) (int, error) {
	return 1, c.change(ctx, "fence", func(w *world, s *site) error {
		if s.fenceError != nil {
			return s.fenceError
		}
		s.unfenced = false
		return w.setFence(s, true)
	})
}

func (c *session) Open(ctx context.Context) error {
	return c.change(ctx, "open", func(w *world, s *site) error { return w.setFence(s, false) })
}

func (c *session) Adopt(ctx context.Context, swapped time.Time, reached string) error {
	return c.change(ctx, "adopt", func(_ *world, s *site) error {
		if s.adopted = reached; s.started.Before(swapped) {
			return errors.New("it still has its former data")
		}
		return nil
	})
}

func (w *world) setFence(s *site, fenced bool) error {
	if s.source != "" && !fenced {
		return errors.New("a replica must not accept writes")
	}
	if s.source == "" {
		s.fenced = fenced
		w.commit(s.server, false)
	}
	return nil
}

func (c *session) Follow(ctx context.Context, primary string) error {
	return c.change(ctx, "follow", func(w *world, s *site) error {
		if s.source == "" && w.engine.PromotesLate {
			return database.ErrRebuild
		}
		if former := w.sites[s.source]; former != nil && former.checkpoints {
			former.checkpoints = false
			w.commit(former.server, false)
		}
		s.source, s.required, s.unfenced = policy.SiteID(primary), 0, false
		s.fenced = s.fenced || !w.engine.PromotesLate
		switch fault := w.replicationFault(s); {
		case !w.sites[s.source].log.Covers(s.log):
			return database.ErrRebuild
		case fault != "":
			return errors.New(fault)
		}
		return nil
	})
}

func (c *session) Relay(ctx context.Context) error {
	return c.change(ctx, "relay", func(*world, *site) error { return nil })
}

func (c *session) Discard(ctx context.Context) error {
	return c.change(ctx, "discard", func(_ *world, s *site) error {
		s.relay, s.stallsUntil = nil, time.Now().Add(time.Minute)
		return nil
	})
}

func (c *session) Repoint(ctx context.Context, primary string) error { return c.Follow(ctx, primary) }

func (c *session) Promote(ctx context.Context) error {
	return c.change(ctx, "promote", func(w *world, s *site) error {
		if s.source == "" {
			return nil
		}
		if delay := w.delay("pending"); w.engine.PromotesLate && delay > 0 {
			s.promotesAt = time.Now().Add(delay)
		}
		if !s.promotesAt.IsZero() {
			return database.ErrPending
		}
		s.source = ""
		return nil
	})
}

func (c *session) Protect(ctx context.Context, replicas ...database.State) error {
	return c.change(ctx, "protect", func(_ *world, s *site) error {
		s.required = min(1, len(replicas))
		return nil
	})
}

func (c *session) NeedsRebuild(ctx context.Context, replica database.State) (needed bool, err error) {
	err = c.command(ctx, "", func() error {
		needed = replica.Role == database.Replica && !c.s.log.Covers(replica.Received)
		return nil
	})
	return needed, err
}

func (c *session) History(ctx context.Context) (history database.Position, err error) {
	err = c.command(ctx, "", func() error {
		history = c.s.log
		return nil
	})
	return history, err
}

func (c *session) Stray(ctx context.Context, history database.Position) (found string, err error) {
	err = c.command(ctx, "", func() error {
		if c.s.unsearchable > 0 {
			c.s.unsearchable--
			return errors.New("no response in time")
		}
		if c.s.errant {
			found = "up to 7-3-1"
		}
		if c.s.source != "" && c.s.log.Covers(history) {
			return nil // the primary has written more meanwhile
		}
		for _, id := range c.s.log {
			if _, has := slices.BinarySearch(history.(txLog), id); !has && c.p.w.written[id].acknowledged {
				found = "up to N"
			}
		}
		return nil
	})
	return found, err
}

func (c *session) StraySince(ctx context.Context, position string) (string, error) {
	n, err := strconv.Atoi(position)
	if err != nil {
		return "", err
	}
	var history txLog
	c.p.w.locked(func() { history = c.s.log[:n] })
	return c.Stray(ctx, history)
}

// files is the dataset. Its stores have the names of their sites.
type files struct {
	source  policy.SiteID
	ordered []time.Time   // start of each copy that a run has ordered
	backlog time.Duration // that the first copy needs
}

func storeAt(id policy.SiteID) replication.Location {
	return replication.Location{Name: string(id), Settings: replication.Settings{Site: string(id)}}
}

func (w *world) copies() []replication.Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	var list []replication.Status
	for _, id := range allSites {
		s := replication.Status{Dataset: "photos", Target: string(id), Goal: time.Minute, State: replication.State{CompleteTo: time.Now().Add(-time.Second)}}
		for _, end := range []*site{w.sites[id], w.sites[w.files.source]} {
			if !end.off.IsZero() {
				s.Condition, s.Reason, s.CompleteTo = replication.Failing, "no answer", end.off.Add(-time.Second)
			}
		}
		if id != w.files.source {
			list = append(list, s)
		}
	}
	if w.vault != nil && !past(w.vault.slowUntil) {
		list = append(list, replication.Status{Dataset: "uploads", Target: "vault", State: replication.State{Amount: replication.Amount{DoneBytes: int64(time.Since(w.began))}}})
	}
	return list
}

func (p *process) Direction(_ context.Context, dataset string) (d replication.Direction, err error) {
	err = p.do("", func() error {
		if d.Source = string(p.w.files.source); dataset == "uploads" {
			d.Source, d.Since = string(p.w.vault.source), p.w.vault.since
		}
		return nil
	})
	return d, err
}

func (p *process) SetSource(_ context.Context, dataset, store string) (replication.Direction, error) {
	return replication.Direction{Source: store}, p.do("reverse", func() error {
		if dataset == "uploads" {
			p.w.vault.setSource(policy.SiteID(store))
			return nil
		}
		p.w.files.source = policy.SiteID(store)
		p.w.logf("%s: files are copied from %s", p.Name, store)
		return nil
	})
}

func (p *process) RunNow(_ context.Context, dataset, _ string) (number uint64, err error) {
	err = p.do("copy", func() error {
		if dataset != "photos" {
			number = p.w.vault.order()
			return nil
		}
		p.w.files.ordered = append(p.w.files.ordered, time.Now())
		number = uint64(len(p.w.files.ordered))
		return nil
	})
	return number, err
}

// RunResult lets each copy take a tick. Every second copy finds changes.
func (p *process) RunResult(_ context.Context, dataset, _ string, number uint64) (r replication.RunResult, err error) {
	err = p.do("", func() error {
		if dataset != "photos" {
			r.Complete = p.w.vault.complete >= number
			return nil
		}
		f := p.w.files
		r = replication.RunResult{Complete: time.Since(f.ordered[number-1]) >= tick && time.Since(f.ordered[0]) >= f.backlog, Copied: int64(number % 2)}
		return nil
	})
	return r, err
}
