package plan

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// rollbackAlarmDelay is the time after which a rollback that has not ended raises an alarm.
const rollbackAlarmDelay = 10 * time.Second

// blockedAlarmDelay is the time after which a planned run that blocks writes raises a critical alarm.
const blockedAlarmDelay = 10 * time.Second

// Alarms returns paused runs, questions to operators, and the obstacles of plans.
func (r *Runner) Alarms(ctx context.Context) []policy.AlarmStatus {
	all, err := readRecords(ctx, r.cluster)
	var status policy.Status
	if err == nil && len(all.open()) > 0 { // it is costly with many services
		status, err = r.cluster.State(ctx)
	}
	if err != nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Concat(alarms(r.cfg, all, status, r.checks), all.unprotected(r.cfg, r.cluster.Fenced), all.errantAlarms(), all.bypassAlarms(time.Now()))
}

// alarms returns the alarms about the runs that have not ended, and about the regular dry runs.
func alarms(cfg Config, all records, status policy.Status, checks map[string]Forecast) []policy.AlarmStatus {
	open := all.withApprovals(all.open(), cfg)
	var list []policy.AlarmStatus
	requested := all.withApprovals(all.requested, cfg)
	for _, g := range GroupRuns(slices.Concat(open, requested)) {
		if a, waits := g.alarm(); waits {
			list = append(list, a)
		}
	}
	for _, run := range requested {
		if run.Question != nil && run.Group == nil {
			list = append(list, run.alarm(cfg, status, all))
		}
	}
	for _, run := range open {
		if a := run.alarm(cfg, status, all); a.Code != "" {
			list = append(list, a)
		}
		list = append(list, run.fenceAlarms(cfg, status.Now)...)
	}
	for _, p := range cfg.Plans {
		f := checks[p.Name]
		faulty := len(f.Obstacles) > 0 || f.stranded != ""
		if faulty && !all.ranSince(cfg, p, f.At) {
			list = append(list, f.alarm(p))
		}
	}
	return list
}

// alarm returns the alarm about a regular dry run that has found obstacles or stranded files.
func (f Forecast) alarm(p Plan) policy.AlarmStatus {
	a := policy.AlarmStatus{
		Code: policy.AlarmPlanWouldFail, Severity: policy.Warning, Cause: "plan/" + p.Name, Shared: true, Since: f.failing, DependsOn: append(slices.Clone(p.From), p.To),
		Title:   fmt.Sprintf("files of plan %s are copied from a metro that does not serve", p.Name),
		Command: Request{Kind: f.Kind, Plan: p.Name}.dryRun(),
	}
	if len(f.Obstacles) > 0 {
		first := f.Obstacles[0]
		a.Fault = policy.Fault{Title: fmt.Sprintf("a %s of plan %s would fail", f.Verb(), p.Name), Reason: first.Text, Error: first.Error, Detail: first.Remedy}
	}
	switch {
	case f.repair != nil:
		a.Remedy = fmt.Sprintf("new files of %s are not copied. Move the data to the site that serves", words.And(p.Services))
		a.Detail, a.Command = "", f.repair.command()
	case f.stranded != "":
		a.Remedy = fmt.Sprintf("new files of %s are not copied: a dataset has its source in another metro. Compare the sources with the answers", words.And(p.Services))
		a.Detail, a.Command = "", "pharos replication status"
	}
	return a
}

// abandoned reports whether the owner of a run is unreachable, and no other node continues the run.
func abandoned(cfg Config, status policy.Status, run Run) bool {
	if run.Owner == cfg.Node || !unreachable(status, run.Owner) {
		return false
	}
	_, err := cfg.owner(status, run.To)
	return err != nil
}

// stuck reports whether a rollback has not ended in the time in which it usually does.
func (r *Run) stuck(now time.Time) bool {
	last := r.record(r.Step)
	delay := rollbackAlarmDelay
	if len(r.RestoredMachines()) > 0 {
		delay += bootTimeout / 2
	}
	return r.State == RollingBack && last != nil && now.Sub(last.Ended) > delay
}

// fenced reports whether the run has begun its fence, and has neither lifted it nor completed the promotion.
func (r *Run) fenced() bool {
	return !r.Blocked.IsZero() && !r.Reopened && r.position(r.Step) <= r.position(StepPromote)
}

// blocksWrites reports whether no database has accepted writes for too long. An unplanned run has not caused
// the outage, and may have to wait for the sessions of an earlier owner.
func (r *Run) blocksWrites(now time.Time) bool {
	if !r.fenced() || len(r.Unfenced) > 0 {
		return false
	}
	if r.Planned() {
		return now.Sub(r.Blocked) >= blockedAlarmDelay
	}
	s := r.Waiting(now)
	restoring := len(r.Restores) > 0 && r.State == Running && r.Step == StepSync // without progress, it pauses
	return s != nil && !restoring && min(now.Sub(s.Started), now.Sub(r.Blocked)) > lockExpiry
}

// strandsTooLong reports whether clients have stayed at the source for too long after the promotion.
func (r *Run) strandsTooLong(status policy.Status) bool {
	if !status.HasQuorum || !slices.ContainsFunc(status.Services, r.strands) { // without quorum, the health of the source is unknown
		return false
	}
	raisedBefore := r.Planned() && r.BlockedFor() >= blockedAlarmDelay
	return raisedBefore || status.Now.Sub(r.record(StepPromote).Ended) >= blockedAlarmDelay
}

// alarm returns the alarm about a run that has not ended. Its code is empty if there is none.
func (r *Run) alarm(cfg Config, status policy.Status, all records) policy.AlarmStatus {
	a := policy.AlarmStatus{Severity: policy.Warning, Cause: "plan/run/" + r.ID, Shared: true, Since: r.Started, Command: "pharos plan status " + r.ID}
	name := fmt.Sprintf("%s %s", r.Verb(), r.ID)
	if r.Planned() && r.blocksWrites(status.Now) || r.strandsTooLong(status) { // also for the alarms that name a cause
		a.Severity = policy.Critical
	}
	switch {
	case r.Question != nil && r.unconfirmed(): // its group has the alarm
	case r.Question != nil && r.Question.Terms != nil:
		return r.approvalAlarm(a)
	case r.Question != nil:
		a.Code, a.Title = policy.AlarmRunWaiting, name+" waits for a confirmation"
	case r.State == Paused:
		a.Code, a.Fault = policy.AlarmRunPaused, r.fault(fmt.Sprintf("%s is paused in step %s", name, r.Step))
		a.Detail = r.optionsText()
	case abandoned(cfg, status, *r):
		a.Code, a.Title = policy.AlarmRunAbandoned, fmt.Sprintf("%s stopped in step %s", name, r.Step)
		a.Peer, a.Reason = r.Owner, fmt.Sprintf("no node at %s can continue it", r.To)
		a.Remedy, a.Command = "continue it on this node", "pharos plan resume "+r.ID
		if r.Permits(Command{Action: "abort"}) == nil {
			a.Detail = "to undo it: pharos plan abort " + r.ID
		}
		if at := cfg.sourceRollbackAt(*r, status, all); at.After(status.Now) && status.HasQuorum && cfg.standIn(status, r) != "" {
			a.Remedy += fmt.Sprintf(". Otherwise, a node at %s rolls it back at %s", words.Join(r.From, ", "), timeOfDay(at))
		}
	case r.stuck(status.Now):
		a.Code, a.Title = policy.AlarmRunStuck, name+" can't be rolled back"
		a.Reason, a.Error = "a step can't be undone", r.record(r.Step).Evidence
		a.Remedy = "repair the cause, or complete the move: " + r.withoutSource()
	case r.blocksWrites(status.Now), r.strandsTooLong(status):
		a.Code, a.Fault = policy.AlarmRunBlocksWrites, r.fault(fmt.Sprintf("%s blocks writes since %s, and is in step %s", name, timeOfDay(r.BlockedSince()), r.Step))
		a.Detail = r.optionsText()
	}
	return a
}

// fault returns the problem of the run below a title.
func (r *Run) fault(title string) policy.Fault {
	return policy.Fault{Title: title, Reason: words.Briefs(r.Messages()), Error: words.Errors(r.Messages())}
}
