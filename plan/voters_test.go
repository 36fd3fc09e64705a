package plan

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
)

// voters stand in for the package promotion: the real rules of the register, and the least that its
// manager does. They respect the locks of the servers, and ask the runner like the manager.
type voters struct {
	pairs    []Database
	register register.Register
	manual   bool // they promote nothing, as after max_per_hour
}

func (w *world) formPair(db *Database) {
	db.Failover = &database.Failover{Pair: [2]policy.SiteID{"city-a", "city-b"}}
	w.voters = voters{pairs: []Database{*db}, register: register.Register{State: register.Free, Site: "city-a"}}
	w.voters.pairs[0].Members = []Member{{Site: "city-a"}, {Site: "city-b"}, {Site: "remote"}}
	w.sites["city-a"].required = 1
}

func (w *world) partner(s *site) *site { return w.sites[w.voters.pairs[0].Failover.Other(s.id)] }

func (w *world) waits(s *site) bool { return w.pair && s.required > 0 && w.partner(s) != nil }

// confirms reports whether a commit of a primary is acknowledged now.
func (w *world) confirms(s *site) bool {
	if !w.waits(s) {
		return true
	}
	replica := w.partner(s)
	return replica.source == s.id && w.replicationFault(replica) == "" && past(replica.stallsUntil)
}

func (n *node) hasMajority(w *world) bool {
	return len(slices.DeleteFunc(slices.Clone(allSites), func(id policy.SiteID) bool {
		return !slices.ContainsFunc(w.nodes, func(other *node) bool { return other.Site == id && other.awake() && n.reaches(other) })
	})) >= 2
}

func (w *world) change(c register.Change) (err error) {
	before := w.voters.register
	if w.voters.register, err = before.Apply(c, register.Token{Index: before.Token.Index + 1}); c.Kind != register.Read {
		w.logf("register: %+v: %v", c, err)
	}
	return err
}

func (p *process) commit(ctx context.Context, c register.Change) (now register.Register, err error) {
	call := "claim"
	if c.Kind == register.Read {
		call = ""
	}
	err = p.do(call, func() error {
		for !p.hasMajority(p.w) {
			if !p.pause(ctx, tick) {
				return ctx.Err()
			}
		}
		err := p.w.change(c)
		now = p.w.voters.register
		return err
	})
	return now, err
}

// vote repairs the pair until ctx ends.
func (w *world) vote(ctx context.Context) {
	for sleep(ctx, 2*tick) {
		var p *process
		w.locked(func() {
			if i := slices.IndexFunc(w.nodes, func(n *node) bool { return n.awake() && n.hasMajority(w) }); i >= 0 {
				p = w.nodes[i].process
			}
		})
		if p == nil || p.runner.Holds(ctx, "orders") {
			continue
		}
		if recorded, _ := p.runner.Recorded(ctx, "orders"); recorded == "remote" {
			continue
		}
		kept := slices.DeleteFunc(slices.Clone(allSites), func(id policy.SiteID) bool { return !p.runner.Keeps(ctx, "orders", id) })
		var promoted policy.SiteID
		w.locked(func() { promoted = p.repairPair(kept) })
		if promoted != "" {
			_ = p.runner.RecordPromotion(ctx, "orders", promoted, time.Now()) // the node may have crashed
		}
	}
}

// repairPair returns the site of the member that it has promoted, or "".
func (p *process) repairPair(kept []policy.SiteID) policy.SiteID {
	w, now := p.w, p.w.voters.register
	primary := w.sites[now.Site]
	replica := w.partner(primary)
	usable := func(s *site) bool { return s.up() && p.reachesServer(s) && (s.lock == nil || !s.lock.alive()) }
	lost := func(s *site) bool { return !s.up() && time.Since(s.stopped) >= 2*time.Second }
	claim := func(s *site) bool {
		if !usable(s) || w.change(register.Change{Kind: register.Claim, Site: s.id}) != nil {
			return false
		}
		s.source, s.required, s.fenced, s.unfenced = "", 0, false, false
		return true
	}
	switch {
	case replica == nil || primary.source != "": // a run has not finished
	case lost(primary):
		if now.State == register.Free && !w.voters.manual && claim(replica) {
			return replica.id
		}
	case (now.State == register.Free || w.waits(primary)) && lost(replica):
		claim(primary)
	case usable(primary):
		for _, s := range []*site{replica, w.sites["remote"]} {
			former := s.source == "" && (s.writable() || slices.Contains(kept, s.id))
			if usable(s) && !former && (s.source != primary.id || !primary.log.Covers(s.log)) && (s != replica || now.State == register.Claimed) {
				w.logf("the voters make %s a replica of %s", s.id, primary.id)
				*s.server = server{log: primary.log, source: primary.id, fenced: true, boots: s.boots + 1, complete: time.Now()}
			}
		}
		if now.State != register.Free && !replica.drained && usable(replica) && replica.source == primary.id && w.replicationFault(replica) == "" {
			primary.required, replica.log = 1, primary.log
			_ = w.change(register.Change{Kind: register.Release, Site: primary.id, Token: now.Token}) // the token is current
		}
	}
	return ""
}

func (c *session) Pair(ctx context.Context) (database.PairState, error) {
	return database.PairState{}, c.Ping(ctx)
}

func (c *session) PromoteWaiting(ctx context.Context) error {
	if err := c.WaitFor(ctx, database.State{}); err != nil {
		return err
	}
	return c.Promote(ctx)
}

func (c *session) WaitFor(ctx context.Context, replica database.State) error {
	return c.Protect(ctx, replica)
}

func (c *session) StopWaiting(ctx context.Context) error { return c.Protect(ctx) }
