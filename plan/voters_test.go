package plan

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
)

// voters has the surroundings of the real managers of promotions. Raft is a map with the real rules of the register.
type voters struct {
	pairs     []Database
	registers map[string]register.Register // a change replaces the map
	manual    bool                         // the managers promote nothing, because max_per_hour is reached
}

const maxPerHour = 10

// formPair begins with a pair in sync.
func (w *world) formPair(db *Database) {
	db.Failover = &database.Failover{Pair: [2]policy.SiteID{"city-a", "city-b"}, After: 2 * time.Second, MaxPerHour: maxPerHour}
	w.voters = voters{pairs: []Database{*db}, registers: map[string]register.Register{"orders": {State: register.Free, Site: "city-a"}}}
	w.Set.Failover = db.Failover
	a, b := w.Servers["city-a"], w.Servers["city-b"]
	a.Required, a.InPair, b.InPair = 1, true, true
	if w.engine.PromotesLate {
		b.Required = 1
	}
}

func (w *world) register() register.Register { return w.voters.registers["orders"] }

func (w *world) setRegister(state register.State) {
	r := w.register()
	r.State = state
	w.voters.registers = map[string]register.Register{"orders": r}
}

// claim lets the register name a member, without any change of the servers.
func (w *world) claim(site policy.SiteID) {
	r := w.register()
	r.State, r.Site = register.Claimed, site
	w.voters.registers = map[string]register.Register{"orders": r}
}

// inSync reports whether the commits of a primary wait for a replica that works.
func (w *world) inSync(primary policy.SiteID) bool {
	replica := w.Set.Failover.Other(primary)
	return w.Waits(primary) && w.Servers[replica].Source == primary && w.ReplicationFault(replica) == ""
}

// startVoter runs the manager of a process, connected as in internal/node.
func (p *process) startVoter() {
	cfg := failover.Config{Node: p.Name, Databases: p.w.voters.pairs}
	for _, n := range allNodes {
		cfg.Voters = append(cfg.Voters, failover.Voter(n))
	}
	c := failover.Cluster{Registers: p, Members: p.guard.Cluster, Leader: p.leader, Send: p.send, State: p.state, Promoted: p.promoted, Reports: p.reports}
	p.manager = failover.New(cfg, c, slog.New(slog.DiscardHandler))
	p.start(p.manager.Run)
}

// overviews returns the state of the pair as the operator sees it on this node; nil without a pair.
func (p *process) overviews() []failover.Overview {
	if p.manager == nil {
		return nil
	}
	return failover.Overviews(p.w.voters.pairs, p.manager.Status(), nil, nil, time.Now())
}

func (n *node) hasMajority(w *world) bool { return w.majorityOfSites(n.reaches) }

// exchangesLog reports whether a node has a majority in fact: it notices a cut only later.
func (n *node) exchangesLog(w *world) bool {
	return w.majorityOfSites(func(other *node) bool { return n == other || n.reaches(other) && w.connected(n, other) })
}

func (w *world) majorityOfSites(counts func(*node) bool) bool {
	sites := 0
	for _, id := range allSites {
		if slices.ContainsFunc(w.nodes, func(other *node) bool { return other.Site == id && other.awake() && counts(other) }) {
			sites++
		}
	}
	return sites >= 2
}

func (p *process) leader() (leader policy.NodeID) {
	_ = p.do("", func() error {
		if p.hasMajority(p.w) || p.w.without == withoutMajorityToOpen {
			leader = p.Name
		}
		return nil
	})
	return leader
}

// Get returns an old register while the node has no majority.
func (p *process) Get(name string) (r register.Register) {
	_ = p.do("", func() error {
		if p.exchangesLog(p.w) {
			p.registers = p.w.voters.registers
		}
		r = p.registers[name]
		return nil
	})
	return r
}

func (p *process) Commit(ctx context.Context, c register.Change) (now register.Register, err error) {
	call := "claim"
	if c.Kind == register.Read || c.Kind == register.Release || c.Database != "orders" {
		call = ""
	}
	err = p.do(call, func() (err error) {
		if p.w.without == withoutMajorityToOpen && c.Kind == register.Read && !p.exchangesLog(p.w) {
			now = p.registers[c.Database]
			return nil
		}
		arrives := p.hasMajority // a change can have been sent just before a cut
		if c.Kind == register.Read {
			arrives = p.exchangesLog
		}
		for !arrives(p.w) {
			if !p.pause(ctx, tick) {
				return ctx.Err()
			}
		}
		all := maps.Clone(p.w.voters.registers)
		before := all[c.Database]
		if now, err = before.Apply(c, register.Token{Index: before.Token.Index + 1}); c.Kind != register.Read {
			p.w.logf("%s: register: %+v: %v", p.Name, c, err)
		}
		all[c.Database] = p.w.withoutRule(c.Database, now)
		p.w.voters.registers, p.registers = all, all
		return err
	})
	return now, err
}

func (p *process) send(to policy.NodeID, message []byte) {
	var receiver *failover.Manager
	_ = p.do("", func() error {
		if n := p.w.node(to); p.w.connected(p.node, n) {
			receiver = n.process.manager
		}
		return nil
	})
	if receiver != nil {
		receiver.Receive(p.Name, message)
	}
}

func (p *process) promoted(ctx context.Context, r failover.Report) error {
	entry, err := r.Entry()
	return errors.Join(err, p.publish(ctx, r.Database, r.To), p.store(ctx, entry, false))
}

func (p *process) reports(_ context.Context, name string) (list []failover.Report) {
	_ = p.do("", func() error {
		if p.w.voters.manual {
			list = slices.Repeat([]failover.Report{{Opened: time.Now()}}, maxPerHour)
		}
		list = append(list, failover.Reports(slices.Collect(maps.Values(p.entries)), name)...)
		return nil
	})
	return list
}
