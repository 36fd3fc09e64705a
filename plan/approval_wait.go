package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// A run in the state Requested has no driver, and is not among records.runs. So it holds no lock, replaces no
// run and delays no automatic failover (ADR 51).

// reviewInterval is the time between two dry runs that renew the question of a requested run.
const reviewInterval = 15 * time.Second

// request stores a run that waits for its approvals. If the same run waits already, it returns that one: two
// operators with the same command must not wait for each other. It aborts other requests of the same
// author for the plan, because many of them would delay the review of all others.
func (r *Runner) request(ctx context.Context, cfg Config, plan Plan, run Run) (Run, error) {
	all, err := readRecords(ctx, r.cluster) // the check may have taken seconds
	if err != nil {
		return run, err
	}
	status, err := r.cluster.State(ctx)
	if err != nil {
		return run, err
	}
	for _, other := range all.requested {
		ungrouped := run.Group == nil && other.Group == nil
		switch {
		case all.isAborted(other):
		case run.invocation() == other.invocation() && run.DataLoss == other.DataLoss && ungrouped:
			return other, nil
		case run.Author == other.Author && run.sameObject(other.Request):
			if err := r.Command(ctx, Command{Run: other.ID, Action: "abort", Author: run.Author, Reason: "replaced by " + run.ID}); err != nil {
				return run, err
			}
		}
	}
	owner, _ := cfg.withSameFile(status).owner(status, run.To) // a node with another file may lack the plan
	run.State, run.LowTTL, run.Owner, run.Operators = Requested, false, cmp.Or(owner, cfg.Node), max(plan.Approvals, 1)
	if n := len(all.runs); n > 0 {
		run.LastStart = all.runs[n-1].Started
	}
	return run, r.storeRequested(ctx, run)
}

func (r *Runner) storeRequested(ctx context.Context, run Run) error {
	run.Version++
	return storeRecord(ctx, r.cluster, policy.KindRun, run.ID, run, run.rank(), run.Author, run.Reason, false)
}

// attendRequests reviews the requested runs after each signal, until ctx ends.
func (r *Runner) attendRequests(ctx context.Context, due <-chan struct{}) {
	reviewed := map[string]time.Time{} // by run
	for {
		select {
		case <-ctx.Done():
			return
		case <-due:
		}
		all, err := readRecords(ctx, r.cluster)
		if err != nil {
			continue
		}
		maps.DeleteFunc(reviewed, func(_ string, at time.Time) bool { return time.Since(at) >= reviewInterval })
		for rest := all.requested; len(rest) > 0; {
			// The runs of a group share nothing, so they are reviewed at the same time. Other runs may replace each other.
			together := func(o Run) bool { return o.ID == rest[0].ID || o.Group != nil && o.Group.ID == rest[0].groupID() }
			batch := slices.DeleteFunc(slices.Clone(rest), func(o Run) bool { return !together(o) })
			for i, attended := range supervise.Map(ctx, maxParallel, batch, func(run Run) bool { return r.attend(ctx, run, all, !reviewed[run.ID].IsZero()) }) {
				if attended {
					reviewed[batch[i].ID] = time.Now()
				}
			}
			rest = slices.DeleteFunc(slices.Clone(rest), together)
		}
	}
}

// attend ends or reviews a requested run, if that is due and the duty of this node. It reports whether it did.
func (r *Runner) attend(ctx context.Context, run Run, all records, recently bool) bool {
	cfg := r.config()
	r.mu.Lock()
	settling := run.Started.Before(r.awake) && time.Since(r.awake) < settleTime
	r.mu.Unlock()
	counted := run
	approvals := all.approvalsOf(&run, cfg, time.Now())
	approved := counted.accept(approvals)
	state, problem := all.endOfRequest(run, cfg, len(approvals) > 0)
	awaitsApprovals := !approved && state == Requested
	if settling || recently && awaitsApprovals {
		return false
	}
	status, err := r.cluster.State(ctx)
	if err != nil || cfg.attendant(status, run) != cfg.Node {
		return false
	}
	if state == Requested {
		err = r.review(ctx, cfg, status, run)
	} else {
		run.Command = all.commands[run.ID].stamp
		err = r.endRequest(ctx, run, state, problem)
	}
	if err != nil && ctx.Err() == nil {
		r.log.Error("can't review the requested run", "run", run.ID, "error", err)
	}
	return true
}

// attendant returns the node that reviews a requested run: its owner, else a node at its target, else any node.
func (c Config) attendant(status policy.Status, run Run) policy.NodeID {
	if run.Owner == c.Node || c.executes(run.Owner) && !unreachable(status, run.Owner) {
		return run.Owner
	}
	for _, n := range slices.Concat([]Node{{Site: run.To}}, c.Nodes) {
		if node, err := c.owner(status, n.Site); err == nil {
			return node
		}
	}
	return ""
}

// endOfRequest returns the final state of a requested run with its reason, or Requested if it still waits.
func (r records) endOfRequest(run Run, cfg Config, hasApprovals bool) (State, string) {
	plan := cfg.planOf(run.Request)
	later := slices.IndexFunc(r.runs, func(o Run) bool {
		began := len(o.Steps) > 0 && o.State != Rejected || !o.State.Final()
		laterPlanRun := began && o.Database == "" && o.Started.After(run.LastStart)
		return laterPlanRun && plan != nil && plan.shares(cfg.planOf(o.Request))
	})
	switch c, given := r.newCommand(run); {
	case given && c.Action == "abort":
		return RolledBack, "aborted by " + c.Author + words.Prefix(": ", c.Reason)
	case !run.groupIsReady(StepCheck, r.runs).Met:
		return Rejected, run.groupIsReady(StepCheck, r.runs).Text
	case later >= 0:
		return Rejected, fmt.Sprintf("%s has started meanwhile", r.runs[later].ID)
	case !hasApprovals && time.Since(run.Started) >= approvalLife:
		return Rejected, "it was not approved within " + words.Exact(approvalLife)
	}
	return Requested, ""
}

func (r *Runner) endRequest(ctx context.Context, run Run, state State, problem string) error {
	run.State, run.Question, run.Ended = state, nil, time.Now().UTC()
	run.setProblem(words.Plain(problem))
	return r.storeRequested(ctx, run)
}

// review makes a requested run anew, from the present plan and state. It starts that run if the approvals
// count for its question. Otherwise, it stores the question.
func (r *Runner) review(ctx context.Context, cfg Config, status policy.Status, requested Run) error {
	q := requested.Request
	q.Author = requested.Author
	plan, run, err := r.newRun(ctx, cfg, q)
	if err != nil {
		return r.rejectRequest(ctx, requested, err)
	}
	c := r.ready(ctx, *plan, run)
	run.ID, run.Owner, run.Term, run.Version = requested.ID, requested.Owner, requested.Term, requested.Version
	run.Operators, run.LastStart, run.Group = requested.Operators, requested.LastStart, requested.Group
	question := c.Question
	if question == nil && requested.Question != nil && !c.Met { // the check has ended before the question
		question = &Question{Losses: requested.Question.Losses, Lost: requested.Question.Lost, Statements: requested.Question.Statements}
	} else if question == nil {
		question = &Question{Warnings: c.Warnings, Method: run.Method()}
	}
	failed, _ := failedSince(status, plan.Services, run.From)
	run.Question = run.withTerms(question, *plan, !run.Planned() && failed.IsZero())

	all, err := readRecords(ctx, r.cluster) // the check may have taken seconds
	if err != nil {
		return err
	}
	approvals := all.approvalsOf(&run, cfg, time.Now())
	now, _ := all.findAny(run.ID)
	if state, _ := all.endOfRequest(requested, cfg, len(approvals) > 0); state != Requested || now.rank() != requested.rank() {
		return nil
	}
	if run.accept(approvals) {
		return r.startApproved(ctx, cfg, *plan, run, c, all, requested)
	}
	run.State, run.LowTTL, run.Started = Requested, false, requested.Started
	if len(c.Obstacles) > 0 {
		run.setProblem(c.messages()...)
	}
	if reflect.DeepEqual(run.Question, requested.Question) && run.Problem == requested.Problem {
		return nil
	}
	return r.storeRequested(ctx, run)
}

// startApproved starts a run that has its approvals. An obstacle ends it: nobody would expect it to start later.
func (r *Runner) startApproved(ctx context.Context, cfg Config, plan Plan, run Run, c Condition, all records, requested Run) error {
	requested.Confirmed = run.Confirmed
	if len(c.Obstacles) > 0 {
		return r.rejectRequest(ctx, requested, refuse(ErrConflict, "%s", c.Text))
	}
	if err := r.assign(ctx, cfg, &run, all); err != nil {
		return r.rejectRequest(ctx, requested, err)
	}
	if c.restores != nil { // the state that the question names
		run.Restores = c.restores
	}
	run.Version++
	if requested.Owner != cfg.Node { // that owner may have started the run too, behind a partition
		run.Term++
	}
	_, err := r.begin(ctx, cfg, plan, run, all)
	return err
}

// rejectRequest ends a requested run if cause is a refusal. It returns other errors, after which the run still waits.
func (r *Runner) rejectRequest(ctx context.Context, run Run, cause error) error {
	if _, refused := errors.AsType[refusal](cause); !refused || ctx.Err() != nil {
		return cause
	}
	return r.endRequest(ctx, run, Rejected, cause.Error())
}

// findAny is find, also for requested runs.
func (r records) findAny(id string) (Run, error) {
	return records{runs: slices.Concat(r.runs, r.requested)}.find(id)
}

// RunsAndRequests returns all runs, also those that are only requested, with their approvals. The oldest is first.
func (r *Runner) RunsAndRequests(ctx context.Context) ([]Run, error) {
	all, err := readRecords(ctx, r.cluster)
	runs := all.withApprovals(slices.Concat(all.withRealLosses(), all.requested), r.config())
	slices.SortStableFunc(runs, func(a, b Run) int { return a.Started.Compare(b.Started) })
	return runs, err
}

// withApprovals returns the runs with their Approvals.
func (r records) withApprovals(runs []Run, cfg Config) []Run {
	runs = slices.Clone(runs)
	for i := range runs {
		runs[i].Approvals = r.approvalsOf(&runs[i], cfg, time.Now())
	}
	return runs
}
