package plan

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const guardInterval = time.Second

// guarded is a replaced member. Each has a session of its own, so that one which is unreachable does not
// delay the fence of another one.
type guarded struct {
	*members
	busy atomic.Bool
}

// guard fences replaced members that accept writes, until ctx ends. A member is no longer replaced
// once it is a replica of the new primary.
func (r *Runner) guard(ctx context.Context) {
	all := map[Member]*guarded{}
	var group sync.WaitGroup
	defer func() {
		group.Wait()
		for _, g := range all {
			g.close()
		}
	}()
	for sleep(ctx, guardInterval) {
		records, err := readRecords(ctx, r.cluster)
		if err != nil {
			continue
		}
		for _, db := range r.config().databases() {
			p := records.primaries[db.Name]
			r.removeReplaced(ctx, p, func(site policy.SiteID) bool { // its member was removed from the configuration
				return !slices.ContainsFunc(db.Members, func(m Member) bool { return m.Site == site })
			})
			for _, m := range db.Members {
				g := all[m]
				if !slices.Contains(p.Replaced, m.Site) {
					if g != nil && !g.busy.Load() {
						g.close()
						delete(all, m)
					}
					continue
				}
				if g == nil {
					db.Members = []Member{m}
					g = &guarded{members: newMembers([]Database{db}, false)}
					all[m] = g
				}
				if g.busy.CompareAndSwap(false, true) {
					group.Go(func() {
						defer g.busy.Store(false)
						r.guardMember(ctx, g.members, p)
					})
				}
			}
		}
	}
}

// databases returns the databases of all plans.
func (c Config) databases() []Database {
	byName := map[string]Database{}
	for _, p := range c.Plans {
		for _, d := range p.Databases {
			byName[d.Name] = d
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b Database) int { return cmp.Compare(a.Name, b.Name) })
}

// guardMember fences a replaced member that accepts writes.
func (r *Runner) guardMember(ctx context.Context, s *members, p Primary) {
	m := s.list[0]
	m.err = nil        // wait until it is reachable
	_ = s.inspect(ctx) // fails only for locks
	switch {
	case m.err != nil:
	case m.state.Writable:
		r.fenceReplaced(ctx, m, p)
	case m.state.Role == database.Replica && m.state.Stopped == "":
		r.removeReplaced(ctx, p, func(site policy.SiteID) bool { return site == m.Site })
	}
}

// removeReplaced removes sites from the record of a primary, if there are any to remove.
func (r *Runner) removeReplaced(ctx context.Context, p Primary, remove func(policy.SiteID) bool) {
	before := len(p.Replaced)
	if p.Replaced = slices.DeleteFunc(slices.Clone(p.Replaced), remove); len(p.Replaced) == before {
		return
	}
	if err := p.store(ctx, r.cluster, "machine", false); err != nil {
		r.log.Warn("can't store the members of a database", "database", p.Database, "error", err)
	}
}

// fenceReplaced blocks writes to a former primary that has returned. The lock keeps it from
// disturbing a run: after taking it, the record of the primary is read again.
func (r *Runner) fenceReplaced(ctx context.Context, m *member, p Primary) {
	ctx, cancel := context.WithTimeout(ctx, 2*connectTimeout)
	defer cancel()
	control, err := database.Connect(ctx, m.database.Engine, m.AdminDSNFile)
	if err != nil {
		return // the next inspection reports it
	}
	defer control.Close()
	if control.Lock(ctx) != nil {
		return // a run changes the server
	}
	all, err := readRecords(ctx, r.cluster)
	if now := all.primaries[p.Database]; err != nil || !slices.Contains(now.Replaced, m.Site) {
		return
	}
	clients, err := control.Fence(ctx)
	r.log.Warn("blocked writes to a former primary that has returned", "database", p.Database, "site", m.Site, "primary", p.Site, "disconnected", clients, "error", err)
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.fenced[p.Database] = m.Site
	}
}

// unprotected returns an alarm for each database with members that are not replicas of its primary.
func (r *Runner) unprotected(all records) []policy.AlarmStatus {
	var list []policy.AlarmStatus
	for _, name := range slices.Sorted(maps.Keys(all.primaries)) {
		p := all.primaries[name]
		run, err := all.find(p.Run)
		if len(p.Replaced) == 0 || err != nil || run.Moved.IsZero() {
			continue
		}
		title := fmt.Sprintf("database %s runs at %s since %s; %s has no replica of it yet", name, p.Site, p.Run, words.Join(p.Replaced, ", "))
		text := fmt.Sprintf("To return, run pharos %s %s", run.opposite(), run.Plan)
		if run.State.Final() {
			text += ". For a new replica, run " + run.withoutSource()
		}
		r.mu.Lock()
		if site := r.fenced[name]; slices.Contains(p.Replaced, site) {
			back := Run{Request: Request{Kind: run.opposite(), Plan: run.Plan}}
			text += fmt.Sprintf(". Writes were blocked at %s, which accepted them after its return. If %s is lost, run %s", site, p.Site, back.withoutSource())
		}
		r.mu.Unlock()
		list = append(list, policy.AlarmStatus{
			Code: policy.AlarmNoReplica, Severity: policy.Warning, Cause: "plan/primary/" + name, Shared: true, Since: run.Moved,
			Title: title, Separator: ". ", Detail: text, Command: "pharos plan status " + p.Run,
		})
	}
	return list
}

// Promoted names the members of a database that were promoted outside a plan, and the next steps. It returns "" if there
// are none: a run makes the replaced members replicas.
func (r *Runner) Promoted(ctx context.Context, name string, primaries []string) string {
	all, err := readRecords(ctx, r.cluster)
	last, recorded := all.primaries[name]
	plans := r.config().Plans
	i := slices.IndexFunc(plans, func(p Plan) bool {
		return slices.ContainsFunc(p.Databases, func(d Database) bool { return d.Name == name })
	})
	if err != nil || i < 0 {
		return ""
	}
	p := plans[i]
	promoted := slices.DeleteFunc(append(slices.Clone(p.From), p.To), func(s policy.SiteID) bool {
		expected := recorded && s == last.Site || !recorded && s != p.To || slices.Contains(last.Replaced, s)
		return expected || !slices.Contains(primaries, string(s))
	})
	if len(promoted) == 0 {
		return ""
	}
	text := fmt.Sprintf(". %s was promoted outside a plan", words.Join(promoted, ", "))
	switch {
	case slices.Contains(promoted, p.To):
		text += fmt.Sprintf(". To keep its data, and replace that of the others, run pharos failover %s", p.Name)
	case last.Site == p.To:
		text += fmt.Sprintf(". To keep its data, and replace that of %s, run pharos failback %s --unplanned", p.To, p.Name)
	default:
		return text + ". Stop this server, and set it up as a new replica"
	}
	return text + ". Otherwise, stop this server, and set it up as a new replica"
}
