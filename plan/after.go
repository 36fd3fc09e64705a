package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// A run waits for the runs of other plans by reading their records, so no node coordinates a group (ADR 57).

// awaitPause is the time between two checks of a run that waits for other runs.
const awaitPause = 100 * time.Millisecond

// checkInTurn checks the condition of a step, unless the run must wait for other runs before that step.
func (x *execution) checkInTurn(ctx context.Context, s Step) Condition {
	if x.waitsBefore(s) {
		all, err := readRecords(ctx, x.cluster)
		if err != nil {
			return unchecked(err)
		}
		if c := x.turn(s, slices.Concat(all.runs, all.requested)); !c.Met {
			return c
		}
	}
	if len(x.run.Awaits) > 0 { // the time of the step begins now
		return Condition{Text: "the wait for " + NamePlans(x.run.Awaits) + " has ended"}
	}
	c := x.step(s).check(ctx)
	if c.Met && s == StepStart && len(x.run.NotAwaited) > 0 {
		c.Text += ". Warning: an operator has ended the wait for " + NamePlans(x.run.NotAwaited)
	}
	return c
}

// waitsBefore reports whether other runs can delay a step. After a takeover, they delay no step that has had an effect.
func (x *execution) waitsBefore(s Step) bool {
	r := x.run
	if r.Group == nil && len(x.plan.After) == 0 || len(r.NotAwaited) > 0 || s != StepStart && r.position(s) > 1 {
		return false
	}
	return !slices.ContainsFunc(r.Steps, func(begun StepRecord) bool {
		return r.position(begun.Step) > r.position(s) || begun.Step == s && begun.Changed
	})
}

// turn is met if no other run delays a step.
func (x *execution) turn(s Step, runs []Run) Condition {
	if c := x.run.groupIsReady(s, runs); !c.Met {
		return c
	}
	switch s {
	case StepStart:
		return x.run.awaitPlans(x.plan.After, runs, "passed verify", (*Run).verified)
	case StepPrepare: // the step start follows the promotion, which must not leave the services waiting for a run that is rolled back
		return x.run.awaitPlans(x.plan.After, runs, "begun promote", func(o *Run) bool { return !o.Promoting.IsZero() || o.promoted() })
	}
	return Condition{Met: true}
}

// groupIsReady lets a planned run leave its first step only if all runs of its group have passed theirs.
func (r *Run) groupIsReady(s Step, runs []Run) Condition {
	if r.Group == nil || !r.Planned() || r.position(s) > 1 || !r.Blocked.IsZero() {
		return Condition{Met: true}
	}
	checking := slices.Clone(r.Group.Plans)
	for i := range runs {
		switch o := &runs[i]; {
		case o.groupID() != r.Group.ID:
		case o.State == Rejected:
			text := "another plan of the group is rejected: see pharos plan status " + r.Group.ID
			return Condition{Text: text, Obstacles: []string{text}, futile: s != StepCheck}
		case o.State.Final(), o.passed(StepCheck):
			checking = slices.DeleteFunc(checking, func(name string) bool { return name == o.Plan })
		}
	}
	if s == StepCheck || len(checking) == 0 {
		return Condition{Met: true}
	}
	return Condition{Text: "waiting for the step check of " + NamePlans(checking), awaits: checking, progressed: true}
}

// awaitPlans is met if the runs of plans have reached a state. A paused run is no reason to pause r too: r continues
// when that run does.
func (r *Run) awaitPlans(plans []string, runs []Run, state string, reached func(*Run) bool) Condition {
	var c Condition
	var moving, ended []string
	for _, name := range plans {
		switch o, needed := r.predecessor(name, runs); {
		case !needed, o != nil && r.sameDirection(o) && reached(o):
			continue
		case o == nil:
			ended = append(ended, fmt.Sprintf("%s must have %s, but its run in %s is not stored", name, state, r.Group.ID))
		case o.State.Final() || !r.sameDirection(o):
			ended = append(ended, fmt.Sprintf("%s must have %s, but its %s %s is %s", name, state, o.Kind, o.ID, o.State))
			c.futile = r.Planned() && r.Promoting.IsZero()
		default:
			moving = append(moving, name)
		}
		c.awaits = append(c.awaits, name)
	}
	c.Met, c.progressed, c.Text = len(c.awaits) == 0, len(ended) == 0, strings.Join(ended[:min(len(ended), maxNamed)], "; ")
	if len(ended) == 0 && !c.Met {
		c.Text = fmt.Sprintf("waiting until %s %s %s", NamePlans(moving), words.Plural(len(moving), "has", "have"), state)
	}
	return c
}

// predecessor returns the newest run of another plan, and whether r depends on it. It does if both are in the same run of
// a group, or if that plan is on its way in the same direction. The run is nil while its record is missing.
func (r *Run) predecessor(plan string, runs []Run) (newest *Run, needed bool) {
	together := r.Group != nil && slices.Contains(r.Group.Plans, plan)
	var sibling *Run
	for i := range runs {
		o := &runs[i]
		if o.Plan != plan {
			continue
		}
		if together && o.groupID() == r.Group.ID {
			sibling = o
		} else if o.State != Requested && o.State != Rejected && (newest == nil || !o.Started.Before(newest.Started)) {
			newest = o
		}
	}
	if !together {
		return newest, newest != nil && (slices.Contains(r.Awaits, plan) || !newest.State.Final() && r.sameDirection(newest))
	}
	// The sibling may be rejected because an earlier run of its plan has not ended.
	if sibling != nil && newest != nil && sibling.State.Final() && !sibling.verified() && (newest.Started.After(sibling.Started) || !newest.State.Final()) {
		return newest, true
	}
	return sibling, true
}

func (r *Run) sameDirection(o *Run) bool { return (r.Kind == Failback) == (o.Kind == Failback) }

// passed reports whether a step has ended, and the run has continued after it.
func (r *Run) passed(s Step) bool {
	step := r.record(s)
	return step != nil && step.Result != "" && step.Result != "failed"
}

func (r *Run) verified() bool { return r.passed(StepVerify) }

// NamePlans returns the names of a few plans, or the number of many.
func NamePlans(names []string) string {
	if len(names) > maxNamed {
		return words.Count(len(names), "plan")
	}
	return words.Join(names, ", ")
}
