package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/restorer"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// rescueTrial is the time for which a failover to another site waits for its trials.
const rescueTrial = 15 * time.Second

// trials are the answers of the places to the question whether they can restore some states.
type trials struct {
	restores []Restore
	errors   []error // one for each of restores
	at       time.Time
}

// mostDamaged limits the states that a run tries in vain. Recovery points share their data, so all may be damaged.
const mostDamaged = 8

// tried returns the expected states, and the obstacles of their trials. Another store, or an earlier recovery point,
// takes the place of a damaged one.
func (r *restores) tried(ctx context.Context, status policy.Status) ([]Restore, []words.Obstacle, error) {
	for {
		all, err := r.expected(ctx)
		if err != nil {
			return nil, nil, err
		}
		obstacles := r.try(ctx, all, status)
		if r.run.Restores[0].chosen() || !r.noteDamaged() {
			return all, obstacles, nil
		}
		r.preview = preview{}
	}
}

// noteDamaged adds the states in which the last trials have found damage, and reports whether one is new.
func (r *restores) noteDamaged() (added bool) {
	for i, err := range r.trials.errors {
		c := r.trials.restores[i].Choice
		if errors.Is(err, restorer.ErrDamaged) && len(r.damaged) < mostDamaged && !slices.ContainsFunc(r.damaged, c.Equal) {
			r.damaged = append(r.damaged, c)
			added = true
		}
	}
	return added
}

// try returns the obstacles that the places find when they open the states. A run checks often, so it keeps their answers.
func (r *restores) try(ctx context.Context, all []Restore, status policy.Status) (list []words.Obstacle) {
	same := slices.EqualFunc(all, r.trials.restores, func(a, b Restore) bool { return a.Equal(b.Choice) })
	if !same || time.Since(r.trials.at) > previewAge {
		results := r.askPlaces(ctx, all, status)
		if ctx.Err() != nil {
			return nil
		}
		r.trials = trials{all, results, time.Now()}
	}
	for i, err := range r.trials.errors {
		untested := errors.Is(err, restorer.ErrProcessorUntested)
		if err == nil || untested && r.run.Planned() { // a planned run starts the whole machine before it fences
			continue
		}
		place, _ := r.plan.restorable(all[i].Dataset).PlaceAt(string(r.run.To))
		o := words.Failure("node "+place.Node+" can't restore that state", err).Until("remove the cause, or name an earlier time with --at").VitalIf(true)
		if errors.Is(err, restorer.ErrNoAnswer) { // a rescue has nothing to lose, but a restore in place stops production
			o = words.NewObstacle(fmt.Sprintf("node %s was asked to open that state, but %v", place.Node, err), "see its log, and pharos cluster status").VitalIf(r.run.inPlace())
		}
		if _, is := errors.AsType[restorer.ProcessorError](err); is {
			o = r.processorObstacle(place.Node, err)
		}
		if untested {
			o = words.NewObstacle(fmt.Sprintf("node %s may lack its processor: %v", place.Node, err), "repeat the dry run")
		}
		list = append(list, o.Of(Instance{all[i].Dataset, r.run.To}.String()))
	}
	return list
}

// processorObstacle is not vital, not even in place: all recovery points may have that processor, and an operator can edit
// only a defined machine.
func (r *restores) processorObstacle(node string, err error) words.Obstacle {
	text := "node " + node + " can't start a test machine with its processor"
	if r.run.inPlace() && !r.run.Planned() {
		text += ", but the run shuts the present machine down"
	}
	return words.Failure(text, err).Until("remove the cause. If it is the processor, choose one that this host has with virsh edit, " +
		"and make a recovery point. In a failover, edit it there after the step promote")
}

func (r *restores) askPlaces(ctx context.Context, all []Restore, status policy.Status) []error {
	if !r.run.Planned() && !r.run.inPlace() {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, rescueTrial)
		defer cancel()
	}
	return supervise.Map(ctx, len(all), all, func(s Restore) error {
		d := r.plan.restorable(s.Dataset)
		place, _ := d.PlaceAt(string(r.run.To))
		if _, reported := r.place(d); !reported || !reachable(status, place.Node) {
			return nil // that is an obstacle of its own
		}
		return r.cluster.Try(ctx, place.Site, s.Choice)
	})
}
