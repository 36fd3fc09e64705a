package plan

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	guardInterval = time.Second
	// fencePatience is the time after which a replaced member without a fence raises an alarm. Another
	// node may have its lock, and fence it.
	fencePatience = 5 * time.Second
)

// failedFence is a replaced member that runs, and is not proven to accept no writes.
type failedFence struct {
	since time.Time
	err   error // of the last attempt
}

// guarded is a replaced member. Each has its own session, so that an unreachable member does not
// delay the fence of the others.
type guarded struct {
	*members
	busy atomic.Bool
}

// guard fences replaced members that accept writes, until ctx ends. A member is no longer replaced
// once it is a replica of the new primary.
func (r *Runner) guard(ctx context.Context) {
	all := map[Member]*guarded{}
	var group supervise.WaitGroup
	defer func() {
		for _, g := range all {
			g.close()
		}
	}()
	defer group.Wait()
	for sleep(ctx, guardInterval) {
		records, err := readRecords(ctx, r.cluster)
		if err != nil {
			continue
		}
		for _, db := range r.config().databases() {
			p := records.primaries[db.Name]
			unknown := func(site policy.SiteID) bool {
				return !slices.ContainsFunc(db.Members, func(m Member) bool { return m.Site == site })
			}
			if unknown(p.Site) {
				p = Primary{} // a fence could leave no primary
			}
			r.removeReplaced(ctx, p, unknown) // their members were removed from the configuration
			for _, m := range db.Members {
				g := all[m]
				if !slices.Contains(p.Replaced, m.Site) {
					if g != nil && !g.busy.Load() {
						g.close()
						delete(all, m)
						r.recordFence(Instance{db.Name, m.Site}, nil)
					}
					continue
				}
				if g == nil {
					only := db
					only.Members = []Member{m}
					g = &guarded{members: newMembers([]Database{only}, r.host, nil)}
					all[m] = g
				}
				if g.busy.CompareAndSwap(false, true) {
					group.Go(ctx, func() {
						defer g.busy.Store(false)
						r.guardMember(ctx, g.members, db, records)
					})
				}
			}
		}
	}
}

// databases returns the databases of all plans, and those with automatic failover.
func (c Config) databases() []Database {
	byName := map[string]Database{}
	for _, d := range c.Pairs {
		byName[d.Name] = d
	}
	for _, p := range c.Plans {
		for _, d := range p.Databases {
			byName[d.Name] = d
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b Database) int { return cmp.Compare(a.Name, b.Name) })
}

// guardMember fences a replaced member that accepts writes.
func (r *Runner) guardMember(ctx context.Context, s *members, db Database, all records) {
	m, p := s.list[0], all.primaries[db.Name]
	m.err = nil        // wait until it is reachable
	_ = s.inspect(ctx) // fails only for locks
	var failed error
	switch {
	case m.refuses(), m.err == nil && m.state.Writable:
		if (!all.promoting(db.Name, p.Site) || r.promoted(ctx, db, all, m.Site)) && !r.outdated(ctx, all, m) {
			failed = r.fenceReplaced(ctx, m, p)
			s.drop(m) // releases the lock
		}
	case m.is(database.Replica) && m.state.Stopped == "" && r.replicates(ctx, db, m.Site, p.Site):
		r.removeReplaced(ctx, p, func(site policy.SiteID) bool { return site == m.Site })
	}
	r.recordFence(m.instance(), failed)
}

// replicates reports whether the member at a site gets the changes of a primary, directly or through other replicas.
func (r *Runner) replicates(ctx context.Context, db Database, site, primary policy.SiteID) bool {
	all := newMembers([]Database{db}, r.host, nil)
	defer all.close()
	_ = all.inspect(ctx) // fails only for locks
	i := slices.IndexFunc(all.list, func(m *member) bool { return m.Site == site })
	for range all.list { // replicas can form a ring
		if i = slices.IndexFunc(all.list, all.list[i].follows); i < 0 {
			return false
		}
		if m := all.list[i]; m.Site == primary {
			return true
		}
	}
	return false
}

// recordFence records why a replaced member has no fence; failed is nil if it needs none, or has it.
func (r *Runner) recordFence(member Instance, failed error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if failed == nil {
		delete(r.unfenced, member)
		return
	}
	r.unfenced[member] = failedFence{cmp.Or(r.unfenced[member].since, time.Now()), failed}
}

// fenceAlarms returns an alarm for each replaced member whose fence has failed for some time.
func (r records) fenceAlarms(cfg Config, unfenced map[Instance]failedFence, now time.Time) []policy.AlarmStatus {
	var list []policy.AlarmStatus
	for _, db := range cfg.databases() {
		p := r.primaries[db.Name]
		for _, m := range db.Members {
			f, failed := unfenced[Instance{db.Name, m.Site}]
			if !failed || now.Sub(f.since) < fencePatience || !slices.Contains(p.Replaced, m.Site) {
				continue
			}
			list = append(list, policy.AlarmStatus{
				Code: policy.AlarmFenceFailed, Severity: policy.Critical, Cause: fmt.Sprintf("plan/fence/%s/%s", db.Name, m.Site), Shared: true, Since: f.since,
				Title:   fmt.Sprintf("database %s runs at %s, but writes at %s can't be blocked", db.Name, p.Site, m.Site),
				Detail:  fmt.Sprintf("%v. Changes made there will be lost. Stop that server: run %s on its host", f.err, db.Engine.StopCommand),
				Error:   fmt.Sprint(f.err),
				Command: "pharos databases " + db.Name,
			})
		}
	}
	return list
}

// promoted reports whether an unfinished promotion may have taken effect. Its record can arrive after
// another owner has rolled the run back. A fence would then leave no primary, so the record is
// changed back to the source.
func (r *Runner) promoted(ctx context.Context, db Database, all records, source policy.SiteID) bool {
	p := all.primaries[db.Name]
	db.Members = slices.DeleteFunc(slices.Clone(db.Members), func(m Member) bool { return m.Site != p.Site })
	target := newMembers([]Database{db}, r.host, nil)
	defer target.close()
	_ = target.inspect(ctx) // fails only for locks
	is := func(role database.Role) bool { return len(target.list) == 1 && target.list[0].is(role) }
	if run, _ := all.find(p.Run); run.State != RolledBack && !run.Reopened {
		return !is(database.Replica)
	}
	if is(database.Replica) {
		p.Site, p.Run, p.Replaced, p.Unclaimed = source, "", nil, false
		r.storeGuarded(ctx, p)
	}
	return is(database.Primary)
}

// removeReplaced removes sites from the record of a primary, if there are any to remove.
func (r *Runner) removeReplaced(ctx context.Context, p Primary, remove func(policy.SiteID) bool) {
	before := len(p.Replaced)
	if p.Replaced = slices.DeleteFunc(slices.Clone(p.Replaced), remove); len(p.Replaced) < before {
		r.storeGuarded(ctx, p)
	}
}

func (r *Runner) storeGuarded(ctx context.Context, p Primary) {
	if err := p.store(ctx, r.cluster, "machine", false); err != nil {
		r.log.Warn("can't store the members of a database", "database", p.Database, "error", err)
	}
}

// fenceReplaced blocks writes to a former primary that has returned. The lock keeps it from
// disturbing a run: after taking it, the record of the primary is read again.
// It uses the session of the inspection, because the server may have no other connection left.
func (r *Runner) fenceReplaced(ctx context.Context, m *member, p Primary) error {
	if m.err != nil {
		return m.err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*connectTimeout)
	defer cancel()
	if err := m.control.Lock(ctx); err != nil {
		return err
	}
	all, err := readRecords(ctx, r.cluster)
	if now := all.primaries[p.Database]; err != nil || !slices.Contains(now.Replaced, m.Site) {
		return err
	}
	clients, err := m.control.Fence(ctx)
	if err != nil {
		r.log.Error("can't block writes to a former primary that has returned", "database", p.Database, "site", m.Site, "error", err)
		return err
	}
	r.log.Warn("blocked writes to a former primary that has returned", "database", p.Database, "site", m.Site, "primary", p.Site, "disconnected", clients)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fenced[p.Database] = m.Site
	return nil
}
