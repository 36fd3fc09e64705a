package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// soak runs scenarios side by side, and adds each result to the history. It goes on after failures.
func (r *runner) soak(ctx context.Context) error {
	p, err := r.period(ctx)
	if err != nil {
		return err
	}
	scenarios, err := r.scenarios(ctx)
	if err != nil {
		return err
	}
	q, unfixed := r.queue(scenarios, p)
	if len(q.turns) == 0 {
		fmt.Printf("Found nothing to run: each selected scenario has a result %s.\n", p.text)
		return unfixed
	}
	if err := r.buildCovered(ctx); err != nil {
		return err
	}
	return errors.Join(r.playAll(ctx, q, r.play), unfixed, r.reportCoverage(ctx))
}

// period returns the period whose results count.
func (r *runner) period(ctx context.Context) (period, error) {
	if r.since == "" {
		return recently(time.Now()), nil
	}
	return sinceCommit(ctx, r.top, r.since)
}

// queue returns the turns of soak. With a commit, or without a limit and a selection, it has only the
// scenarios that soakStatus lists. The error names the failures that it leaves out.
func (r *runner) queue(scenarios []scenario, p period) (q *queue, unfixed error) {
	continues := r.since != ""
	if continues || r.limit == 0 && r.only.String() == "" {
		scenarios = slices.DeleteFunc(slices.Clone(scenarios), func(s scenario) bool { return r.history.problems(s.name, p) == nil })
	}
	q = newQueue(scenarios, r.history, r.limit > 0 && !continues)
	if r.seed > 0 { // it replaces the seeds of all failures of a scenario
		q.turns = slices.CompactFunc(q.turns, func(a, b turn) bool { return a.seeded && a.name == b.name })
	}
	q.turns = slices.DeleteFunc(q.turns, func(t turn) bool {
		// On the same code, even a pass would leave the failure open.
		hasResult := continues && t.former.commit == r.commit && t.former.verdict != inconclusive
		switch {
		case !hasResult:
		case t.former.verdict == knownFailure:
			fmt.Printf("%s: %s\n", knownFailure, t.name)
		default:
			unfixed = errors.Join(unfixed, fmt.Errorf("%s, seed %d: has failed on this code, and runs again after a change", t.name, t.seed))
		}
		return hasResult
	})
	return q, unfixed
}

// playAll plays the turns of a queue, as many at a time as the cores and the load allow.
func (r *runner) playAll(ctx context.Context, q *queue, play func(context.Context, turn) (verdict, error)) error {
	const perCore = 100 // a semaphore counts whole numbers
	whole := int64(perCore * max(r.cores, 1))
	cores := semaphore.NewWeighted(whole)
	end := time.Now().Add(cmp.Or(r.limit, math.MaxInt64))
	var running sync.WaitGroup
	var mu sync.Mutex // guards errs
	var errs []error
	started := 0
	for t, more := q.next(time.Until(end)); more && ctx.Err() == nil; t, more = q.next(time.Until(end)) {
		if t.seeded && r.seed > 0 {
			t.seed = r.seed
		}
		share := min(whole, int64(perCore*t.cores()))
		if t.alone {
			share = whole
		}
		if r.admit(ctx, t, end, cores, share) != nil {
			q.omitted = append(q.omitted, t)
			continue
		}
		started++
		running.Go(func() {
			defer cores.Release(share)
			v, err := play(ctx, t)
			if v == inconclusive && err == nil && r.admit(ctx, t, end, cores, 0) == nil { // it keeps its share
				v, err = play(ctx, t)
			}
			mu.Lock()
			defer mu.Unlock()
			if !v.succeeded() && ctx.Err() == nil {
				errs = append(errs, fmt.Errorf("%s, seed %d: %s", t.name, t.seed, v), err)
			}
		})
	}
	running.Wait()
	if ctx.Err() != nil {
		return errors.Join(errs...)
	}
	if started == 0 {
		errs = append(errs, fmt.Errorf("found no scenario that fits into %s at a load of at most %d", r.limit, highestLoad))
	}
	return errors.Join(append(errs, r.reportOmitted(q.omitted))...)
}

// reportOmitted prints the turns of a series for which no time was left. The error names the failures among them.
func (r *runner) reportOmitted(turns []turn) (unrepeated error) {
	later := 0
	for _, t := range turns {
		if t.repeats() && t.former.verdict != knownFailure {
			unrepeated = errors.Join(unrepeated, fmt.Errorf("%s, seed %d: found no time to repeat its failure", t.name, t.seed))
		}
		if t.usual < r.limit {
			later++
		} else if r.since != "" {
			fmt.Printf("%s needs MINUTES=%.0f or more.\n", t.name, math.Floor(t.usual.Minutes())+1)
		}
	}
	if later > 0 && r.since != "" {
		fmt.Printf("Scenarios that are left for the next call of this command: %d.\n", later)
	}
	return unrepeated
}

// admit waits until a turn has its share of the cores, and the load is low. It returns an error
// as soon as the turn can no longer finish before the end.
func (r *runner) admit(ctx context.Context, t turn, end time.Time, cores *semaphore.Weighted, share int64) error {
	ctx, cancel := context.WithDeadline(ctx, end.Add(-t.usual))
	defer cancel()
	if err := cores.Acquire(ctx, share); err != nil {
		return err
	}
	if err := r.awaitLowLoad(ctx, t.name); err != nil {
		cores.Release(share)
		return err
	}
	return nil
}

// play runs a scenario once, and adds its result to the history. A run that was interrupted, or that
// could not start, has no result.
func (r *runner) play(ctx context.Context, t turn) (verdict, error) {
	j, err := r.job(ctx, t.scenario, t.seed)
	if err != nil {
		return failed, err
	}
	begun := time.Now()
	v, results := r.run(ctx, j)
	if results == nil && ctx.Err() != nil {
		return failed, ctx.Err()
	}
	e := newEntry(t.name, results)
	e.seed = t.seed
	e.verdict = v
	e.took = time.Since(begun) // with the start of its root
	e.load = r.load()
	if err := r.record(e); err != nil {
		return failed, err
	}
	return v, nil
}

// soakStatus lists the scenarios that failed, never ran or have only an old result, and the rules of
// the shop's judge that never applied. It returns an error if there are any. Known failures count
// only for a commit, as before a release: each night, they would hide the new ones.
func (r *runner) soakStatus(ctx context.Context) error {
	p, err := r.period(ctx)
	if err != nil {
		return err
	}
	scenarios, err := r.scenarios(ctx)
	if err != nil {
		return err
	}
	var lines []string
	var current, uncommitted, known int
	for _, s := range scenarios {
		problems := r.history.problems(s.name, p)
		lines = append(lines, problems...)
		last := r.history.last(s.name)
		switch {
		case problems == nil && strings.Contains(last.commit, "+"):
			current++
			uncommitted++
		case problems == nil:
			current++
		case len(problems) == 1 && last.verdict == knownFailure:
			known++
		}
	}
	judged, truthful, _ := r.history.selected(r.only).nights(p)
	_, _, unused := r.history.nights(p) // no selection of nights applies each rule
	for _, rule := range unused {
		lines = append(lines, fmt.Sprintf("%-13s the rule %s of the shop's judge", "never applied", rule))
	}
	slices.Sort(lines)
	for _, line := range lines {
		fmt.Println(line)
	}
	fmt.Printf("scenarios that have passed %s, without an open failure: %d of %d\n", p.text, current, len(scenarios))
	fmt.Printf("of them, last with uncommitted changes: %d\n", uncommitted)
	fmt.Printf("known failures: %d\n", known)
	fmt.Printf("nights without a false statement: %d of %d\n", truthful, judged)
	if len(lines) > known || known > 0 && r.since != "" {
		return errors.New("fix the listed failures, and run make soak")
	}
	return nil
}
