package plan

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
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
		if c := x.turn(s, all.runs); !c.Met {
			c.deferred = true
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
	if r.Group == nil && len(x.plan.After) == 0 || !slices.Contains([]Step{StepCheck, StepStart, StepPrepare, StepFence}, s) {
		return false
	}
	return !slices.ContainsFunc(r.Steps, func(begun StepRecord) bool {
		return r.position(begun.Step) > r.position(s) || begun.Step == s && begun.Changed
	})
}

// turn is met if no other run delays a step.
func (x *execution) turn(s Step, runs []Run) Condition {
	r := x.run
	switch c := r.groupIsReady(s, runs); {
	case !c.Met:
		return c
	case s == StepStart:
		return r.awaitPlans(x.plan.After, runs, "passed verify", (*Run).verified)
	case s != StepPrepare || len(r.Restores) == 0:
		return c
	}
	// The step start follows the promotion, which must not leave the services waiting for a run that is rolled back.
	if c := r.awaitPlans(x.plan.After, runs, "begun promote", func(o *Run) bool { return !o.Promoting.IsZero() || !o.Moved.IsZero() }); !c.Met {
		return c
	}
	return x.nodesAreFree(runs)
}

// groupIsReady lets a planned run change nothing until all runs of its group have passed their step check.
func (r *Run) groupIsReady(s Step, runs []Run) Condition {
	changesBegun := !r.Blocked.IsZero() || !r.Promoting.IsZero()
	if r.Group == nil || !r.Planned() || changesBegun {
		return Condition{Met: true}
	}
	checking := slices.Clone(r.Group.Plans)
	stored := 0
	for i := range runs {
		o := &runs[i]
		if o.groupID() != r.Group.ID {
			continue
		}
		if stored++; o.passed(StepCheck) {
			checking = slices.DeleteFunc(checking, func(name string) bool { return name == o.Plan })
		} else if o.State.Final() {
			c := failing(words.Message{Text: "another run of the group has ended in its step check", Remedy: "see pharos plan status " + r.Group.ID}, "")
			c.Obstacles, c.futile = c.reasons, s != StepCheck
			return c
		}
	}
	switch {
	case s == StepCheck || len(checking) == 0:
		return Condition{Met: true}
	case stored < len(r.Group.Plans):
		return failing(words.Message{Text: "not all runs of the group have started", Remedy: "see pharos plan status " + r.Group.ID}, "")
	}
	return Condition{Text: "waiting for the step check of " + NamePlans(checking), progressed: true}
}

// nodesAreFree is met if the restores of a planned run would not queue behind those of earlier plans of its group.
// Its writes would be blocked meanwhile.
func (x *execution) nodesAreFree(runs []Run) Condition {
	r := x.run
	if r.Group == nil {
		return Condition{Met: true}
	}
	places := x.cluster.Places()
	nodesOf := func(o *Run) (nodes []string) { // one for each restore
		for _, s := range places {
			if s.Machine == "" && s.Site == string(o.To) && slices.Contains(o.restoredNames(), s.Dataset) {
				nodes = append(nodes, s.Node)
			}
		}
		return nodes
	}
	taken := map[string]int{}
	for i := range runs {
		o := &runs[i]
		ahead := !o.Blocked.IsZero() || slices.Index(r.Group.Plans, o.Plan) < slices.Index(r.Group.Plans, r.Plan)
		sibling := o.groupID() == r.Group.ID && o.ID != r.ID
		needsNodes := o.State == Running && len(o.Awaits) == 0 && !o.passed(StepSync)
		if sibling && ahead && needsNodes {
			for _, node := range nodesOf(o) {
				taken[node]++
			}
		}
	}
	before := maps.Clone(taken)
	for _, node := range nodesOf(r) {
		taken[node]++
		if before[node] > 0 && taken[node] > replication.MaxRestores {
			return Condition{Text: fmt.Sprintf("waiting until %s has restored the data of other plans", node), progressed: true}
		}
	}
	return Condition{Met: true}
}

// laterWaits returns a warning for each run outside of its group for which the step start would wait.
func (x *execution) laterWaits(ctx context.Context) (list []string) {
	if len(x.plan.After) == 0 {
		return nil
	}
	all, _ := readRecords(ctx, x.cluster) // fails only while the node stops
	for _, name := range x.plan.After {
		o, needed := x.run.predecessor(name, all.runs)
		if !needed || o == nil {
			continue
		}
		sameGroup := o.Group != nil && o.Group.ID == x.run.groupID()
		if !o.verified() && !sameGroup {
			list = append(list, fmt.Sprintf("the step start waits until %s has passed verify, which is %s", o.ID, o.State))
		}
	}
	return list
}

// awaitPlans is met if the runs of plans have reached a state. A paused run is no reason to pause r too: r continues
// when that run does.
func (r *Run) awaitPlans(plans []string, runs []Run, state string, reached func(*Run) bool) Condition {
	var c Condition
	var moving, ended []string
	for _, name := range plans {
		switch o, needed := r.predecessor(name, runs); {
		case !needed, slices.Contains(r.NotAwaited, name):
			continue
		case o == nil:
			ended = append(ended, fmt.Sprintf("%s must have %s, but its run in %s has not started", name, state, r.Group.ID))
		case r.sameDirection(o) && !o.undone() && reached(o):
			continue
		case o.State.Final() || !r.sameDirection(o):
			ended = append(ended, fmt.Sprintf("%s must have %s, but its %s %s is %s", name, state, o.Verb(), o.ID, o.State))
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
// a group, or if that plan is on its way in the same direction; a rescue waits only for another rescue. The run is nil
// while its record is missing.
func (r *Run) predecessor(plan string, runs []Run) (newest *Run, needed bool) {
	together := r.Group != nil && slices.Contains(r.Group.Plans, plan)
	var sibling *Run
	for i := range runs {
		o := &runs[i]
		if o.Plan != plan {
			continue
		}
		admitted := o.State != Requested && o.State != Rejected
		if together && o.groupID() == r.Group.ID {
			sibling = o
		} else if admitted && (newest == nil || !o.Started.Before(newest.Started)) {
			newest = o
		}
	}
	if !together {
		if newest == nil {
			return nil, false
		}
		underWay := !newest.State.Final() && r.sameDirection(newest)
		moreUrgent := !r.Planned() && newest.Planned()
		return newest, slices.Contains(r.Awaits, plan) || underWay && !moreUrgent
	}
	if sibling == nil || newest == nil {
		return sibling, true
	}
	// The sibling may be rejected because an earlier run of its plan has not ended.
	siblingFailed := sibling.State.Final() && !sibling.verified()
	superseded := newest.Started.After(sibling.Started) || !newest.State.Final()
	if siblingFailed && superseded {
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

func (r *Run) undone() bool { return r.State == RollingBack || r.State == RolledBack }

func (r *Run) verified() bool { return r.passed(StepVerify) && !r.undone() }

// NamePlans returns the names of a few plans, or the number of many.
func NamePlans(names []string) string {
	if len(names) > maxNamed {
		return words.Count(len(names), "plan")
	}
	return words.Join(names, ", ")
}
