package replicaset

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	// GuardInterval is the time between two inspections of a replaced member.
	GuardInterval = time.Second
	// FenceAlarmDelay is the time after which a member without a fence raises an alarm. Another
	// node may have its lock, and fence it.
	FenceAlarmDelay = 5 * time.Second
)

// Guard fences replaced members that accept writes. A member is no longer replaced once it is a replica
// of the new primary. It also looks for errant transactions. All exported fields must be set, and the methods may be
// called concurrently.
type Guard struct {
	Cluster Cluster
	// Databases returns the databases of all plans, and those with automatic failover.
	Databases func() []database.Config
	// State returns the state of the cluster.
	State func(context.Context) (policy.Status, error)
	Log   *slog.Logger

	fenced   sync.Map // the result of Fenced, by database
	unfenced sync.Map // failedFence by instance
	errant   sync.Map // the result of errantAlarms, by database
}

// instance names a member.
type instance struct {
	database string
	site     policy.SiteID
}

// failedFence is a replaced member that runs, and is not proven to accept no writes.
type failedFence struct {
	since time.Time
	err   error // of the last attempt
}

// guarded is a replaced member. Each has its own goroutine, so that an unreachable member does not
// delay the fence of the others.
type guarded struct {
	*Member
	busy atomic.Bool
}

// Run works until ctx ends.
func (g *Guard) Run(ctx context.Context) error {
	all := map[database.Member]*guarded{}
	var group supervise.WaitGroup
	defer func() {
		for _, m := range all {
			m.Close()
		}
	}()
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group.Go(ctx, func() { g.completeClaims(ctx) })
	group.Go(ctx, func() { g.watchErrant(ctx) })
	for supervise.Sleep(ctx, GuardInterval) {
		for _, db := range g.Databases() {
			r := g.read(ctx, &db)
			for _, configured := range db.Members {
				m, replaced := all[configured], slices.Contains(r.Replaced, configured.Site)
				if replaced && m == nil {
					m = &guarded{Member: g.Cluster.Member(&db, configured)}
					all[configured] = m
				}
				switch {
				case m == nil || !m.busy.CompareAndSwap(false, true):
				case replaced:
					group.Go(ctx, func() {
						defer m.busy.Store(false)
						g.guard(ctx, &db, m.Member, r)
					})
				default:
					m.Close()
					delete(all, configured)
					g.recordFence(m.Member, nil)
				}
			}
		}
	}
	return nil
}

// read returns the record of a database, and removes the members from it that are no longer configured.
func (g *Guard) read(ctx context.Context, db *database.Config) Record {
	r, err := g.Cluster.Read(ctx, db.Name)
	unknown := func(site policy.SiteID) bool { return db.Member(site).Site == "" }
	if err != nil || unknown(r.Site) {
		return Record{} // a fence could leave no primary
	}
	g.removeReplaced(ctx, r.Primary, unknown)
	return r
}

// guard fences a replaced member that accepts writes.
func (g *Guard) guard(ctx context.Context, db *database.Config, m *Member, r Record) {
	m.Err = nil // wait until it is reachable
	m.Connect(ctx)
	m.Inspect(ctx, Session.InspectRole)
	workingReplica := m.Is(database.Replica) && m.State.Stopped == ""
	var failed error
	switch {
	case m.Refuses(), m.Err == nil && m.State.Writable:
		if (!r.Runs.Promoting || g.promoted(ctx, db, r, m.Site)) && !g.outdated(ctx, db, r, m.Site) {
			failed = g.fence(ctx, m)
			m.Disconnect() // releases the lock
		}
	case m.Is(database.Primary) && r.Runs.Promoting && r.Runs.RolledBack: // the voters have fenced it, and wait for the record
		g.promoted(ctx, db, r, m.Site)
	case workingReplica && g.replicates(ctx, db, m.Site, r.Site) && !m.mayBePromoted(ctx, r):
		g.removeReplaced(ctx, r.Primary, func(site policy.SiteID) bool { return site == m.Site })
	}
	g.recordFence(m, failed)
}

// replicates reports whether the member at a site gets the changes of a primary, directly or through other replicas.
func (g *Guard) replicates(ctx context.Context, db *database.Config, site, primary policy.SiteID) bool {
	all, done := g.Cluster.inspectOnce(ctx, db, func(policy.SiteID) bool { return true })
	defer done()
	i := slices.IndexFunc(all, func(m *Member) bool { return m.Site == site })
	for range all { // replicas can form a ring
		if all[i].State.Unanswered { // if it is rejected, only a replaced member gets a rebuild
			return false
		}
		if i = slices.IndexFunc(all, all[i].Follows); i < 0 {
			return false
		}
		if all[i].Site == primary {
			return true
		}
	}
	return false
}

// mayBePromoted reports whether a failover that has missed an automatic promotion may still promote a replica outside
// the pair. Its owner then has the lock. That member must stay replaced, or nobody would fence or rebuild it.
func (m *Member) mayBePromoted(ctx context.Context, r Record) bool {
	if r.Run != "" || m.Database.Paired(m.Site) {
		return false
	}
	defer m.Disconnect() // releases the lock
	if m.Lock(ctx) != nil {
		return true
	}
	m.Inspect(ctx, Session.InspectRole) // it may have been promoted before the lock was free
	return !m.Is(database.Replica)
}

// follows reports whether the member at a site is a replica of that at another site. It asks only these two.
func (g *Guard) follows(ctx context.Context, db *database.Config, site, source policy.SiteID) bool {
	both, done := g.Cluster.inspectOnce(ctx, db, func(s policy.SiteID) bool { return s == site || s == source })
	defer done()
	isReplica := func(m *Member) bool { return m.Site == site && slices.ContainsFunc(both, m.Follows) }
	return slices.ContainsFunc(both, isReplica)
}

// promoted reports whether an unfinished promotion may have taken effect. Its record can arrive after
// another owner has rolled the run back. A fence would then leave no primary, so the record is
// changed back to the source.
func (g *Guard) promoted(ctx context.Context, db *database.Config, r Record, source policy.SiteID) bool {
	role := g.Cluster.Condition(ctx, db, r.Site).Role
	if !r.Runs.RolledBack {
		return role != database.Replica
	}
	if role == database.Replica {
		g.amend(ctx, r.Primary, func(p *Primary) { p.Site, p.Run, p.Replaced, p.Diverged, p.Unclaimed = source, "", nil, nil, false })
	}
	return role == database.Primary
}

// outdated reports whether the register names a member that a record calls replaced. The pair has then
// failed over again, and this node lacks the newer record: a fence would stop the real primary.
// The same holds for a switchover within the pair that was withdrawn, and for a failover out of the pair.
func (g *Guard) outdated(ctx context.Context, db *database.Config, r Record, site policy.SiteID) bool {
	claimFollows := r.Unclaimed && !r.Runs.WithinPair
	if claimFollows || !db.Paired(r.Site) {
		return false
	}
	now, err := g.Cluster.ReadRegister(ctx, db.Name)
	if err == nil && now.State != register.Unknown && now.Site == site {
		return true
	}
	// A failover without a majority changes no register. But it makes the recorded primary a replica of its target.
	return !db.Paired(site) && g.follows(ctx, db, r.Site, site)
}

// removeReplaced removes sites from the record of a primary, if there are any to remove.
func (g *Guard) removeReplaced(ctx context.Context, p Primary, remove func(policy.SiteID) bool) {
	if slices.ContainsFunc(p.Replaced, remove) {
		g.amend(ctx, p, func(p *Primary) { p.Replaced = slices.DeleteFunc(p.Replaced, remove) })
	}
}

func (g *Guard) amend(ctx context.Context, p Primary, change func(*Primary)) {
	if g.atLostSite(ctx) {
		return
	}
	if err := g.Cluster.amend(ctx, p, change); err != nil {
		g.Log.Warn("can't store the members of a database", "database", p.Database, "error", err)
	}
}

// atLostSite reports whether the site of this node is declared lost. The guard then leaves the records to the other sites.
// Its own version would replace the valid one here, and be void: after the readmission, this node would have none (ADR 9).
func (g *Guard) atLostSite(ctx context.Context) bool {
	status, _ := g.State(ctx) // it is empty while the node stops
	return slices.ContainsFunc(status.Sites, func(s policy.SiteStatus) bool {
		return s.Lost && slices.ContainsFunc(status.Members, func(m policy.MemberStatus) bool { return m.Node == status.Node && m.Site == s.Site })
	})
}

// fence blocks writes to a former primary that has returned. The lock keeps it from
// disturbing a run: after taking it, the record of the primary is read again.
// It uses the session of the inspection, because the server may have no other connection left.
func (g *Guard) fence(ctx context.Context, m *Member) error {
	if m.Err != nil {
		return m.Err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*RequestTimeout)
	defer cancel()
	if err := m.Lock(ctx); err != nil {
		return err
	}
	name := m.Database.Name
	r, err := g.Cluster.Read(ctx, name)
	if err != nil || !slices.Contains(r.Replaced, m.Site) {
		return err
	}
	clients, err := m.Session.Fence(ctx)
	if err != nil {
		g.Log.Error("can't block writes to a former primary that has returned", "database", name, "site", m.Site, "error", err)
		return err
	}
	g.Log.Warn("blocked writes to a former primary that has returned", "database", name, "site", m.Site, "primary", r.Site, "disconnected", clients)
	g.fenced.Store(name, m.Site)
	return nil
}

// Fenced returns the last former primary of a database that this node has fenced after its return, or "".
func (g *Guard) Fenced(database string) policy.SiteID {
	stored, _ := g.fenced.Load(database)
	site, _ := stored.(policy.SiteID)
	return site
}

// recordFence records why a replaced member has no fence; failed is nil if it needs none, or has it.
func (g *Guard) recordFence(m *Member, failed error) {
	if key := (instance{m.Database.Name, m.Site}); failed == nil {
		g.unfenced.Delete(key)
	} else {
		g.unfenced.Store(key, failedFence{cmp.Or(g.failedFence(key).since, time.Now()), failed})
	}
}

// failedFence returns the zero value for a member that needs no fence, or has it.
func (g *Guard) failedFence(key instance) failedFence {
	stored, _ := g.unfenced.Load(key)
	f, _ := stored.(failedFence)
	return f
}

// Alarms returns an alarm for each replaced member whose fence has failed for some time, and for each replica
// with errant transactions.
func (g *Guard) Alarms(ctx context.Context) []policy.AlarmStatus {
	var list []policy.AlarmStatus
	for _, db := range g.Databases() {
		list = append(list, g.errantAlarms(db.Name)...)
		r, _ := g.Cluster.Read(ctx, db.Name) // has no members while the node stops
		for _, site := range r.Replaced {
			f := g.failedFence(instance{db.Name, site})
			if f.err == nil || time.Since(f.since) < FenceAlarmDelay {
				continue
			}
			list = append(list, policy.AlarmStatus{
				Code: policy.AlarmFenceFailed, Severity: policy.Critical, Cause: fmt.Sprintf("plan/fence/%s/%s", db.Name, site), Shared: true, Since: f.since,
				Title:   fmt.Sprintf("database %s runs at %s, but writes at %s can't be blocked", db.Name, r.Site, site),
				Error:   fmt.Sprint(f.err),
				Effect:  "changes made there will be lost",
				Remedy:  fmt.Sprintf("stop that server: run %s on its host", db.Engine.StopCommand),
				Command: "pharos databases " + db.Name,
			})
		}
	}
	return list
}
