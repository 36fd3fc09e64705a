package plan

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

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

// Primary is the value of policy.KindPrimary: the member of a database that was promoted last.
type Primary struct {
	Database string          `json:"database"`
	Site     policy.SiteID   `json:"site"`
	Run      string          `json:"run"`      // "" if the run was rolled back, or the promotion was automatic
	Started  time.Time       `json:"started"`  // start of the run: the record of the latest run wins
	Version  uint16          `json:"version"`  // number of this record within the run
	Replaced []policy.SiteID `json:"replaced"` // sites whose members are not replicas yet
	// Since is the time of the claim of an automatic promotion; zero for a run.
	Since time.Time `json:"since,omitzero"`
	// Unclaimed reports that the database has a register, which may not name Site yet.
	Unclaimed bool `json:"unclaimed,omitempty"`
}

// store replaces the stored record, unless that is newer than the record from which p was derived.
func (p Primary) store(ctx context.Context, c Cluster, author string, everywhere bool) error {
	p.Version++
	rank := uint64(p.Started.UnixMilli())<<16 | uint64(p.Version)
	return storeRecord(ctx, c, policy.KindPrimary, p.Database, p, rank, author, p.Run, everywhere)
}

// precedence returns a time after the recorded primaries of a plan, or zero if start is after them.
func (r records) precedence(p Plan, start time.Time) (after time.Time) {
	for _, d := range p.Databases {
		if next := time.UnixMilli(int64(r.primaryRanks[d.Name]>>16) + 1); next.After(start) && next.After(after) {
			after = next
		}
	}
	return after
}

// unprotected returns an alarm for each database with members that are not replicas of its primary.
// fenced has the last former primary of each database that this node has fenced after its return.
func (r records) unprotected(cfg Config, fenced map[string]policy.SiteID) []policy.AlarmStatus {
	var list []policy.AlarmStatus
	for _, name := range slices.Sorted(maps.Keys(r.primaries)) {
		p := r.primaries[name]
		p.Replaced = cfg.missingReplicas(p)
		run, err := r.find(p.Run)
		if len(p.Replaced) == 0 || err != nil || run.Moved.IsZero() || run.Database != "" { // a pair has alarms of its own
			continue
		}
		title := fmt.Sprintf("database %s runs at %s since %s; %s has no replica of it yet", name, p.Site, p.Run, words.Join(p.Replaced, ", "))
		text := "Once it has one, return with " + run.reverse().command()
		if !slices.Contains(run.promotedDatabases(), name) {
			text = "A restore needs none: return with " + run.reverse().command()
		}
		if run.inPlace() { // each of these commands would restore again
			text = "The run waits for a rebuild"
			if run.State.Final() {
				text = "Set up a new replica there"
			}
		} else if run.State.Final() {
			text += ". For a new replica, run " + run.forReplicas()
		}
		if site := fenced[name]; slices.Contains(p.Replaced, site) && !run.inPlace() {
			text += fmt.Sprintf(". Writes were blocked at %s, which accepted them after its return. If %s is lost, run %s", site, p.Site, run.reverse().withoutSource())
		}
		list = append(list, policy.AlarmStatus{
			Code: policy.AlarmNoReplica, Severity: policy.Warning, Cause: "plan/primary/" + name, Shared: true, Since: run.Moved,
			Title: title, Separator: ". ", Detail: text, Command: "pharos plan status " + p.Run, DependsOn: p.Replaced, Database: name,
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
	i := slices.IndexFunc(plans, func(p Plan) bool { return slices.Contains(p.databaseNames(), name) && !p.InPlace() })
	if err != nil || i < 0 {
		return ""
	}
	p := plans[i]
	promoted := slices.DeleteFunc(p.sites(), func(s policy.SiteID) bool {
		expected := s == last.Site || slices.Contains(last.Replaced, s)
		if !recorded {
			expected = s != p.To
		}
		return expected || !slices.Contains(primaries, string(s))
	})
	if len(promoted) == 0 {
		return ""
	}
	text := fmt.Sprintf(". %s was promoted outside a plan", words.Join(promoted, ", "))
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

// Moves reports whether a run that has not ended moves a database.
func (r *Runner) Moves(ctx context.Context, database string) bool {
	runs, _ := r.Runs(ctx) // fails only while the node stops
	return slices.ContainsFunc(runs, func(run Run) bool { return !run.State.Final() && slices.Contains(run.Databases, database) })
}

// Blocks reports whether a run that moves a database has neither ended nor promoted its target. After
// that, it can wait for days in its last step.
func (r *Runner) Blocks(ctx context.Context, database string) bool {
	runs, _ := r.Runs(ctx) // fails only while the node stops
	return slices.ContainsFunc(runs, func(run Run) bool {
		return !run.State.Final() && !run.promoted() && slices.Contains(run.Databases, database)
	})
}
