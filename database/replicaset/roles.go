package replicaset

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
)

const (
	rolesInterval = 500 * time.Millisecond
	// rolesHoldDown is the time for which measurements must contradict the entry. It exceeds their age,
	// so that a measurement from before a promotion never undoes its entry.
	rolesHoldDown = 3 * time.Second
	// replicaHoldDown replaces it for a replica that becomes usable.
	replicaHoldDown = 10 * time.Second
	// rolesTurn is the time that a node waits for each reachable voter before it to write a change.
	rolesTurn = time.Second
)

// Publisher writes the entries of policy.KindRoles. The rank of an entry has the time at which its
// primary was found, and below that a counter. So the entry of a site that has missed a failover never
// wins, however often it has changed. All functions must be set, and may be called concurrently.
type Publisher struct {
	// Config returns the databases to publish, and the voters in the order of their names.
	Config func() (databases []database.Config, voters []policy.NodeID)
	// Entries returns the stored entries of policy.KindRoles.
	Entries func(context.Context) ([]policy.Entry, error)
	// Store signs, stores and sends an entry.
	Store func(context.Context, policy.Entry) error
	// State returns the state of the cluster.
	State func(context.Context) (policy.Status, error)
	// Lag returns the state of all databases from the measurements of all nodes.
	Lag func() []lag.Status
	// Record is Cluster.Read.
	Record func(ctx context.Context, database string) (Record, error)
	Log    *slog.Logger
}

// published is the entry of a database; zero if there is none.
type published struct {
	policy.Roles
	rank uint64
}

const rankCounterBits = 16

// withPrimary returns the entry after the member at a site was found to accept writes. Replicas return
// to it once they follow that member.
func (p published) withPrimary(site policy.SiteID, found time.Time) published {
	next := published{
		Primary: site, Former: slices.Clone(p.Former), Down: maps.Clone(p.Down),
		rank: max(uint64(found.UnixMilli()), p.rank>>rankCounterBits+1) << rankCounterBits,
	}
	if p.Primary == site {
		next.Replicas = p.Replicas
	} else if p.Primary != "" {
		next.Former = including(next.Former, p.Primary, true)
	}
	next.Former = including(next.Former, site, false)
	delete(next.Down, site)
	return next
}

// including returns a sorted copy of list, with or without a site.
func including(list []policy.SiteID, site policy.SiteID, with bool) []policy.SiteID {
	list = slices.DeleteFunc(slices.Clone(list), func(s policy.SiteID) bool { return s == site })
	if with {
		list = append(list, site)
	}
	slices.Sort(list)
	return list
}

// Publish makes all nodes answer with the member at a site, which the caller has just opened. It needs
// no quorum. It does nothing for a database that is not published.
func (p *Publisher) Publish(ctx context.Context, name string, site policy.SiteID) error {
	if all, _ := p.Config(); database.Find(all, name) == nil {
		return nil
	}
	found := time.Now()
	last, err := p.read(ctx, name)
	if err != nil {
		return err
	}
	return p.write(ctx, name, last.withPrimary(site, found))
}

// Primary returns the site of the published primary of a database, or "" if there is none.
func (p *Publisher) Primary(ctx context.Context, database string) (policy.SiteID, error) {
	last, err := p.read(ctx, database)
	return last.Primary, err
}

func (p *Publisher) read(ctx context.Context, database string) (last published, err error) {
	list, err := p.Entries(ctx)
	for _, e := range list {
		if e.Key != database {
			continue
		}
		last.rank = e.Rank
		if e.Value.Decode(&last.Roles) != nil {
			last.Roles = policy.Roles{}
		}
	}
	return last, err
}

func (p *Publisher) write(ctx context.Context, database string, next published) error {
	value, err := json.Marshal(next.Roles)
	if err == nil {
		err = p.Store(ctx, policy.Entry{Kind: policy.KindRoles, Key: database, Author: "machine", Rank: next.rank, Value: value})
	}
	if err != nil {
		return fmt.Errorf("publish the primary of %s: %w", database, err)
	}
	p.Log.Info("published the roles of a database", "database", database, "primary", next.Primary, "replicas", next.Replicas, "down", slices.Sorted(maps.Keys(next.Down)))
	return nil
}

// Run keeps the entries in line with the measurements until ctx ends.
func (p *Publisher) Run(ctx context.Context) error {
	trackers := map[string]*rolesTracker{}
	tick := time.Tick(rolesInterval)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
		if err := p.update(ctx, trackers); err != nil && ctx.Err() == nil {
			p.Log.Warn("the roles of databases may be outdated", "error", err)
			clear(trackers) // the next attempt waits for the hold-down
		}
	}
}

// update writes the entries that have changed. Without quorum, they stay as they are.
func (p *Publisher) update(ctx context.Context, trackers map[string]*rolesTracker) error {
	all, voters := p.Config()
	if len(all) == 0 {
		return nil
	}
	status, err := p.State(ctx)
	if err != nil {
		return err
	}
	if !status.HasQuorum || status.WaitingForPeers != "" {
		clear(trackers)
		return nil
	}
	for _, measured := range p.Lag() {
		name := measured.Database
		db := database.Find(all, name)
		if db == nil {
			continue
		}
		last, err := p.read(ctx, name)
		if err != nil {
			return err
		}
		if trackers[name] == nil {
			trackers[name] = &rolesTracker{}
		}
		v := rolesView{Status: measured, sites: status.Sites, now: time.Now(), delay: time.Duration(votersBefore(status, voters)) * rolesTurn}
		v.failover = db.Failover
		record, err := p.Record(ctx, name)
		if err != nil {
			return err
		}
		v.recorded, v.replaced = record.Site, record.MissingReplicas(db)
		if next := trackers[name].next(last, v); next.rank != last.rank {
			if err := p.write(ctx, name, next); err != nil {
				return err
			}
		}
	}
	return nil
}

// votersBefore returns the number of voters that write changes before this node.
func votersBefore(status policy.Status, voters []policy.NodeID) (n int) {
	for _, m := range status.Members {
		activeVoter := m.Reachable && m.MakesMoves && slices.Contains(voters, m.Node)
		if activeVoter && m.Node < status.Node {
			n++
		}
	}
	return n
}

// rolesView has the facts about a database at a moment.
type rolesView struct {
	lag.Status
	sites    []policy.SiteStatus
	failover *database.Failover // nil if there is none
	recorded policy.SiteID      // of the member that a run or a claim has promoted last
	replaced []policy.SiteID    // by that promotion
	now      time.Time
	delay    time.Duration // adds to each hold-down
}

func (v rolesView) site(id policy.SiteID) policy.SiteStatus {
	if i := slices.IndexFunc(v.sites, func(s policy.SiteStatus) bool { return s.Site == id }); i >= 0 {
		return v.sites[i]
	}
	return policy.SiteStatus{}
}

func acceptsWrites(m lag.Member) bool { return m.Known() && m.Role == database.Primary && !m.ReadOnly }

// replicates reports whether a member is a replica whose lag is known.
func replicates(m lag.Member) bool { return m.Known() && m.Role == database.Replica && m.Stopped == "" }

// successor returns the only member that accepts writes in place of the published primary, or "". A
// former primary lacks data, unless the published primary has become a replica. Only a run takes
// the primary out of a pair, because the voters keep opening and promoting its members.
func (v rolesView) successor(last policy.Roles) policy.SiteID {
	current := v.Member(string(last.Primary))
	var open []policy.SiteID
	for _, m := range v.Members {
		site := policy.SiteID(m.Site)
		stale := slices.Contains(v.replaced, site) || slices.Contains(last.Former, site) && !replicates(current)
		outside := v.failover != nil && v.failover.Other(site) == "" && site != v.recorded
		eligible := !stale && !outside && !v.site(site).Lost
		if acceptsWrites(m) && eligible {
			open = append(open, site)
		}
	}
	if len(open) != 1 || open[0] == last.Primary {
		return ""
	}
	return open[0]
}

// diverged reports whether a member belongs in Roles.Former. A member that accepts writes beside the
// primary lacks the later rows of the primary, and must not succeed it during a restart.
func (v rolesView) diverged(m lag.Member, last policy.Roles) bool {
	if slices.Contains(last.Former, policy.SiteID(m.Site)) {
		return !replicates(m)
	}
	return m.Site != string(last.Primary) && acceptsWrites(m) && acceptsWrites(v.Member(string(last.Primary)))
}

// down reports whether a member does not answer, or is the primary and accepts no writes.
func (v rolesView) down(m lag.Member, last policy.Roles) bool {
	_, was := last.Down[policy.SiteID(m.Site)]
	switch {
	case m.Site == string(last.Primary):
		return !acceptsWrites(m)
	case m.Reason == lag.NotMeasured:
		return was
	}
	return m.Error != ""
}

// usable reports whether readers can be sent to a member. While the primary is down, no lag is known:
// the replicas then stay as long as they answer.
func (v rolesView) usable(m lag.Member, last policy.Roles) bool {
	site := policy.SiteID(m.Site)
	if !acceptsWrites(v.Member(string(last.Primary))) {
		return slices.Contains(last.Replicas, site) && !v.down(m, last)
	}
	current := v.RPO == 0 || m.Applied != nil && *m.Applied <= v.RPO
	upToDate := replicates(m) && current
	sameMetro := v.site(site).Metro == v.site(last.Primary).Metro
	return upToDate && sameMetro && !slices.Contains(v.replaced, site)
}

// rolesTracker derives the next entry of a database from measurements. It has no clock.
type rolesTracker struct {
	term    uint64             // rank of the entry without its counter
	differs map[fact]time.Time // since when the measurements contradict the entry
}

// fact is a statement of an entry about a member. Each has its own hold-down, so that a flapping
// replica does not delay another change.
type fact struct {
	role string
	site policy.SiteID
}

// next returns the entry that should be stored. It has the rank of last if nothing has changed.
func (t *rolesTracker) next(last published, v rolesView) published {
	before := t.differs
	if term := last.rank >> rankCounterBits; term != t.term {
		t.term, before = term, nil
	}
	t.differs = map[fact]time.Time{}
	changes := func(f fact, differs bool, holdDown time.Duration) bool {
		since, known := before[f]
		if !known {
			since = v.now
		}
		if differs {
			t.differs[f] = since
		}
		return differs && v.now.Sub(since) >= holdDown+v.delay
	}
	site := v.successor(last.Roles)
	if last.Primary == "" { // the first entry has the lowest rank, because this node may lack a later one
		if !changes(fact{"primary", site}, site != "", 0) {
			return last
		}
		return published{policy.Roles{Primary: site}, last.rank + 1}
	}
	if f := (fact{"primary", site}); changes(f, site != "", rolesHoldDown) {
		return last.withPrimary(site, t.differs[f])
	}
	next := last
	next.Down = map[policy.SiteID]time.Time{}
	maps.Copy(next.Down, last.Down)
	for _, m := range v.Members {
		site := policy.SiteID(m.Site)
		_, wasDown := last.Down[site]
		if f := (fact{"down", site}); changes(f, v.down(m, last.Roles) != wasDown, rolesHoldDown) {
			next.Down[site], next.rank = t.differs[f].UTC(), last.rank+1
			if wasDown {
				delete(next.Down, site)
			}
		}
		wasUsable, holdDown := slices.Contains(last.Replicas, site), replicaHoldDown
		if wasUsable {
			holdDown = rolesHoldDown
		}
		if changes(fact{"replica", site}, v.usable(m, last.Roles) != wasUsable, holdDown) {
			next.Replicas, next.rank = including(next.Replicas, site, !wasUsable), last.rank+1
		}
		if was := slices.Contains(last.Former, site); changes(fact{"former", site}, v.diverged(m, last.Roles) != was, rolesHoldDown) {
			next.Former, next.rank = including(next.Former, site, !was), last.rank+1
		}
	}
	return next
}
