package plan

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/scloudstack/pharos/policy"
)

// step checks and changes the condition of one Step. It asks the resources of the plan, and does
// not depend on their kinds.
type step interface {
	// condition returns the text of the condition, such as "shop is healthy at remote".
	condition() string
	check(ctx context.Context) Condition
	// apply makes the change. The next check decides whether it had the effect.
	apply(ctx context.Context) error
	// revert undoes the change. It returns Met once the state before the step is restored, with a
	// text if it changed anything.
	revert(ctx context.Context) Condition
}

// work is the state of every step. Unless a step has its own apply and revert, it has those of
// the actions.
type work struct {
	*execution
	actions
}

// steps has the code of all steps.
var steps = map[Step]func(work) step{
	StepCheck:    func(w work) step { return checkStep(w) },
	StepStart:    func(w work) step { return startStep(w) },
	StepPrepare:  func(w work) step { return prepareStep(w) },
	StepFence:    func(w work) step { return fenceStep(w) },
	StepSync:     func(w work) step { return syncStep(w) },
	StepPromote:  func(w work) step { return promoteStep(w) },
	StepVerify:   func(w work) step { return verifyStep(w) },
	StepRedirect: func(w work) step { return redirectStep(w) },
	StepProtect:  func(w work) step { return protectStep(w) },
}

// execution has everything that the steps and the resources of one run use.
type execution struct {
	host
	plan      Plan
	run       *Run // the current record; read-only for steps and resources
	cluster   Cluster
	log       *slog.Logger
	resources []resource
	rounds    rounds // of the step prepare
	progress  progress

	comparisons *comparisons
	// owns returns an error if another node may have continued the run. It is nil in a dry run,
	// which takes no locks.
	owns    func(context.Context) error
	observe bool   // see Config.Observe
	nodes   []Node // see Config.Nodes
}

// step returns the code of a step, which must be a key of steps.
func (x *execution) step(s Step) step { return steps[s](x.work(s)) }

// work returns the actions of all resources in a step.
func (x *execution) work(s Step) work {
	w := work{execution: x}
	for _, r := range x.resources {
		if a := r.action(s); a != nil {
			w.actions = append(w.actions, a)
		}
	}
	return w
}

func (x *execution) close() {
	for _, r := range x.resources {
		r.close()
	}
}

// ask returns a condition that waits for a confirmation, or nil if there is nothing to confirm.
func (x *execution) ask(q Question) *Condition {
	if x.run.Accepted().covers(q) {
		return nil
	}
	return &Condition{Text: "waiting for a confirmation", Question: &q}
}

// askAgain returns a condition that repeats a question if the outage in one of some statements has begun after its
// confirmation; otherwise nil.
func (x *execution) askAgain(q Question, statements []Statement) *Condition {
	var names []string
	for _, s := range statements {
		if x.run.disproved(s) {
			names = append(names, s.Instance.String())
		}
	}
	if len(names) == 0 {
		return nil
	}
	q.Warnings = []string{firstNames(names) + " answered after your confirmation, and may only be cut off now"}
	return &Condition{Text: "waiting for a confirmation", Question: &q}
}

// mayChange returns an error if a planned run has no quorum, or if another node continues the run.
func (x *execution) mayChange(ctx context.Context) error {
	status, err := x.cluster.State(ctx)
	if err != nil {
		return err
	}
	if x.run.Planned() && !status.HasQuorum {
		return errors.New(status.Quorum)
	}
	return x.owns(ctx)
}

// sitesOutside returns the sites of the plan except the target, in the order of the configuration.
func (x *execution) sitesOutside() []policy.SiteID {
	return slices.DeleteFunc(x.plan.sites(), func(s policy.SiteID) bool { return s == x.run.To })
}
