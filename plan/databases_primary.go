package plan

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// promoting reports whether a run has started to promote the member of a database at a site, and has
// not finished. The promotion may then take effect at any time.
func (r records) promoting(db string, site policy.SiteID) bool {
	p := r.primaries[db]
	run, err := r.find(p.Run)
	return err == nil && p.Site == site && !run.promoted()
}

// promotionStarted reports whether the promotion of any database of a plan at a site has started.
func (r records) promotionStarted(p Plan, site policy.SiteID) bool {
	return slices.ContainsFunc(p.Databases, func(d Database) bool { return r.promoting(d.Name, site) })
}

// precedence returns a time after the recorded primaries of a plan, or zero if start is after them.
func (r records) precedence(p Plan, start time.Time) (after time.Time) {
	for _, d := range p.Databases {
		if next := r.primaries[d.Name].Next(); next.After(start) && next.After(after) {
			after = next
		}
	}
	return after
}

// unprotected returns an alarm for each database with members that are not replicas of its primary.
// fenced is Cluster.Fenced.
func (r records) unprotected(cfg Config, fenced func(database string) policy.SiteID) []policy.AlarmStatus {
	var list []policy.AlarmStatus
	for _, name := range slices.Sorted(maps.Keys(r.primaries)) {
		p := r.primaries[name]
		p.Replaced = p.MissingReplicas(database.Find(cfg.Databases(), name))
		run, err := r.find(p.Run)
		movedByPlan := err == nil && !run.Moved.IsZero() && run.Database == "" // a pair has alarms of its own
		if len(p.Replaced) == 0 || !movedByPlan {
			continue
		}
		fault := policy.Fault{
			Title:  fmt.Sprintf("database %s runs at %s since %s", name, p.Site, p.Run),
			Reason: "there is no replica of it yet at " + words.And(p.Replaced),
		}
		text := "as soon as there is, return with " + run.reverse().command()
		if !slices.Contains(run.promotedDatabases(), name) {
			text = "a restore needs none: return with " + run.reverse().command()
		}
		if run.inPlace() { // each of these commands would restore again
			text = "the run waits for a rebuild"
			if run.State.Final() {
				text = "set up a new replica there"
			}
		} else if run.State.Final() {
			text += "; for a new replica, run " + run.forReplicas()
		}
		if site := fenced(name); slices.Contains(p.Replaced, site) && !run.inPlace() {
			text += fmt.Sprintf("; writes were blocked at %s, which accepted them after its return; if %s is lost, run %s", site, p.Site, run.reverse().withoutSource())
		}
		fault.Detail = text // the first screen has no room for several commands
		list = append(list, policy.AlarmStatus{
			Code: policy.AlarmNoReplica, Severity: policy.Warning, Cause: "plan/primary/" + name, Shared: true, Since: run.Moved,
			Fault: fault, DependsOn: p.Replaced, Database: name,
			Command: "pharos plan status " + p.Run,
		})
	}
	return list
}

// PromotionAdvice names the members of a database that were promoted outside a plan, and the next steps. It returns "" if there
// are none: a run makes the replaced members replicas.
func (r *Runner) PromotionAdvice(ctx context.Context, name string, primaries []string) string {
	all, err := readRecords(ctx, r.cluster)
	last := all.primaries[name]
	plans := r.config().Plans
	i := slices.IndexFunc(plans, func(p Plan) bool { return slices.Contains(p.databaseNames(), name) && !p.InPlace() })
	if err != nil || i < 0 {
		return ""
	}
	p := plans[i]
	promoted := slices.DeleteFunc(p.sites(), func(s policy.SiteID) bool {
		expected := s == last.Site || slices.Contains(last.Replaced, s)
		if last.Site == "" {
			expected = s != p.To
		}
		return expected || !slices.Contains(primaries, string(s))
	})
	if len(promoted) == 0 {
		return ""
	}
	text := fmt.Sprintf("the server at %s was promoted outside a plan", words.Join(promoted, ", "))
	switch {
	case slices.ContainsFunc(promoted, func(s policy.SiteID) bool { return p.restoreOnly(name, s) }):
		return text + ". It has replica: false, so a run would replace its data by a restore. Stop this server"
	case slices.Contains(promoted, p.To):
		text += ". To keep its data, and replace that of the others, run " + Request{Kind: Failover, Plan: p.Name}.command()
	case last.Site == p.To:
		text += fmt.Sprintf(". To keep its data, and replace that of %s, run %s", p.To, Request{Kind: Failback, Plan: p.Name}.withoutSource())
	default:
		return text + ". Stop this server, and set it up as a new replica"
	}
	return text + ". Otherwise, stop this server, and set it up as a new replica"
}

// RunActivity describes the runs of a database among the stored entries. It is replicaset.Cluster.RunActivity.
func (r *Runner) RunActivity(entries []policy.Entry, database, holder string) replicaset.RunActivity {
	return r.cluster.decoded.records(entries).runActivity(database, holder)
}

func (r records) runActivity(database, holder string) (activity replicaset.RunActivity) {
	hold := func(yields bool) {
		activity.Yields = yields && (activity.Yields || !activity.Holds)
		activity.Holds = true
	}
	for i := range r.runs {
		if run := &r.runs[i]; !run.State.Final() && slices.Contains(run.Databases, database) {
			activity.Run, activity.Blocks = run.ID, activity.Blocks || !run.promoted()
			if run.holds() && !run.stuck(time.Now()) { // a stuck rollback may wait for a lost primary
				hold(run.yields())
				activity.Chooses = activity.Chooses || !run.Planned() || len(run.Restores) > 0
			}
		}
	}
	if holder != "" && !r.released(holder) {
		hold(true) // the hold never delays the replacement of a primary
		if _, err := r.find(holder); err != nil {
			activity.Unknown = holder
		}
	}
	last := r.primaries[database]
	if run, err := r.find(last.Run); err == nil {
		activity.Promoting, activity.RolledBack, activity.WithinPair = !run.promoted(), run.State == RolledBack || run.Reopened, run.switchesPair()
		searched := slices.Contains(run.Searched, database) || run.restoresDatabase(database) // a restore compares before it installs
		cutShort := run.State == Partial || run.State == Replaced && run.promoted()
		if run.Planned() && cutShort && !searched { // a source that has become a replica needs no search
			activity.Unsearched = slices.DeleteFunc(slices.Clone(last.Replaced), func(site policy.SiteID) bool { return !slices.Contains(run.From, site) })
		}
		activity.Keeps = slices.DeleteFunc(slices.Clone(last.Replaced), func(site policy.SiteID) bool { return !r.keeps(&run, Instance{database, site}) })
	}
	return activity
}
