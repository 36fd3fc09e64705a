package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// Replicator changes the copies of datasets. replication.Replicator documents the methods.
type Replicator interface {
	Direction(ctx context.Context, dataset string) (replication.Direction, error)
	SetSource(ctx context.Context, dataset, store string) (replication.Direction, error)
	RunNow(ctx context.Context, dataset, target string) (uint64, error)
	RunResult(ctx context.Context, dataset, target string, order uint64) (replication.RunResult, error)
	Restored(ctx context.Context, c replication.Choice, site string, since time.Time) (uint64, error)
	AcceptRestored(ctx context.Context, dataset, target string) (uint64, error)
	Choose(ctx context.Context, datasets []string, site string, at, asOf time.Time, damaged ...replication.Choice) ([]replication.Choice, error)
}

// datasets is the resource of all copies of objects and files. Their direction follows the services.
type datasets struct {
	*execution
	prepared map[string]uint64 // by dataset: the number of the last copy before the fence
	ordered  map[string]uint64 // the same since the fence
	rounds   map[string]int    // the number of those
	// unreversed is the error with which an unplanned run has left datasets to later steps; nil if it has not.
	unreversed error
}

func newDatasets(x *execution) resource {
	if len(x.plan.Datasets) == 0 {
		return nil
	}
	return &datasets{execution: x, prepared: map[string]uint64{}, ordered: map[string]uint64{}, rounds: map[string]int{}}
}

func (p *Plan) datasetNames() []string {
	return words.Each(p.Datasets, func(d replication.Dataset) string { return d.Name })
}

func (r *datasets) action(s Step) *action {
	switch {
	case s == StepPrepare:
		return &action{check: r.checkPrepared, apply: r.prepare}
	case s == StepSync && r.run.Planned():
		return &action{check: r.checkSynced, apply: r.sync}
	case s == StepSync && len(r.plan.Databases) > 0:
		return &action{check: r.noteMissingFiles}
	case s == StepPromote:
		return &action{check: r.checkPromoted, apply: r.reverse}
	case s == StepVerify, s == StepRedirect:
		return &action{check: r.offerReversal, apply: r.reverseMeanwhile}
	case s == StepProtect:
		return &action{objects: r.plan.datasetNames(), check: r.checkCopiedBack, apply: r.reverseLate}
	}
	return nil
}

func (r *datasets) assess(ctx context.Context, status policy.Status) (assessment, error) {
	var a assessment
	failed, _ := failedSince(status, r.plan.Services, r.run.From)
	for _, d := range r.plan.Datasets {
		source, err := r.source(ctx, d)
		a.elsewhere = a.elsewhere || source != r.run.To
		if source == r.run.To && r.run.inPlace() {
			continue // it stays as it is
		}
		at := r.copyAt(d, r.run.To)
		a.warnings = slices.Concat(a.warnings, at.AwaitedFiles(timeOfDay), at.Doubts())
		a.obstacles = append(a.obstacles, r.cluster.Folders().Obstacles(d.Name, string(source), string(r.run.To))...)
		a.question.Losses = append(a.question.Losses, at.Loss(failed, time.Now()))
		switch state, inSync := copyState(at, time.Now()); {
		case !r.run.Planned() && err == nil: // the question states the loss
		case err != nil:
			a.obstacles = append(a.obstacles, words.Failure("the source of "+d.Name+" is unknown", err).Until("see pharos replication status "+d.Name))
		case source == r.run.To:
			a.obstacles = append(a.obstacles, words.NewObstacle(fmt.Sprintf("%s is already copied from %s", d.Name, r.run.To), r.remedyForReversed(status, d)))
		case !inSync && !catchesUp(at):
			a.obstacles = append(a.obstacles, state.Of(fmt.Sprintf("%s at %s", d.Name, r.run.To)).Until("see pharos replication status "+d.Name))
		case at.Copied == 0 && r.plan.RollbackAfter > 0 && at.Took >= r.plan.RollbackAfter:
			cause := fmt.Sprintf("a copy of %s without changes takes %s, so the run would be rolled back", d.Name, words.Exact(at.Took))
			a.obstacles = append(a.obstacles, words.NewObstacle(cause, fmt.Sprintf("set plans.%s.rollback_after to more than twice that time", r.plan.Name)))
		case at.Condition == replication.Paused:
			a.obstacles = append(a.obstacles, words.NewObstacle(d.Name+" is paused, so it would not be copied back", "run pharos replication resume "+d.Name))
		case !inSync:
			a.warnings = append(a.warnings, fmt.Sprintf("%s at %s lacks the %s: the run copies them before it blocks writes", d.Name, r.run.To, state.Text))
		}
	}
	return a, nil
}

// remedyForReversed returns the next step for a dataset that is already copied from the target of a
// planned run.
func (r *datasets) remedyForReversed(status policy.Status, d replication.Dataset) string {
	overridden := func(n policy.NameStatus) bool { return n.Override != "" }
	// An unplanned run could lose the data that is still intact at the source.
	if d.Service != "" && slices.ContainsFunc(service(status, policy.ServiceID(d.Service)).Names, overridden) {
		return fmt.Sprintf("it follows the override of %s, so clear that first: see pharos override list", d.Service)
	}
	return "to complete the move, see " + r.run.costWithoutSource()
}

// catchesUp reports whether a copy that is behind only needs time.
func catchesUp(s replication.Status) bool {
	return !s.LastComplete().IsZero() && s.Condition != replication.Blocked && s.Condition != replication.Failing
}

// prefer returns the sites at which all datasets have a store.
func (r *datasets) prefer(_ context.Context, sites []policy.SiteID) []policy.SiteID {
	return slices.DeleteFunc(sites, func(site policy.SiteID) bool {
		return slices.ContainsFunc(r.plan.Datasets, func(d replication.Dataset) bool { return d.StoreAt(string(site)) == "" })
	})
}

func (r *datasets) close() {}

// source returns the site of the store that is copied to the others, or "" and an error.
func (r *datasets) source(ctx context.Context, d replication.Dataset) (policy.SiteID, error) {
	now, err := r.cluster.Replicator.Direction(ctx, d.Name)
	if err == nil {
		var current replication.Dataset
		if current, err = d.From(now.Source); err == nil {
			return policy.SiteID(current.Source.Site), nil
		}
	}
	return "", fmt.Errorf("%s: %w", d.Name, err)
}

// copyAt returns the state of the copy at a site. It has no target if nothing is copied there.
func (r *datasets) copyAt(d replication.Dataset, site policy.SiteID) replication.Status {
	for _, s := range r.cluster.Copies() {
		if s.Dataset == d.Name && s.Target == d.StoreAt(string(site)) {
			return s
		}
	}
	return replication.Status{Dataset: d.Name}
}

// copyState describes a copy, and reports whether it is complete and meets its RPO goal.
func copyState(s replication.Status, now time.Time) (_ words.Message, inSync bool) {
	if s.Target == "" {
		return words.Plain("not copied there"), false
	}
	text := "never copied completely"
	if last := s.LastComplete(); !last.IsZero() {
		text, inSync = "changes since "+timeOfDay(last), !s.CompleteTo.IsZero() && !s.Missed(now)
		if s.Goal > 0 {
			text += fmt.Sprintf(" (RPO goal %s)", words.Exact(s.Goal))
		}
	}
	switch s.Condition {
	case replication.Blocked:
		return words.Message{Text: text + ": blocked: " + s.Reason, Remedy: "see '" + s.BlockedCommand() + "'"}, false
	case replication.Failing:
		return s.Cause().Of(text), false
	}
	return words.Plain(text), inSync
}

// prepare begins a round of the step prepare.
func (r *datasets) prepare(ctx context.Context) (err error) {
	for _, d := range r.plan.Datasets {
		r.prepared[d.Name], err = r.order(ctx, d)
		if err != nil {
			return err
		}
	}
	return nil
}

// checkPrepared is met if the copies of the round are complete.
func (r *datasets) checkPrepared(ctx context.Context) Condition {
	var list []Condition
	for _, d := range r.plan.Datasets {
		c, _ := r.completed(ctx, d, r.prepared[d.Name])
		list = append(list, c)
	}
	return join("", "", list)
}

// order orders a copy to the target, and returns its number.
func (r *datasets) order(ctx context.Context, d replication.Dataset) (number uint64, err error) {
	store, err := r.targetStore(d)
	if err == nil {
		number, err = r.cluster.Replicator.RunNow(ctx, d.Name, store)
	}
	if err != nil {
		return 0, fmt.Errorf("%s: %w", d.Name, err)
	}
	return number, nil
}

// completed is met if an ordered copy is complete. It also returns the number of changed objects.
func (r *datasets) completed(ctx context.Context, d replication.Dataset, number uint64) (Condition, int64) {
	result, err := r.cluster.Replicator.RunResult(ctx, d.Name, d.StoreAt(string(r.run.To)), number)
	switch {
	case err != nil:
		return failing(words.Failure("the copy of "+d.Name+" can't be checked", err), ""), 0
	case !result.Complete:
		reason := result.Reason.Of(d.Name)
		if reason == words.Plain(d.Name) {
			reason.Text += " is being copied"
		}
		return r.progress.ofCopy(failing(reason, ""), r.copyAt(d, r.run.To), number), 0
	}
	return Condition{Met: true, Text: d.Name}, result.Copied
}

// noteMissingFiles is always met. Files are copied later than rows, so it states which of them a failover leaves behind.
func (r *datasets) noteMissingFiles(context.Context) Condition {
	c := Condition{Met: true}
	for _, d := range r.plan.Datasets {
		if at := r.copyAt(d, r.run.To); at.Service != "" {
			c.remarks = append(c.remarks, at.FilesBehindRows(timeOfDay))
			c.remarks = append(c.remarks, at.AwaitedFiles(timeOfDay)...)
		}
	}
	return c
}

func (r *datasets) checkSynced(ctx context.Context) Condition {
	var list []Condition
	for _, d := range r.plan.Datasets {
		list = append(list, r.synced(ctx, d))
	}
	return join("", "", list)
}

// synced is met if a copy that started after the fence found no changes. Many applications store a file even if its row is
// rejected, and without a database nothing may stop them. So two copies are enough if later files follow the service.
func (r *datasets) synced(ctx context.Context, d replication.Dataset) Condition {
	const change = "copy the changes"
	number, ordered := r.ordered[d.Name]
	if !ordered {
		state, _ := copyState(r.copyAt(d, r.run.To), time.Now())
		return failing(state.Of(d.Name), change)
	}
	c, changed := r.completed(ctx, d, number)
	if changed > 0 && (r.rounds[d.Name] < 2 || d.Service == "") {
		return Condition{Text: fmt.Sprintf("%s had %s", d.Name, words.Count(int(changed), "changed object")), Change: change}
	}
	at := r.copyAt(d, r.run.To)
	c.remarks = append(at.AwaitedFiles(timeOfDay), at.LateFiles()...)
	if changed > 0 {
		c.remarks = append(c.remarks, d.Name+" still gets files in spite of the fence: the last ones follow after the move, unless they become conflicts")
	}
	return c
}

func (r *datasets) sync(ctx context.Context) error {
	for _, d := range r.plan.Datasets {
		if r.synced(ctx, d).Change == "" {
			continue
		}
		number, err := r.order(ctx, d)
		if err != nil {
			return err
		}
		r.ordered[d.Name], r.rounds[d.Name] = number, r.rounds[d.Name]+1
	}
	return nil
}

// targetStore returns the name of the store at the target. A failback may lead to a site without
// a store. The empty name must not reach the replicator, where it means all stores.
func (r *datasets) targetStore(d replication.Dataset) (string, error) {
	if store := d.StoreAt(string(r.run.To)); store != "" {
		return store, nil
	}
	return "", fmt.Errorf("dataset %s has no store at %s", d.Name, r.run.To)
}

// checkReversed is met if all datasets are copied from the target. In the step protect, they may have followed their services.
func (r *datasets) checkReversed(ctx context.Context) Condition {
	var reasons []words.Message
	for _, d := range r.plan.Datasets {
		if source, err := r.source(ctx, d); err != nil {
			reasons = append(reasons, words.Failure("the source of "+d.Name+" is unknown", err))
		} else if source != r.copiedFrom(ctx, d) {
			reasons = append(reasons, words.Plainf("%s is copied from %s", d.Name, source))
		}
	}
	return unmet(reasons, "", promoteChange)
}

// copiedFrom returns the site that must be the source of a dataset now.
func (r *datasets) copiedFrom(ctx context.Context, d replication.Dataset) policy.SiteID {
	if r.run.Step != StepProtect || r.unreversed != nil {
		return r.run.To
	}
	return cmp.Or(r.followedTo(ctx, &d), r.run.To)
}

// checkPromoted lets a rescue continue without a store that fails.
func (r *datasets) checkPromoted(ctx context.Context) Condition {
	c := r.checkReversed(ctx)
	if c.Met || r.unreversed == nil {
		return c
	}
	return unchecked(fmt.Errorf("%w. The next steps try again. Until then, a copy from the former source can overwrite new files: keep that site off", r.unreversed)).tolerated()
}

// offerReversal never holds up a step: the reversal is repeated while the step waits for something else.
func (r *datasets) offerReversal(context.Context) Condition {
	if r.unreversed == nil {
		return Condition{Met: true}
	}
	return Condition{Met: true, Change: "copy from " + string(r.run.To)}
}

// reversalTimeout limits an attempt for which clients wait.
const reversalTimeout = 5 * time.Second

func (r *datasets) reverseMeanwhile(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, reversalTimeout)
	defer cancel()
	_ = r.reverseLate(ctx) // the step protect reports it
	return nil
}

func (r *datasets) reverseLate(ctx context.Context) error {
	if r.unreversed == nil {
		return nil
	}
	return r.reverse(ctx)
}

func (r *datasets) reverse(ctx context.Context) error {
	var failed error
	for _, d := range r.plan.Datasets {
		store, err := r.targetStore(d)
		if err == nil {
			_, err = r.cluster.Replicator.SetSource(ctx, d.Name, store)
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", d.Name, err))
		}
	}
	if !r.run.Planned() && ctx.Err() == nil {
		r.unreversed = failed
	}
	return failed
}

// checkCopiedBack is met if the other sites have complete copies from the target. It remarks on
// the objects that were written at the former source after the last copy.
func (r *datasets) checkCopiedBack(ctx context.Context) Condition {
	if c := r.checkReversed(ctx); !c.Met {
		if r.unreversed != nil {
			return unmet(c.messages(), "", "copy from "+string(r.run.To))
		}
		return unmet(c.messages(), "", "")
	}
	var behind []words.Message
	var late []string
	for _, d := range r.plan.Datasets {
		source := r.copiedFrom(ctx, d)
		if source != r.run.To {
			late = append(late, fmt.Sprintf("%s is copied from %s, which serves %s", d.Name, source, d.Service))
		}
		for _, site := range r.plan.sites() {
			if site == source {
				continue
			}
			at := r.copyAt(d, site)
			if state, inSync := copyState(at, time.Now()); !inSync && d.StoreAt(string(site)) != "" {
				behind = append(behind, state.Of(fmt.Sprintf("%s at %s", d.Name, site)))
			}
			late = slices.Concat(late, at.LateFiles(), at.LostChanges())
			if at.Kept != nil && at.Kept.Count > 0 {
				n := at.Kept.Count
				late = append(late, fmt.Sprintf("%s of %s at %s %s written after the last copy, so %s lacks %s: see pharos replication status %s",
					words.Count(n, "object"), d.Name, site, words.Plural(n, "was", "were"), source, words.Plural(n, "it", "them"), d.Name))
			}
		}
	}
	c := unmet(behind, "", "")
	c.remarks = late
	return c
}
