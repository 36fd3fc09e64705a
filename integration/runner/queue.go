package main

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

// turn is one run of a scenario.
type turn struct {
	scenario
	seed   int   // 0 until it is drawn
	former entry // the run that did not pass, and that this one repeats; zero if there is none
}

func (t turn) repeats() bool { return t.former.verdict != "" }

// queue orders the runs of soak: the failed ones first, then the scenarios with the oldest result.
// It can give a third of the time to further seeds.
type queue struct {
	turns  []turn
	seeded []scenario // the next one to get a further seed comes first; empty if there are none

	omitted      []turn        // turns for which no time was left
	all, onSeeds time.Duration // the usual durations of the turns so far
}

// newQueue returns a queue with one turn for each scenario, or for each of its seeds that did not pass.
func newQueue(scenarios []scenario, h history, furtherSeeds bool) *queue {
	dates := map[string]time.Time{}
	for _, s := range scenarios {
		dates[s.name] = h.last(s.name).date
	}
	// Of those that never ran, long ones start first, so that they do not run alone at the end.
	length := func(s scenario) time.Duration {
		if s.alone { // these keep their order, because one may continue another
			return 0
		}
		return s.usual
	}
	scenarios = slices.SortedStableFunc(slices.Values(scenarios), func(a, b scenario) int {
		return cmp.Or(dates[a.name].Compare(dates[b.name]), cmp.Compare(length(b), length(a)))
	})
	q := &queue{}
	var others []turn
	for _, s := range scenarios {
		open := h.open(s.name)
		for _, e := range open {
			q.turns = append(q.turns, turn{s, e.seed, e})
		}
		if len(open) == 0 {
			others = append(others, turn{scenario: s})
		}
		if s.seeded && furtherSeeds {
			q.seeded = append(q.seeded, s)
		}
	}
	q.turns = append(q.turns, others...)
	return q
}

// next returns the next turn that usually ends within the time left, or false if there is none.
func (q *queue) next(left time.Duration) (turn, bool) {
	q.turns = slices.DeleteFunc(q.turns, func(t turn) bool {
		if t.usual > left {
			q.omitted = append(q.omitted, t)
		}
		return t.usual > left
	})
	q.seeded = slices.DeleteFunc(q.seeded, func(s scenario) bool { return s.usual > left })
	var t turn
	switch seedsAreDue := len(q.seeded) > 0 && 3*q.onSeeds < q.all; {
	case len(q.turns) > 0 && (q.turns[0].repeats() || !seedsAreDue):
		t, q.turns = q.turns[0], q.turns[1:]
	case len(q.seeded) > 0:
		t.scenario = q.seeded[0]
		q.seeded = append(q.seeded[1:], t.scenario)
		q.turns = slices.DeleteFunc(q.turns, func(own turn) bool { return own.name == t.name })
	default:
		return t, false
	}
	q.all += t.usual
	if t.seeded && !t.repeats() {
		t.seed = 2 + rand.IntN(1_000_000_000) // other tiers have the seed 1
		q.onSeeds += t.usual
	}
	t.seed = max(t.seed, 1)
	return t, true
}
