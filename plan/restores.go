package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/restorer"
)

// restores is the resource of all datasets with recovery points. It changes no data itself: the
// node of each place follows the record of the run, and reports its progress (ADR 42).
type restores struct {
	*execution
	preview preview
	trials  trials
	damaged []replication.Choice // by their trials
	last    lastState
	first   map[string]uint64 // by dataset: the order for its first recovery point after the restore
	moved   map[string]bool   // by dataset: the target has become its source
	// spreading has the orders for the copies of restored files.
	spreading map[storedAt]uint64
}

func newRestores(x *execution) resource {
	if len(x.plan.Restorable) == 0 {
		return nil
	}
	return &restores{execution: x, first: map[string]uint64{}, moved: map[string]bool{}, spreading: map[storedAt]uint64{}}
}

func (r *restores) action(s Step) *action {
	if s == StepProtect {
		return &action{objects: r.run.withoutLog(), check: r.checkProtected, apply: r.protect}
	}
	if len(r.run.Restores) == 0 {
		return nil
	}
	switch s {
	case StepPrepare:
		if len(r.files()) > 0 {
			return &action{check: r.checkAdvancePoints, apply: r.orderPoints}
		}
	case StepSync:
		return &action{check: r.checkPrepared, apply: r.orderLastPoints}
	case StepPromote:
		a := &action{check: r.checkInstalled}
		if len(r.plan.Databases) == 0 {
			a.objects = r.run.RestoredFiles()
		}
		return a
	}
	return nil
}

// prefer returns the sites that have a place for all files. A database may have a replica instead.
func (r *restores) prefer(_ context.Context, sites []policy.SiteID) []policy.SiteID {
	return slices.DeleteFunc(sites, func(site policy.SiteID) bool {
		return slices.ContainsFunc(r.plan.Restorable, func(d replication.Dataset) bool {
			_, there := d.PlaceAt(string(site))
			return !there && d.Points.Database == nil && d.PlacesCopy() == nil
		})
	})
}

func (r *restores) close() {}

// files returns the datasets of files and machines that the run restores.
func (r *restores) files() []replication.Dataset {
	return words.Each(r.run.withoutLog(), r.plan.restorable)
}

// checkPrepared is met if each node has its data ready beside the present data.
func (r *restores) checkPrepared(ctx context.Context) Condition {
	if !r.run.Restores[0].chosen() {
		if r.run.Planned() && r.owns != nil {
			return r.chooseLastState(ctx)
		}
		return Condition{Text: "nothing is restored yet", Change: "restore " + words.Join(r.run.restoredNames(), ", ")}
	}
	c, all := r.reached(ctx, restorer.Prepared, restorer.Installing, restorer.Installed)
	if !c.Met {
		return c
	}
	c.Text = "restored: " + strings.Join(words.Each(all, Restore.String), ", ")
	for _, s := range all {
		c.remarks = append(c.remarks, words.Each(s.Prepared.Warnings, func(w string) string { return "Warning: " + s.Dataset + ": " + w })...)
	}
	return c
}

// checkInstalled is met if all data is in its place. The change is the record of the promotion
// itself, so it has no function: the nodes install when they get that record.
func (r *restores) checkInstalled(ctx context.Context) Condition {
	if !r.run.installs() {
		if r.owns != nil {
			if err := r.mayChange(ctx); err != nil { // a node at this site would install, while the next owner rolls back
				return unchecked(err)
			}
			// A node may have failed, or lost its data, since the step sync.
			if c, _ := r.reached(ctx, restorer.Prepared, restorer.Installing, restorer.Installed); !c.Met {
				return c
			}
		}
		return Condition{Text: "the restored data is not in its place", Change: promoteChange}
	}
	c, all := r.reached(ctx, restorer.Installed)
	c.awaitsOthers = len(all) > 0 && !slices.ContainsFunc(all, r.awaitsPlacement)
	var former []string
	for _, s := range all {
		if s.Former != "" {
			former = append(former, s.Former)
		}
	}
	if len(former) > 0 {
		c.remarks = []string{"Former data: " + strings.Join(former, ", ")}
	}
	return c
}

// awaitsPlacement reports whether a restore keeps the databases closed. Files do so only until they are in their place,
// because their program start may need an open database.
func (r *restores) awaitsPlacement(s Restore) bool {
	task := r.task(s)
	filesPlaced := s.Database == "" && task != nil && task.Starting
	return !s.Installed && !filesPlaced
}

// reached is met if the tasks of all restores are in one of these phases. It also returns the
// restores with the results that their nodes have reported.
func (r *restores) reached(ctx context.Context, phases ...restorer.Phase) (Condition, []Restore) {
	status, err := r.cluster.State(ctx)
	if err != nil {
		return unchecked(err), nil
	}
	all, progressed := slices.Clone(r.run.Restores), false
	var reasons []words.Message
	var queued, working bool
	for i, s := range all {
		place, _ := r.plan.restorable(s.Dataset).PlaceAt(string(r.run.To))
		switch task := r.task(s); {
		case s.Installed:
		case !reachable(status, place.Node) && !r.latest(s).Installed:
			reasons = append(reasons, unreachableNode(place.Node).Of(s.Dataset))
		case task == nil:
			reasons = append(reasons, words.Plainf("%s: node %s has not begun the restore", s.Dataset, place.Node))
		default:
			progressed = r.progress.advanced(taskID{dataset: s.Dataset}, task.DoneBytes+task.Steps, task.Failures > 1) || progressed
			queued, working = queued || task.Queued, working || !task.Queued && task.Phase == restorer.Preparing
			all[i] = s.with(*task)
			if !slices.Contains(phases, task.Phase) {
				reasons = append(reasons, taskState(*task).Of(s.Dataset+" on "+place.Node))
			}
		}
	}
	c := unmet(reasons, "", "")
	c.restores, c.progressed = all, progressed || queued && !working // the queue must not hide its own restores that have stalled
	return c, all
}

func reachable(status policy.Status, node string) bool {
	return slices.ContainsFunc(status.Members, func(m policy.MemberStatus) bool { return string(m.Node) == node && m.Reachable })
}

func unreachableNode(node string) words.Message {
	return words.Message{Text: "node " + node + " is unreachable", Remedy: "run systemctl start pharos on its host"}
}

func taskState(t restorer.TaskStatus) words.Message {
	switch {
	case t.Error != "" && t.Rate > 0:
		return words.Message{Text: t.Restored() + ", after a failure", Error: words.OneLine(t.Error)}
	case t.Error != "":
		return words.Message{Text: "the restore fails", Error: words.OneLine(t.Error)}
	case t.Queued:
		return words.Plainf("queued: the node restores %d other datasets", replication.MaxRestores)
	case t.Phase != restorer.Preparing:
		return words.Plain(string(t.Phase))
	}
	return words.Plain(t.Restored())
}

// checkProtected is met if each restored dataset has a recovery point from its new place.
func (r *restores) checkProtected(ctx context.Context) Condition {
	all, err := r.unstored(ctx)
	if err != nil {
		return unchecked(err)
	}
	var parts []Condition
	for _, d := range r.restoredCopies() {
		parts = append(parts, r.checkCopies(ctx, d)...)
	}
	for _, s := range all {
		if order, ordered := r.first[s.Dataset]; ordered && r.stored(s).Versions.Hidden != nil { // only an operator ends that
			parts = append(parts, Condition{Text: s.Dataset + " has no backups: " + r.stored(s).Reason}.tolerated())
		} else if ordered {
			parts = append(parts, r.pointMade(ctx, s.Dataset, s.Store, order))
		} else if r.awaitsCopy(ctx, s) {
			parts = append(parts, Condition{Text: "a recovery point of " + s.Dataset + " follows that copy"})
		} else if r.copiesDisks(s) && r.moved[s.Dataset] {
			parts = append(parts, Condition{Text: "recovery points follow the copy of the disks"})
		} else {
			parts = append(parts, Condition{Text: s.Dataset + " has no recovery point of the restored data", Change: "make a recovery point"})
		}
	}
	return join("", "", parts)
}

// unstored returns the restores that need a first recovery point: those of the run, and the files that
// an earlier run has installed at the target without reaching its end.
func (r *restores) unstored(ctx context.Context) ([]Restore, error) {
	records, err := readRecords(ctx, r.cluster)
	all := slices.Clone(r.run.Restores)
	for _, d := range r.plan.Restorable {
		last, _ := records.lastRestore(d.Name)
		s, there := last.installedAt(d.Name, r.run.To)
		if !there || !d.Movable() || slices.Contains(r.run.restoredNames(), d.Name) {
			continue
		}
		source, _ := r.locate(ctx, d, records) // the change names the error
		_, ordered := r.first[d.Name]
		begun := ordered || r.moved[d.Name]
		if begun || source != r.run.To || r.copiesDisks(s) {
			all = append(all, s)
		}
	}
	return all, err
}

// pointMade is met if an ordered recovery point is complete.
func (r *restores) pointMade(ctx context.Context, dataset, store string, order uint64) Condition {
	switch result, err := r.cluster.Replicator.RunResult(ctx, dataset, store, order); {
	case err != nil:
		return failing(words.Failure("the backup of "+dataset+" can't be checked", err), "")
	case !result.Complete:
		return failing(result.Reason.Of(fmt.Sprintf("%s has no new recovery point in %s yet", dataset, store)), "")
	}
	return Condition{Met: true}
}

// protect makes the new places the sources of their datasets. That of a database follows its primary.
func (r *restores) protect(ctx context.Context) error {
	all, failed := r.unstored(ctx)
	failed = errors.Join(failed, r.spread(ctx))
	for _, s := range all {
		if _, ordered := r.first[s.Dataset]; ordered || r.awaitsCopy(ctx, s) {
			continue
		}
		var order uint64
		var err error
		if r.plan.restorable(s.Dataset).Movable() && !r.moved[s.Dataset] {
			_, err = r.cluster.Replicator.SetSource(ctx, s.Dataset, string(r.run.To))
		}
		r.moved[s.Dataset] = err == nil
		if err == nil && r.copiesDisks(s) {
			continue
		}
		if err == nil {
			order, err = r.cluster.Replicator.Restored(ctx, s.Choice, string(r.run.To), r.run.Promoting)
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", s.Dataset, err))
			continue
		}
		r.first[s.Dataset] = order
	}
	return failed
}

// String describes restored data, such as "orders up to 09:54:59.8 (47 GB)".
func (s Restore) String() string {
	size := words.Bytes(float64(s.Prepared.Size))
	switch last := s.Prepared.LastCommit; {
	case s.isMachine():
		return fmt.Sprintf("%s of %s (%s, copied while it runs)", s.Dataset, timeOfDay(s.Point), size)
	case s.Database == "":
		return fmt.Sprintf("%s of %s (%s)", s.Dataset, timeOfDay(s.Point), size)
	case last.IsZero():
		return fmt.Sprintf("%s up to %s, without a commit after its base backup (%s)", s.Database, timeOfDay(s.Until), size)
	default:
		return fmt.Sprintf("%s up to %s (%s)", s.Database, last.UTC().Format(time.TimeOnly+".9"), size)
	}
}
