package plan

import (
	"context"
	"errors"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// resource is a kind of thing that a run moves, such as all databases of its plan. It belongs to
// one run, or to one dry run, and is used by one goroutine.
type resource interface {
	// action returns the work of the resource in a step, or nil if it has none.
	action(Step) *action
	// assess inspects the resource before a run, and changes nothing. An error means that it can't
	// be inspected now, so the run tries again.
	assess(context.Context, policy.Status) (assessment, error)
	// prefer returns the sites to which a failback can move the resource, the best first. Equally
	// good sites keep their order.
	prefer(context.Context, []policy.SiteID) []policy.SiteID
	// close ends the sessions and the programs of the resource.
	close()
}

// resourceKinds is the only list of resources. Each function returns nil for a plan without its
// kind. A step changes the resources in this order, and reverts them in the opposite order.
var resourceKinds = []func(*execution) resource{newHooks, newRestores, newMachines, newDatabases, newDatasets}

// assessment is the state of resources before a run.
type assessment struct {
	elsewhere bool             // a part is not at the target yet
	needed    bool             // the services can be unhealthy at the target until the run has moved a part
	obstacles []words.Obstacle // in an unplanned run, those that are not vital become warnings
	warnings  []string         // consequences of the run that do not prevent it
	question  Question         // its losses are those of an unplanned run
	delay     string           // why the run must wait after the confirmation; "" if it need not
	restores  []Restore        // the states that an unplanned run has chosen
	expected  []Restore        // the same, or those that a planned run would choose now
}

// action is the part of a step that concerns one resource.
type action struct {
	objects []string // names for the text of the step's condition
	// check returns the state of this part. If it is met, its text adds to the evidence of the step.
	check func(context.Context) Condition
	// apply makes the change; nil if the condition is only a matter of time. It must allow repeated
	// calls, also when only another resource needs a change.
	apply func(context.Context) error
	// revert undoes the change; nil if there is nothing to undo.
	revert func(context.Context) Condition
}

// actions are the parts of one step, in the order of resourceKinds.
type actions []*action

// objects returns the names of all objects.
func (all actions) objects() []string {
	var list []string
	for _, a := range all {
		list = append(list, a.objects...)
	}
	return list
}

// checkEach returns the state of each part.
func (all actions) checkEach(ctx context.Context) []Condition {
	list := make([]Condition, len(all))
	for i, a := range all {
		list[i] = a.check(ctx)
	}
	return list
}

// errInProgress is the result of a change that has begun, and must be complete before the next resource is changed.
var errInProgress = errors.New("in progress")

// apply makes the changes one after the other, until a change fails or is in progress.
func (all actions) apply(ctx context.Context) error {
	for _, a := range all {
		if a.apply == nil {
			continue
		}
		if err := a.apply(ctx); errors.Is(err, errInProgress) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

// revert undoes the changes from the last to the first, until a part can't be undone. So
// applications start again only after their databases are open.
func (all actions) revert(ctx context.Context) Condition {
	var undone []Condition
	for _, a := range slices.Backward(all) {
		if a.revert == nil {
			continue
		}
		c := a.revert(ctx)
		if !c.Met {
			return c
		}
		undone = append(undone, c)
	}
	return join("", "", undone)
}
