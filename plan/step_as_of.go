package plan

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// asOfStep records that a run reads former versions, and checks that no state is from the objects of an attacker.
type asOfStep work

// withAsOf returns the steps of a request, with that step if it reads former versions.
func (q Request) withAsOf(sequence []Step) []Step {
	if q.AsOf.IsZero() {
		return sequence
	}
	return slices.Insert(slices.Clone(sequence), slices.Index(sequence, StepCheck)+1, StepAsOf)
}

func (s asOfStep) condition() string {
	return "the stores are read as they were at " + s.run.AsOf.UTC().Format(time.DateTime+" MST")
}

// check is met if the step check has chosen all states from those versions.
func (s asOfStep) check(context.Context) Condition {
	var reasons []words.Message
	for _, r := range s.run.Restores {
		if r.chosen() && !r.AsOf.Equal(s.run.AsOf) {
			reasons = append(reasons, words.Message{Text: "the state of " + r.Dataset + " is from other versions", Remedy: "abort the run, and start it again"})
		}
	}
	return unmet(reasons, s.condition(), "")
}
