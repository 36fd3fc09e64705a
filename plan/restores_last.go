package plan

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// lastState is the search of a planned run for a stored state with all changes from before the fence.
type lastState struct {
	orders map[storedAt]uint64 // for the recovery points of files; nil if there are none
	fenced bool                // the search has begun, and orders are from after the fence
	since  time.Time           // start of the search
	logEnd time.Time           // the time to which the logs were complete at the last check
	marks  int                 // number of values that logEnd has had
}

// storedAt is a dataset in one of its targets.
type storedAt struct{ dataset, store string }

// logMarks is the number of ends of a log that a search awaits, because the clock of its node may be ahead.
// The first is from before the search. The second may have been read from the server before it, too.
const logMarks = 3

// orderPoints orders a recovery point of all files. One target is enough for each dataset.
func (r *restores) orderPoints(ctx context.Context) error {
	orders := map[storedAt]uint64{}
	for _, d := range r.files() {
		var failed []error
		for _, t := range d.Targets {
			if order, err := r.cluster.Replicator.RunNow(ctx, d.Name, t.Name); err != nil {
				failed = append(failed, err)
			} else {
				orders[storedAt{d.Name, t.Name}] = order
			}
		}
		if len(failed) == len(d.Targets) {
			return fmt.Errorf("%s: %w", d.Name, errors.Join(failed...))
		}
	}
	r.last = lastState{orders: orders}
	return nil
}

// orderLastPoints is orderPoints after the fence. It has an effect only once.
func (r *restores) orderLastPoints(ctx context.Context) error {
	if r.last.fenced || r.run.Restores[0].chosen() {
		return nil
	}
	err := r.orderPoints(ctx)
	r.last.fenced, r.last.since = err == nil, time.Now()
	return err
}

// checkAdvancePoints is met if the recovery points of a round of the step prepare are complete. They
// shorten those after the fence.
func (r *restores) checkAdvancePoints(ctx context.Context) Condition {
	c, _ := r.orderedPoints(ctx)
	return c
}

// orderedPoints is met if each ordered recovery point is in some store. It also returns these stores.
func (r *restores) orderedPoints(ctx context.Context) (Condition, map[storedAt]bool) {
	var parts []Condition
	made := map[storedAt]bool{}
	for _, d := range r.files() {
		var best Condition
		for _, t := range d.Targets {
			at := storedAt{d.Name, t.Name}
			if order, ordered := r.last.orders[at]; ordered {
				job := r.stored(Restore{Dataset: d.Name, Store: t.Name})
				c := r.progress.ofCopy(r.pointMade(ctx, d.Name, t.Name, order), job, order)
				c.progressed = c.progressed || best.progressed
				made[at] = c.Met
				if !best.Met {
					best = c
				}
			}
		}
		parts = append(parts, best)
	}
	return join("", "", parts), made
}

// chooseLastState returns a condition that is not met. Once the stores have all changes, it has their state.
func (r *restores) chooseLastState(ctx context.Context) Condition {
	if !r.last.fenced {
		return Condition{Text: "the last changes are not stored yet", Change: "store them"}
	}
	c, made := r.orderedPoints(ctx)
	if !c.Met {
		return c
	}
	all, err := r.choose(ctx)
	if err != nil {
		return unchecked(err)
	}
	var reasons []words.Message
	for _, s := range all {
		switch {
		case s.Database == "" && !made[storedAt{s.Dataset, s.Store}]:
			reasons = append(reasons, words.Plainf("%s has no new recovery point in %s yet", s.Dataset, s.Store))
		case s.Database != "" && !r.last.logComplete(s.Choice):
			reasons = append(reasons, words.Plainf("the log of %s is stored up to %s, expected a time after the fence", s.Database, timeOfDay(s.Until)))
		}
	}
	if len(reasons) > 0 {
		return unmet(reasons, "", "")
	}
	return Condition{Text: "the restore of " + words.And(r.run.restoredNames()) + " begins", restores: all, progressed: true}
}

// logComplete notes the end of the logs, which all databases share, and reports whether it is after the fence.
func (l *lastState) logComplete(c replication.Choice) bool {
	if c.Until.After(l.logEnd) {
		l.logEnd, l.marks = c.Until, l.marks+1
	}
	return l.marks >= logMarks && c.Until.Equal(l.logEnd) && c.Until.After(l.since)
}
