package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// soak runs scenarios side by side, and adds each result to the history. It goes on after failures.
// Without a limit and a selection, it runs the scenarios that soakStatus lists.
func (r *runner) soak(ctx context.Context) error {
	scenarios, err := r.scenarios(ctx)
	if err != nil {
		return err
	}
	h, err := readHistory(historyFile)
	if err != nil {
		return err
	}
	if r.limit == 0 && r.only.String() == "" {
		scenarios = slices.DeleteFunc(scenarios, func(s scenario) bool { return h.problems(s.name, time.Now()) == nil })
	}
	if err := r.buildCovered(ctx); err != nil {
		return err
	}
	const perCore = 100 // a semaphore counts whole numbers
	whole := int64(perCore * max(r.cores, 1))
	cores, commit := semaphore.NewWeighted(whole), currentCommit(ctx)
	q, end := newQueue(scenarios, h, r.limit > 0), time.Now().Add(cmp.Or(r.limit, math.MaxInt64))
	var running sync.WaitGroup
	var mu sync.Mutex // guards errs
	var errs []error
	for t, more := q.next(time.Until(end)); more; t, more = q.next(time.Until(end)) {
		if t.seeded && r.seed > 0 {
			t.seed = r.seed
		}
		share := min(whole, int64(perCore*t.cores()))
		if t.alone {
			share = whole
		}
		if cores.Acquire(ctx, share) != nil {
			break
		}
		running.Go(func() {
			defer cores.Release(share)
			v, err := r.play(ctx, t, commit)
			if v == inconclusive && err == nil {
				v, err = r.play(ctx, t, commit)
			}
			mu.Lock()
			defer mu.Unlock()
			if v != passed && ctx.Err() == nil {
				errs = append(errs, fmt.Errorf("%s, seed %d: %s", t.name, t.seed, v), err)
			}
		})
	}
	running.Wait()
	for _, t := range q.omitted {
		errs = append(errs, fmt.Errorf("%s, seed %d: found no time to repeat its failure", t.name, t.seed))
	}
	if q.all == 0 && r.limit > 0 {
		errs = append(errs, fmt.Errorf("found no scenario that fits into %s", r.limit))
	}
	return errors.Join(append(errs, r.reportCoverage(ctx))...)
}

// play runs a scenario once, and adds its result to the history. A run that was interrupted, or that
// could not start, has no result.
func (r *runner) play(ctx context.Context, t turn, commit string) (verdict, error) {
	j, err := r.job(ctx, t.scenario, t.seed)
	if err != nil {
		return failed, err
	}
	begun := time.Now()
	v, results := r.run(ctx, j)
	if ctx.Err() != nil {
		return failed, ctx.Err()
	}
	e := entry{date: time.Now(), commit: commit, scenario: t.name, seed: t.seed, took: time.Since(begun), verdict: v}
	if load, err := os.ReadFile("/proc/loadavg"); err == nil {
		_, _ = fmt.Sscan(string(load), &e.load)
	}
	for _, result := range results {
		e.violations, e.rules = cmp.Or(e.violations, result.attributes["violations"]), cmp.Or(e.rules, result.attributes["rules"])
	}
	if err := appendEntry(historyFile, e); err != nil {
		return failed, err
	}
	return v, nil
}

// currentCommit returns the short name of the last commit that changed more than the history.
// It has a plus if other files differ from it.
func currentCommit(ctx context.Context) string {
	name, err := exec.CommandContext(ctx, "git", "log", "-1", "--abbrev=8", "--format=%h", "--", ":!"+historyFile).Output()
	if err != nil {
		return "unknown"
	}
	if changes, _ := exec.CommandContext(ctx, "git", "status", "--porcelain", "--", ":!"+historyFile).Output(); len(changes) > 0 {
		return strings.TrimSpace(string(name)) + "+"
	}
	return strings.TrimSpace(string(name))
}

// soakStatus lists the scenarios that failed, never ran or have only an old result, and the rules of
// the shop's judge that never applied. It returns an error if there are any.
func (r *runner) soakStatus(ctx context.Context) error {
	scenarios, err := r.scenarios(ctx)
	if err != nil {
		return err
	}
	h, err := readHistory(historyFile)
	if err != nil {
		return err
	}
	var lines []string
	current := 0
	for _, s := range scenarios {
		problems := h.problems(s.name, time.Now())
		if lines = append(lines, problems...); problems == nil {
			current++
		}
	}
	judged, truthful, unused := h.nights(time.Now().Add(-staleAfter))
	for _, rule := range unused {
		lines = append(lines, fmt.Sprintf("%-13s the rule %s of the shop's judge", "never applied", rule))
	}
	slices.Sort(lines)
	for _, line := range lines {
		fmt.Println(line)
	}
	fmt.Printf("scenarios that have passed within 14 days, without an open failure: %d of %d\n", current, len(scenarios))
	fmt.Printf("nights without a false statement: %d of %d\n", truthful, judged)
	if len(lines) > 0 {
		return errors.New("make soak runs the listed scenarios")
	}
	return nil
}
