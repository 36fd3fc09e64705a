package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// chooseRestores fixes the datasets that a new run restores. Its steps depend on them.
func (r *Runner) chooseRestores(ctx context.Context, p *Plan, run *Run, status policy.Status) error {
	all, err := readRecords(ctx, r.cluster)
	if err != nil || len(p.Restorable) == 0 {
		return err
	}
	x := &execution{host: r.host, plan: *p, run: run, cluster: r.cluster, log: r.log}
	if run.earlier() && !p.InPlace() && x.startedAtTarget(status, all) {
		run.From = []policy.SiteID{run.To} // the hook fence must stop the applications there
	}
	targets := newMembers(p.Databases, r.cluster.Members, r.log, nil)
	defer targets.close()
	targets.remove(func(m *member) bool { return m.Site != run.To })
	if err := targets.inspect(ctx); err != nil {
		return err
	}
	for _, d := range p.Restorable {
		s, restored := Restore{Dataset: d.Name}, run.earlier()
		if db := d.Points.Database; db != nil {
			i := slices.IndexFunc(targets.list, func(m *member) bool { return m.Database.Name == db.Name })
			_, placed := d.PlaceAt(string(run.To))
			s.Database, restored = db.Name, restored || placed && x.needsRestore(ctx, d, targets.list[i], status, all)
		} else if d.Machine() != nil {
			var kept bool
			s.Guest, kept = x.newGuest(ctx, d, all)
			restored = restored || !kept
		} else if d.PlacesCopy() != nil {
			restored = run.inPlace() // a move brings the copy along
		} else if !restored {
			source, mover := x.locate(ctx, d, all) // without a store, the choice names the error
			_, installed := mover.installedAt(d.Name, run.To)
			restored = run.inPlace() || source != run.To && !installed
		}
		if restored {
			run.Restores = append(run.Restores, s)
		}
	}
	return nil
}

// startedAtTarget reports whether the applications may run at the target already.
func (x *execution) startedAtTarget(status policy.Status, all records) bool {
	started := func(o Run) bool { return o.sameObject(x.run.Request) && o.To == x.run.To && o.promoted() }
	active := func(id policy.ServiceID) bool { return service(status, id).ActiveMetro == metro(status, x.run.To) }
	elsewhere := func(id policy.ServiceID) bool { return len(answeredElsewhere(status, id, x.run.To)) > 0 }
	answered := !slices.ContainsFunc(x.plan.Services, elsewhere) // also by an override
	return answered || slices.ContainsFunc(x.plan.Services, active) || slices.ContainsFunc(all.open(), started)
}

// needsRestore reports whether a member is neither a working replica, nor the current primary, nor a replica that
// was promoted by hand.
func (x *execution) needsRestore(ctx context.Context, d replication.Dataset, m *member, status policy.Status, all records) bool {
	name := m.Database.Name
	last := all.primaries[name]
	recorded := last.Site != ""
	earlier, restored := all.lastRestore(d.Name)
	measured := findLag(x.cluster.Lag(), name).Member(string(m.Site))
	switch {
	case restored && earlier.To == m.Site && !earlier.promoted():
		return true // its installation may still replace the data of this server
	case m.Err != nil && measured.Known() && measured.Role == database.Replica:
		return false // only this node can't reach it
	case m.Err != nil || m.Is(database.Primary):
		current := last.Site == m.Site || !recorded && len(x.otherAnswers(status)) == 0
		byHand := m.writablePrimary() && !m.RestoreOnly && !m.replaced(all) // a spare server may run without the data
		return x.run.inPlace() || !current && !byHand
	case !m.Is(database.Replica) || m.State.Stopped == "":
		return false
	case x.run.Planned():
		return true
	}
	// Every replica of a lost primary has stopped. It counts as broken only if the store has more.
	stored, err := x.cluster.Replicator.Choose(ctx, []string{d.Name}, string(m.Site), time.Time{}, time.Time{})
	return err == nil && !measured.CompleteTo.IsZero() && stored[0].Until.Sub(measured.CompleteTo) > longestLoss
}

// locate returns the site whose files are stored as recovery points, or "" if no store answers. It also
// returns the last run that has moved the files since that site became their source, or the zero value.
func (x *execution) locate(ctx context.Context, d replication.Dataset, all records) (policy.SiteID, Run) {
	if d.PlacesCopy() != nil {
		return x.copySource(ctx, d.PlacesCopy()), Run{}
	}
	mover, _ := all.lastRestore(d.Name)
	now, err := x.cluster.Replicator.Direction(ctx, d.Name)
	if err != nil {
		return "", mover
	}
	if now.Since.After(mover.Promoting) {
		mover = Run{}
	}
	return policy.SiteID(d.SourceSite(now)), mover
}

// choose returns the restores of the run with the state that the stores have for it now.
func (r *restores) choose(ctx context.Context) ([]Restore, error) {
	choices, err := r.cluster.Replicator.Choose(ctx, r.run.restoredNames(), string(r.run.To), r.run.At, r.run.AsOf, r.damaged...)
	if err != nil {
		return nil, err
	}
	all := slices.Clone(r.run.Restores)
	for i := range all {
		all[i].Choice = choices[i]
	}
	return all, nil
}

// preview is the state for which a planned run looks for obstacles. The step prepare does that often.
type preview struct {
	restores []Restore
	at       time.Time
}

const previewAge = 30 * time.Second

// expected returns the state that the run has chosen, or would choose now.
func (r *restores) expected(ctx context.Context) ([]Restore, error) {
	if r.run.Restores[0].chosen() {
		return r.run.Restores, nil
	}
	if time.Since(r.preview.at) > previewAge {
		all, err := r.choose(ctx)
		if err != nil {
			return nil, err
		}
		r.preview = preview{all, time.Now()}
	}
	return r.preview.restores, nil
}

func (r *restores) assess(ctx context.Context, status policy.Status) (assessment, error) {
	a, err := r.assessKept(ctx, status)
	if err != nil || len(r.run.Restores) == 0 {
		return a, err
	}
	a.elsewhere, a.needed = true, true
	a.warnings = append(a.warnings, r.warnings()...)
	a.obstacles = append(a.obstacles, r.run.drillObstacles(r.lastDrill(ctx), r.plan.RollbackAfter)...)
	all, failedTrials, err := r.tried(ctx, status) // first: a trial renews the facts about its place
	if err != nil {
		o := words.Failure("the backups can't be read", err).Until("see pharos replication status")
		switch refused, named := errors.AsType[*replication.TimeError](err); {
		case named && refused.Hidden() != nil && r.run.Kind != Failover: // only a restore, whose kind is Failover, has --as-of
			o = words.NewObstacle(refused.Hidden().Error(), "replace the credentials, then run "+refused.Hidden().Command("replication repair"))
		case named: // it ends with the nearest times
			o = words.NewObstacle(words.OneLine(err.Error()), "")
		}
		a.obstacles = append(a.obstacles, o.VitalIf(true))
		return a, ctx.Err()
	}
	failed, _ := failedSince(status, r.plan.Services, r.run.From)
	a.obstacles = append(a.obstacles, failedTrials...)
	for _, s := range all {
		a.obstacles = append(a.obstacles, r.obstacles(ctx, s, status)...)
		a.question.Losses = append(a.question.Losses, r.loss(s, failed))
		if o, broken := r.staleLog(s); broken {
			a.obstacles = append(a.obstacles, o)
		}
		if s.Behind { // a rescue restores what it can
			a.obstacles = append(a.obstacles, words.NewObstacle(s.Dataset+": "+s.Warning, "see pharos backup list "+s.Dataset))
		} else if s.Warning != "" {
			a.warnings = append(a.warnings, s.Dataset+": "+s.Warning)
		}
		if text := s.Excluded.Text(s.Dataset); text != "" {
			a.warnings = append(a.warnings, text)
		}
		if report, reported := r.place(r.plan.restorable(s.Dataset)); reported {
			a.warnings = append(a.warnings, words.Each(report.Warnings(s.Choice), func(w string) string { return s.Dataset + ": " + w })...)
		}
	}
	a.obstacles, a.expected = append(a.obstacles, r.shortages(all)...), all
	if !r.run.Planned() {
		a.restores = all
	}
	return a, ctx.Err()
}

// assessKept inspects the files that the run leaves as they are, and the site of the services.
func (r *restores) assessKept(ctx context.Context, status policy.Status) (a assessment, err error) {
	if id := r.servedElsewhere(status); id != "" && r.plan.InPlace() {
		cause := fmt.Sprintf("%s runs in another metro, where this plan can't stop it", id)
		a.obstacles = append(a.obstacles, words.NewObstacle(cause, "use the plan that has moved it, with --at or as a failback").VitalIf(true))
	}
	all, err := readRecords(ctx, r.cluster)
	for _, d := range r.plan.Restorable {
		if d.Points.Database != nil || slices.Contains(r.run.restoredNames(), d.Name) {
			continue
		}
		if d.PlacesCopy() != nil {
			if r.run.earlier() {
				a.warnings = append(a.warnings, fmt.Sprintf("%s is restored only where its service runs: repeat this command after the run", d.Name))
			}
			continue
		}
		source, mover := r.locate(ctx, d, all)
		lost := func(sites []policy.SiteID, since time.Time) {
			loss := policy.Loss{Object: d.Name, Condition: policy.LossMoved, Sites: sites, Since: since.UTC().Truncate(time.Second)}
			a.question.Losses, a.elsewhere = append(a.question.Losses, loss), true
		}
		if s, _ := mover.installedAt(d.Name, r.run.To); s.isMachine() && !s.Guest.Ready {
			a.warnings = append(a.warnings, fmt.Sprintf("%s was started by %s, but was not ready: this run neither starts it nor waits for it", d.Name, mover.ID))
		}
		cause := fmt.Sprintf("the recovery points of %s are made at %s, so they lack the files of other sites", d.Name, r.run.To)
		if s, installed := mover.installedAt(d.Name, r.run.To); installed && source != r.run.To {
			lost(r.run.From, cmp.Or(s.CopiedTo, s.Until))
			cause = fmt.Sprintf("%s keeps the files that %s has restored at %s", d.Name, mover.ID, r.run.To)
		} else if mover.ID != "" && mover.To != r.run.To { // that run has not reached its step protect
			lost([]policy.SiteID{mover.To}, mover.Promoting)
		}
		if r.run.Planned() {
			a.obstacles = append(a.obstacles, words.NewObstacle(cause, "to move without a restore, see "+r.run.costWithoutSource()))
		}
	}
	return a, err
}

// servedElsewhere returns a service that has failed over to another metro than that of the target, or "".
func (x *execution) servedElsewhere(status policy.Status) policy.ServiceID {
	for _, id := range x.plan.Services {
		if at := service(status, id).ActiveMetro; at != "" && at != metro(status, x.run.To) {
			return id
		}
	}
	return ""
}

// lastRestore returns the last run that has begun to install a dataset, or has returned from such a run.
func (r records) lastRestore(dataset string) (last Run, found bool) {
	for _, run := range r.runs {
		leftLastTarget := found && run.sameObject(last.Request) && run.To != last.To
		returned := leftLastTarget && run.promoted()
		if returned || run.installs() && slices.Contains(run.restoredNames(), dataset) {
			last, found = run, true
		}
	}
	return last, found
}

// installedAt returns the restore of a dataset, and whether the run has put it in its place at a site.
func (r *Run) installedAt(dataset string, site policy.SiteID) (Restore, bool) {
	if i := slices.Index(r.restoredNames(), dataset); i >= 0 && r.To == site {
		return r.Restores[i], r.Restores[i].Installed
	}
	return Restore{}, false
}

// obstacles returns the reasons why a restore would fail, or a planned run would wait in vain.
func (r *restores) obstacles(ctx context.Context, s Restore, status policy.Status) (list []words.Obstacle) {
	d := r.plan.restorable(s.Dataset)
	place, configured := d.PlaceAt(string(r.run.To))
	switch report, reported := r.place(d); {
	case !configured:
		list = append(list, words.NewObstacle("it has no place there", fmt.Sprintf("add it to datasets.%s.restore", d.Name)).VitalIf(true))
	case !reachable(status, place.Node):
		list = append(list, words.NewObstacle(fmt.Sprintf("node %s is unreachable", place.Node), "run systemctl start pharos on its host").VitalIf(true))
	case !reported:
		list = append(list, words.NewObstacle(fmt.Sprintf("node %s does not report its place", place.Node), "install the same file on all nodes, and run pharos reload there").VitalIf(true))
	default:
		list = report.Obstacles(s.Choice)
		if member := findLag(r.cluster.Lag(), s.Database).Member(place.Site); report.Idle && member.Known() {
			list = append(list, words.NewObstacle("its server runs, but not in "+place.Path, "name the data directory of that server as the path of its place, or stop the server if its files are deleted").VitalIf(r.run.inPlace()))
		}
		if unit := report.InactiveUnit; unit != "" {
			cause := fmt.Sprintf("its server runs outside of the unit %s, so the program stop would not stop it", unit)
			remedy := fmt.Sprintf("shut that server down by hand and run systemctl start %s on the host of %s, or name its unit in stop and start", unit, place.Node)
			list = append(list, words.NewObstacle(cause, remedy).VitalIf(r.run.inPlace()))
		}
		if report.Runs() && !r.run.inPlace() {
			list = append(list, words.NewObstacle("the machine runs there, and would be shut down and replaced", "make sure that it has no newer data, and shut it down"))
		}
	}
	if files := d.PlacesCopy(); files != nil && r.copySource(ctx, files) != r.run.To {
		list = append(list, words.NewObstacle(files.Name+" is not copied from there, so its copy would replace the restored files", "see pharos replication status "+files.Name).VitalIf(true))
	}
	if at := r.stored(s); r.run.Planned() && slices.Contains([]replication.Condition{replication.Blocked, replication.Failing, replication.Paused}, at.Condition) {
		cause := at.Cause().Of(fmt.Sprintf("its copy in %s is %s, so the last changes would not be stored", s.Store, at.Condition))
		list = append(list, cause.Until("see pharos replication status "+d.Name))
	}
	return words.Each(list, func(o words.Obstacle) words.Obstacle { return o.Of(Instance{d.Name, r.run.To}.String()) })
}

// stored returns the state of the copy from which a dataset is restored, or the zero value.
func (r *restores) stored(s Restore) replication.Status {
	for _, at := range r.cluster.Copies() {
		if at.Dataset == s.Dataset && at.Target == s.Store {
			return at
		}
	}
	return replication.Status{}
}

// warnings returns the limits of the run that an operator might not expect.
func (r *restores) warnings() (list []string) {
	if files := r.run.RestoredFiles(); r.run.Planned() && len(files) > 0 && len(r.plan.Fence.Exec) == 0 {
		list = append(list, fmt.Sprintf("no hook fence stops the applications: files of %s that they write during the restore stay at the source", words.And(files)))
	}
	for _, d := range words.Each(r.run.RestoredFiles(), r.plan.restorable) {
		if place, _ := d.PlaceAt(string(r.run.To)); r.run.inPlace() && place.Stop == nil && len(r.plan.Fence.Exec) == 0 {
			list = append(list, "neither stop nor a hook fence stops the users of "+d.Name+": restart them after the run, or they may write to the former data")
		}
	}
	if !r.run.earlier() {
		return list
	}
	flag := "--at"
	if r.run.At.IsZero() {
		flag = "--as-of"
	}
	for _, name := range r.plan.datasetNames() {
		if !slices.ContainsFunc(r.restoredCopies(), func(d *replication.Dataset) bool { return d.Name == name }) {
			list = append(list, name+" is a copy of objects, which has only its latest state: "+flag+" does not apply to it")
		}
	}
	for _, name := range r.run.promotedDatabases() {
		list = append(list, name+" has no recovery points in this plan, so it keeps its latest state: "+flag+" does not apply to it")
	}
	return list
}

// withPrograms returns the restored datasets whose places have the program stop or start.
func (x *execution) withPrograms() (names []string) {
	for _, name := range x.run.restoredNames() {
		if place, _ := x.plan.restorable(name).PlaceAt(string(x.run.To)); place.Stop != nil || place.Start != nil {
			names = append(names, name)
		}
	}
	return names
}

// loss returns the changes that a restored state lacks. failed is the start of the outage, or zero.
func (r *restores) loss(s Restore, failed time.Time) policy.Loss {
	l := policy.LossBetween(s.object(), cmp.Or(s.CopiedTo, s.Until), failed, r.stored(s).Goal)
	if failed.IsZero() || r.run.earlier() { // the RPO is about the time before a failure
		l = policy.Loss{Object: l.Object, Since: l.Since, Goal: l.Goal}
	}
	switch latest := !r.run.earlier(); {
	case s.Database == "" && latest:
		l.Condition = policy.LossLastPoint
	case s.Database == "":
		l.Condition = policy.LossEarlierPoint
	case latest:
		l.Condition = policy.LossEndOfLog
	default:
		l.Condition = policy.LossEarlierTime
	}
	if r.run.earlier() { // a time of day can mean yesterday
		l.Hours = int(r.run.Started.Sub(l.Since).Round(time.Hour) / time.Hour)
	}
	l.OtherDay = l.Since.Format(time.DateOnly) != r.run.Started.UTC().Format(time.DateOnly)
	return l
}

// logDelay is the loss of a stored log that needs only a confirmation, also if the RPO is shorter.
const logDelay = time.Minute

// staleLog applies the rule data-loss to a restored database. It is broken if the log had stopped while
// the database still worked, or if the replaced replica has more.
func (r *restores) staleLog(s Restore) (o words.Obstacle, broken bool) {
	lossAccepted := r.run.DataLoss || r.run.earlier()
	if s.Database == "" || r.run.Planned() || lossAccepted {
		return o, false
	}
	for _, m := range findLag(r.cluster.Lag(), s.Database).Members {
		worked, limit := m.CompleteTo, max(r.stored(s).Goal, logDelay)
		switch {
		case m.Role == database.Replica && m.Site == string(r.run.To):
			limit = longestLoss
		case m.Role != database.Primary || m.Known() && m.ReadOnly:
		case m.Known():
			worked = r.run.Started
		default:
			worked = m.Since
		}
		if worked.After(r.run.Started) { // the state stays the same while the run waits for its confirmation
			worked = r.run.Started
		}
		if worked.Sub(s.Until) > limit {
			q := r.run.Request
			q.DataLoss = true
			return words.NewObstacle(fmt.Sprintf("data loss of %s: its stored log ends at %s UTC, but %s may have changes of another %s",
				s.Database, s.Until.UTC().Format(time.DateTime), m.Site, words.Exact(worked.Sub(s.Until).Round(time.Second))), "to accept this loss, run "+q.command()).VitalIf(true), true
		}
	}
	return o, false
}
