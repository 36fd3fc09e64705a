package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/fencer"
	"github.com/scloudstack/pharos/replication/restorer"
)

// assess inspects the machines at the source. The resource restores inspects their places.
func (m *machines) assess(ctx context.Context, status policy.Status) (a assessment, err error) {
	all, err := readRecords(ctx, m.cluster)
	_, list := m.guests()
	reports := m.cluster.Guests()
	for _, s := range list {
		d, h := m.plan.restorable(s.Dataset), m.hosts(s, status, reports)
		a.question.Statements = append(a.question.Statements, h.doubts(s)...)
		for _, name := range d.Machine().After {
			if !slices.Contains(m.plan.restorableNames(), name) {
				a.warnings = append(a.warnings, fmt.Sprintf("%s does not wait for %s, which is not in this plan", s.Dataset, name))
			}
		}
		if _, mover := m.locate(ctx, d, all); mover.ID != "" && mover.ID != m.run.ID && mover.To != m.run.To { // no recovery point was made there
			since := mover.Promoting.UTC().Truncate(time.Second)
			a.question.Losses = append(a.question.Losses, policy.Loss{Object: d.Name, Condition: policy.LossMoved, Sites: []policy.SiteID{mover.To}, Since: since})
		}
		if !m.run.Planned() {
			continue
		}
		if o, found := m.sourceObstacle(ctx, s, h, all); found {
			a.obstacles = append(a.obstacles, o.Of(s.Dataset))
		}
	}
	return a, err
}

// sourceObstacle returns the reason why a planned run could not shut a machine down, or not store its last state.
func (m *machines) sourceObstacle(ctx context.Context, s *Restore, h hosts, all records) (words.Obstacle, bool) {
	d, now, lost := m.plan.restorable(s.Dataset), h.current(), "if it is lost, see "+m.run.costWithoutSource()
	depends := slices.ContainsFunc(m.cluster.Places(), func(p restorer.Status) bool { return p.Dataset == d.Name && p.Node == now.Node && readsFromStore(p) })
	switch source, _ := m.locate(ctx, d, all); {
	case now.Node == "" && len(h.silent) > 0:
		return words.NewObstacle(h.silent[0].reason(), "repair that host; "+lost), true
	case now.Node == "":
		return words.NewObstacle(fmt.Sprintf("no hypervisor at %s has the machine %s", s.Guest.Site, s.Guest.Name), lost), true
	case depends:
		return words.NewObstacle("its disks are not local yet, so its last state can't be stored", "wait for the copy: see pharos status"), true
	case source != "" && source != s.Guest.Site:
		cause := fmt.Sprintf("its recovery points are made at %s, but it is on %s", source, now.Node)
		return words.NewObstacle(cause, fmt.Sprintf("run pharos replication reverse %s --from %s", d.Name, s.Guest.Site)), true
	case now.Transient:
		return words.NewObstacle("it is transient, so a shutdown would remove it", "run virsh define on "+now.Node), true
	case now.Saved:
		return words.NewObstacle(savedText(now), "run virsh start or virsh restore there, so that its guest can shut down"), true
	case len(now.LiveOnly) > 0: // the last recovery point is made after the shutdown
		return words.NewObstacle(liveOnlyText(now), machine.LiveOnlyRemedy), true
	case now.State != machine.Running && now.State != machine.ShutOff:
		return words.NewObstacle(fmt.Sprintf("it is %s on %s, so it can't shut down", now.State, now.Node), "resume it or end it with virsh"), true
	}
	return words.Obstacle{}, false
}

func savedText(s fencer.Status) string {
	return "its memory is saved on " + s.Node + ", and can have writes that its disks lack"
}

func liveOnlyText(s fencer.Status) string {
	return fmt.Sprintf("a shutdown on %s would remove %s, which its definition lacks", s.Node, words.And(s.LiveOnly))
}

// shortages returns the obstacles of machines that fit their hypervisor alone, but not together.
func (r *restores) shortages(all []Restore) []words.Obstacle {
	var places []restorer.Status
	var choices []replication.Choice
	for _, s := range all {
		if at, reported := r.place(r.plan.restorable(s.Dataset)); reported && s.isMachine() {
			places, choices = append(places, at), append(choices, s.Choice)
		}
	}
	return restorer.Shortages(places, choices)
}

// newGuest returns the machine of a dataset for a new run, and whether the run can keep it as it is. Only a restore
// starts a machine, so that of an earlier run is kept only if it has run at the target, and may have newer data.
func (x *execution) newGuest(ctx context.Context, d replication.Dataset, all records) (g Guest, kept bool) {
	source, mover := x.locate(ctx, d, all)
	g = Guest{Name: d.Machine().Name, Site: cmp.Or(mover.To, source, policy.SiteID(d.Source.Site))}
	for _, r := range all.runs {
		if s, _ := r.installedAt(d.Name, r.To); s.isMachine() {
			g.Generation = max(g.Generation, s.Guest.Generation+1)
		}
	}
	if x.run.inPlace() || mover.ID == "" {
		return g, !x.run.inPlace() && source == x.run.To
	}
	s, installed := mover.installedAt(d.Name, x.run.To)
	at, _ := x.place(d)
	started := at.Task != nil && at.Task.Run == mover.ID && at.Task.Boot != nil // also while that run was paused
	runs := slices.ContainsFunc(x.cluster.Guests(), func(r fencer.Status) bool {
		return r.Dataset == d.Name && r.Node == at.Node && r.State == machine.Running
	})
	hasRun := s.Guest.Booted || started || runs
	return g, installed && hasRun
}
