package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestResultsSinceACommit(t *testing.T) {
	top := t.TempDir()
	run := func(args ...string) string {
		t.Helper()
		out, err := git(t.Context(), top, append([]string{"-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"}, args...)...)
		if err != nil {
			t.Fatalf("git %q: %v", args, err)
		}
		return out
	}
	commit := func(file, text string) string {
		t.Helper()
		testkit.WriteFiles(t, top, map[string]string{file: text})
		run("add", ".")
		run("commit", "-m", text)
		return run("rev-parse", "--short=8", "HEAD")
	}
	run("init")
	before := commit("code", "before")
	run("checkout", "-b", "beside")
	beside := commit("other", "beside")
	run("checkout", "-")
	frozen := commit("code", "frozen")
	results := commit(historyFile, "results")
	if found := currentCommit(t.Context(), top); found != frozen {
		t.Errorf("found results for %s, expected %s, which has the code", found, frozen)
	}
	testkit.WriteFiles(t, top, map[string]string{"testdata/fuzz/FuzzIt/found": "input"})
	if found := currentCommit(t.Context(), top); found != frozen {
		t.Errorf("found results for %s after the finding of a fuzzer, expected %s", found, frozen)
	}
	names := map[string]bool{frozen: true}
	for _, change := range []map[string]string{{"code": "first fix"}, {"code": "second fix"}, {"new.go": "third fix"}} {
		testkit.WriteFiles(t, top, change)
		found := currentCommit(t.Context(), top)
		if names[found] || !strings.HasPrefix(found, frozen+"+") {
			t.Errorf("found results for %s after %v, expected a new name with a plus", found, change)
		}
		names[found] = true
	}
	if _, err := sinceCommit(t.Context(), top, beside); err == nil {
		t.Error("found no error for a commit of another branch")
	}
	later := commit("code", "later")
	run("merge", "beside", "-m", "merge")

	for _, since := range []string{frozen, results} {
		p, err := sinceCommit(t.Context(), top, since)
		if err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]bool{before: false, before + "+": false, beside: false, frozen: true, frozen + "+1a2b3c": true, later: true, "unknown": false} {
			if found := p.has(entry{commit: name}); found != want {
				t.Errorf("since %s: found that %s counts: %t, expected %t", since, name, found, want)
			}
		}
	}
	if _, err := sinceCommit(t.Context(), top, "nonsense"); err == nil || !strings.Contains(err.Error(), `found "nonsense"`) {
		t.Errorf("found %v, expected an error with the name", err)
	}
}

// minutes returns scenarios of a minute each. Two fit on two cores.
func minutes(names ...string) (all []scenario) {
	for _, name := range names {
		all = append(all, scenario{name: name, usual: time.Minute})
	}
	return all
}

// series plays the pending scenarios on a virtual clock until an interrupt, and returns the names of those that started.
// The name of a scenario selects its verdict.
func series(t *testing.T, r *runner, scenarios []scenario, interrupt time.Duration) (started []string, err error) {
	t.Helper()
	r.reread(t)
	q, unfixed := r.queue(scenarios, period{has: func(e entry) bool { return e.commit != "old" }})
	if len(q.turns) == 0 {
		return nil, unfixed
	}
	ctx, cancel := context.WithTimeout(t.Context(), interrupt)
	defer cancel()
	var mu sync.Mutex // guards started
	err = r.playAll(ctx, q, func(ctx context.Context, t turn) (verdict, error) {
		mu.Lock()
		started = append(started, t.name)
		mu.Unlock()
		select {
		case <-ctx.Done():
			return failed, ctx.Err()
		case <-time.After(t.usual):
		}
		v := passed
		if other := verdict(t.name); other == failed || other == knownFailure {
			v = other
		}
		return v, r.record(entry{scenario: t.name, seed: t.seed, verdict: v})
	})
	slices.Sort(started)
	return started, err
}

func TestInterruptedSeriesContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRunner(t)
		r.since, r.commit = "frozen", "old"
		if err := r.record(entry{scenario: "f", verdict: passed}); err != nil {
			t.Fatal(err)
		}
		scenarios := minutes(string(failed), string(knownFailure), "a", "b", "c", "d", "e", "f")
		for i, step := range []struct {
			commit    string
			interrupt time.Duration
			want      []string
		}{
			{"frozen", 150 * time.Second, []string{"a", "b", "c", "d", "fail", "known failure"}},
			{"frozen", time.Hour, []string{"c", "d", "e", "f"}}, // the first two were running
			{"frozen", time.Hour, nil},
			{"fixed", time.Hour, []string{"fail", "known failure"}},
		} {
			r.commit = step.commit
			started, err := series(t, r, scenarios, step.interrupt)
			if diff := cmp.Diff(step.want, started); diff != "" {
				t.Errorf("step %d: %s", i, diff)
			}
			if started == nil && !strings.HasPrefix(fmt.Sprint(err), "fail, seed 1: has failed on this code") {
				t.Errorf("step %d: found %v, expected the failure that was not repeated", i, err)
			}
		}
	})
}

func TestGivenSeedRunsOnce(t *testing.T) {
	r := newRunner(t)
	r.seed, r.history = 5, past(t, "2 broken 77 fail", "1 broken 78 fail")
	q, _ := r.queue([]scenario{{name: "broken", seeded: true}}, recently(time.Now()))
	if len(q.turns) != 1 {
		t.Errorf("found %d turns for one seed, expected 1", len(q.turns))
	}
}

func TestSeriesEndsWithinItsMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, begun := newRunner(t), time.Now()
		r.since, r.limit = "frozen", 150*time.Second
		scenarios := append(minutes("a", "b", "c", "d", "e"), scenario{name: "short", usual: time.Second, seeded: true})
		started, err := series(t, r, scenarios, time.Hour)
		if want := []string{"a", "b", "c", "d", "short"}; err != nil || !slices.Equal(started, want) || time.Since(begun) > r.limit {
			t.Errorf("found %q, %v after %s, expected %q within %s", started, err, time.Since(begun), want, r.limit)
		}
	})
}

func TestNothingStartsUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRunner(t)
		var load atomic.Int64
		r.load = func() float64 { return float64(load.Load()) }
		load.Store(11)
		if started, _ := series(t, r, minutes("a"), 3*time.Minute); started != nil {
			t.Errorf("found %q at a load of 11, expected none", started)
		}
		time.AfterFunc(time.Minute, func() { load.Store(10) })
		if started, err := series(t, r, minutes("a"), 3*time.Minute); len(started) != 1 || err != nil {
			t.Errorf("found %q, %v after the load fell to 10, expected a", started, err)
		}
	})
}

func TestRecordedDurations(t *testing.T) {
	run := func(name string, minutes time.Duration, v verdict) entry {
		return entry{scenario: name, took: minutes * time.Minute, verdict: v}
	}
	h := history{
		run("slow", 90, passed), run("slow", 20, passed), run("slow", 40, passed), run("slow", 1, failed), run("slow", 27, passed),
		run("quick", 1, passed), run("hung", 48, failed), run("broken", 1, failed),
	}
	const declared = 5 * time.Minute
	for name, want := range map[string][2]time.Duration{"slow": {27, 59}, "quick": {1, 15}, "hung": {48, 15}, "broken": {5, 15}, "new": {5, 15}} {
		if planned, limit := h.planned(name, declared), h.limit(name, declared); planned != want[0]*time.Minute || limit != want[1]*time.Minute {
			t.Errorf("%s: found %s and the limit %s, expected %d and %d minutes", name, planned, limit, want[0], want[1])
		}
	}
}
