package plan

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/restorer"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

func withFiles(w *world)    { w.withVault(false) }
func withDatabase(w *world) { w.withVault(true) }

// inPlace makes the plan a repair of city-a.
func inPlace(prepare func(*world)) func(*world) {
	return func(w *world) {
		prepare(w)
		w.plan.From, w.plan.To = []policy.SiteID{"city-a"}, "city-a"
	}
}

// restore executes a run, and judges its result.
func (w *world) restore(ctx context.Context, q Request) Run {
	var before policy.SiteID
	w.locked(func() { before = w.answer })
	run := w.execute(ctx, q)
	time.Sleep(time.Second) // places remove their prepared data
	w.locked(func() {
		w.judgeUploads(run)
		if len(w.plan.Databases) > 0 && w.sites[before].Up() && w.sites[run.To].Up() {
			w.judge(run, before)
		}
	})
	return run
}

// second returns a time of the simulation.
func (w *world) second(n int) time.Time { return w.began.Add(time.Duration(n) * time.Second).UTC() }

// TestRepair returns to an earlier time, corrects that with a later time, and then restores the latest state.
func TestRepair(t *testing.T) {
	var texts []string
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(withDatabase), func(ctx context.Context, w *world) {
		time.Sleep(40 * time.Second)
		for _, at := range []time.Time{w.second(15), w.second(35), {}} {
			run := w.restore(ctx, Request{Kind: Failover, At: at})
			if texts == nil && len(run.Confirmed) > 0 {
				texts = append(run.Confirmed[0].Consequences(), recordTexts(run)...)
			}
			w.locked(func() {
				for _, id := range w.sites["city-a"].Log {
					if x := w.Written[id].At; !at.IsZero() && x.After(at) && x.Before(run.Started) {
						w.violate("the restore to %s has the write of %s", at, x)
					}
				}
			})
		}
	})
	w.expect(t, texts,
		"Warning: photos is a copy of objects, which has only its latest state: --at does not apply to it",
		"Restored at city-a from recovery points: orders, uploads.",
		"Data loss: orders after 00:00:15; uploads after 00:00:10 (its last recovery point before that time). The present data is kept beside the restored one.",
		"sync ok: restored: orders up to 00:00:15 (12 GB), uploads of 00:00:10 (12 GB)",
		"promote ok: orders accepts writes at city-a. Former data: /a/orders.before-RUN, /a/uploads.before-RUN")
}

// TestApplicationNeedsItsDatabaseToStart opens the database once the files are in their place, and no earlier.
func TestApplicationNeedsItsDatabaseToStart(t *testing.T) {
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(withDatabase), func(ctx context.Context, w *world) {
		files := w.vault.places[2]
		w.locked(func() { w.vault.needsRows, files.stopFails = true, true })
		run := w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.installs() })
		time.Sleep(10 * time.Second)
		w.locked(func() {
			if w.sites["city-a"].Writable() {
				w.violate("the database is open beside the former files")
			}
			files.stopFails = false
		})
		w.followUntil(ctx, run, func(r Run) bool { return r.Step == StepProtect })
	})
	w.expect(t, nil)
}

// TestServiceLeavesTheRestoredFiles ends a run whose service, and so its files, have failed over inside the metro.
func TestServiceLeavesTheRestoredFiles(t *testing.T) {
	var run Run
	followsService := func(w *world) {
		withFiles(w)
		w.plan.Datasets[0].Service = "shop"
		w.plan.Restorable[0].Points.Copy = &w.plan.Datasets[0]
	}
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(followsService), func(ctx context.Context, w *world) {
		w.locked(func() { w.nodes[0].otherAnswers = true }) // holds up the step redirect
		run = w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.Step == StepRedirect })
		w.locked(func() { w.answer, w.files.source, w.nodes[0].otherAnswers = "city-b", "city-b", false })
		run = w.followUntil(ctx, run, func(r Run) bool { return r.State.Final() })
	})
	w.expect(t, recordTexts(run), "photos has followed shop to city-b, which may not have got the restored files")
}

func TestAbortNamesNoSiteThatTheServiceHasLeft(t *testing.T) {
	run := Run{
		To: "city-a", State: Running, Step: StepProtect,
		Services:  []policy.ServiceID{"shop"},
		Elsewhere: map[policy.ServiceID][]policy.SiteID{"shop": {"city-b"}},
	}
	if text := run.AbortCaution()[0]; strings.Contains(text, "moved shop") {
		t.Errorf("found %q", text)
	}
}

func TestLossIncludesTheLagOfACopy(t *testing.T) {
	copied := time.Date(2020, 12, 17, 9, 0, 0, 0, time.UTC)
	r := restores{execution: &execution{run: &Run{}, cluster: Cluster{Copies: func() []replication.Status { return nil }}}}
	files := Restore{Dataset: "uploads", Until: copied.Add(time.Hour), CopiedTo: copied}
	if found := r.loss(files, time.Time{}); !found.Since.Equal(copied) {
		t.Errorf("found %+v, expected a loss since %s", found, copied)
	}
}

func TestDryRunNamesUntriedPrograms(t *testing.T) {
	var verdict []string
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(withDatabase), func(ctx context.Context, w *world) {
		time.Sleep(40 * time.Second)
		f, _ := w.console().DryRun(ctx, Request{Plan: "p", Kind: Failover})
		verdict = f.Verdict()
	})
	w.expect(t, verdict, "No obstacles.", "Not tested: whether stop and start of orders")
}

func TestServerOutsideOfItsUnit(t *testing.T) {
	var texts []string
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(withDatabase), func(ctx context.Context, w *world) {
		w.locked(func() { w.vault.places[0].InactiveUnit = "mariadb" })
		time.Sleep(pointInterval)
		texts = w.checkTexts(ctx, Request{Plan: "p", Kind: Failover})
	})
	w.expect(t, texts, "orders at city-a: its server runs outside of the unit mariadb")
}

func TestRestoreAsOf(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(withDatabase), func(ctx context.Context, w *world) {
		time.Sleep(40 * time.Second)
		run = w.restore(ctx, Request{Kind: Failover, AsOf: w.second(15)})
	})
	if len(run.Confirmed) == 0 {
		t.Fatalf("found no confirmation in %+v", run)
	}
	w.expect(t, append(run.Confirmed[0].Consequences(), recordTexts(run)...),
		"Warning: photos is a copy of objects, which has only its latest state: --as-of does not apply to it",
		"uploads after 00:00:10 (its last recovery point before that time)")
	if !run.knownSequence() {
		t.Errorf("another node would not continue the steps %s", run.Sequence)
	}
	for _, s := range run.Restores {
		if s.AsOf.IsZero() || !s.AsOf.Equal(run.AsOf) {
			t.Errorf("found the versions of %s at %v, expected %v", s.Dataset, s.AsOf, run.AsOf)
		}
	}
}

// TestRestoreThereAndBack restores files at remote, and in the other direction for the failback.
func TestRestoreThereAndBack(t *testing.T) {
	for _, kind := range []Kind{Switchover, Failover} {
		var steps [][]Step
		w := simulate(t, schedule{engine: database.MariaDB}, withFiles, func(ctx context.Context, w *world) {
			for _, kind := range []Kind{kind, Failback} {
				if run := w.restore(ctx, Request{Kind: kind}); run.State == Done {
					steps = append(steps, run.Sequence)
				}
			}
		})
		w.expect(t, nil)
		want := []Step{StepCheck, StepPrepare, StepFence, StepSync, StepPromote, StepStart, StepVerify, StepRedirect, StepProtect}
		if len(steps) != 2 || !slices.Equal(steps[1], want) {
			t.Errorf("%s: found the steps %s, expected two runs, the second with %s", kind, steps, want)
		}
	}
}

// TestRestoreSchedules restores under random faults. Nothing may be lost that no operator has given up.
func TestRestoreSchedules(t *testing.T) {
	tier.Soak(t, 30*time.Second, tier.AlsoTest, tier.Seeded)
	first := tier.Seed(t)
	for seed := first; seed < first+tier.Size(6, 100); seed++ {
		if w := simulate(t, randomSchedule(seed), withDatabase, restoreThereAndBack); len(w.violations) > 0 {
			t.Error(w.report())
		}
	}
}

// TestNothingIsInstalledWithoutQuorum cuts off the owner of a failback before its fence. The next owner rolls back.
func TestNothingIsInstalledWithoutQuorum(t *testing.T) {
	if w := simulate(t, randomSchedule(931663046), withDatabase, restoreThereAndBack); len(w.violations) > 0 {
		t.Error(w.report())
	}
}

// restoreThereAndBack restores the shop at the remote site, and returns if that run is done.
func restoreThereAndBack(ctx context.Context, w *world) {
	w.locked(func() {
		for _, id := range w.lost {
			w.switchOff(id)
		}
	})
	time.Sleep(voteExpiry + tick)
	if run := w.restore(ctx, Request{Kind: w.kind}); run.State == Done {
		w.restore(ctx, Request{Kind: Failback})
	}
}

// follow starts a run, confirms its questions, and returns its record once until holds for it.
func (w *world) follow(ctx context.Context, q Request, until func(Run) bool) (run Run) {
	q.Plan, q.Author, q.Reason = "p", "ann", "a drill"
	run, err := w.console().Start(ctx, q)
	if err != nil {
		w.locked(func() { w.violate("the run does not start: %v", err) })
		return run
	}
	return w.followUntil(ctx, run, until)
}

// followUntil is follow for a run that has started.
func (w *world) followUntil(ctx context.Context, run Run, until func(Run) bool) Run {
	for end := time.Now().Add(5 * time.Minute); !until(run) && !past(end); time.Sleep(tick) {
		r := w.console()
		all, _ := readRecords(ctx, r.cluster)
		if now, err := all.findAny(run.ID); err == nil {
			run = now
		}
		if run.Question != nil {
			w.attend(ctx, r, run)
		}
	}
	if !until(run) {
		w.locked(func() { w.violate("the run is %s at %s: %s", run.State, run.Step, run.Problem) })
	}
	return run
}

// TestTimeoutWithoutProgress lets a long restore finish, and pauses one that fails again and again.
func TestTimeoutWithoutProgress(t *testing.T) {
	for damaged, want := range map[bool]string{false: "done: ", true: "paused: uploads on edge-r2: the restore fails: a block is damaged"} {
		var run Run
		w := simulate(t, schedule{engine: database.MariaDB}, withFiles, func(ctx context.Context, w *world) {
			w.locked(func() { w.vault.takes, w.vault.damaged = w.plan.Timeout*3/2, damaged })
			run = w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.State != Running })
		})
		w.expect(t, recordTexts(run), want)
	}
}

// TestRestoreIsRolledBack leaves the places as they are, and lets the applications continue.
func TestRestoreIsRolledBack(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.MariaDB}, withFiles, func(ctx context.Context, w *world) {
		w.locked(func() { w.vault.takes = 2 * w.plan.RollbackAfter })
		run = w.restore(ctx, Request{Kind: Switchover})
	})
	w.expect(t, recordTexts(run), "rolled back: writes were blocked for 40s: uploads on edge-r2: ")
}

// TestNewOwnerRestoresSameState lets the owner fail while newer recovery points appear.
func TestNewOwnerRestoresSameState(t *testing.T) {
	w := simulate(t, schedule{engine: database.MariaDB}, withFiles, func(ctx context.Context, w *world) {
		chosen := w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.Step == StepSync })
		w.locked(func() { w.nodes[2].downUntil = time.Now().Add(time.Hour); w.nodes[2].crash() })
		time.Sleep(time.Minute)
		runs, _ := w.console().Runs(ctx)
		if s := runs[0].Restores[0]; runs[0].Owner != "edge-r2" || !s.Installed || !s.Equal(chosen.Restores[0].Choice) {
			t.Errorf("found %+v by %s, expected the installation of %+v", s, runs[0].Owner, chosen.Restores[0])
		}
	})
	w.expect(t, nil)
}

// TestRepeatedRestore does not replace the files of a run that has not reached its end. A time does.
func TestRepeatedRestore(t *testing.T) {
	w := simulate(t, schedule{engine: database.MariaDB}, withFiles, func(ctx context.Context, w *world) {
		w.locked(func() { w.nodes[0].otherAnswers = true })
		w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.Step == StepRedirect })
		back, _ := w.console().DryRun(ctx, Request{Plan: "p", Kind: Failback, Unplanned: true})
		if q := back.Steps[0].Now.Question; q == nil || !strings.Contains(strings.Join(q.Sentences(), "\n"), "uploads: all changes made at remote since") {
			t.Errorf("the failback asks %+v, expected the loss of the new uploads", q)
		}
		again := w.follow(ctx, Request{Kind: Failover}, func(r Run) bool {
			w.locked(func() { w.nodes[0].otherAnswers = w.nodes[0].otherAnswers && r.Step != StepRedirect })
			return r.State == Done
		})
		w.locked(func() { w.judgeUploads(again) })
		earlier := w.restore(ctx, Request{Kind: Failover, At: w.second(1)})
		if len(again.Restores) > 0 || earlier.State != Done || !slices.Equal(earlier.From, []policy.SiteID{"remote"}) {
			t.Errorf("found the restores %v, and then %q from %s", again.Restores, recordTexts(earlier), earlier.From)
		}
		if got := again.confirmedLoss("uploads"); got.Condition != policy.LossMoved {
			t.Errorf("found the loss %+v, expected that of the files at the source", got)
		}
	})
	w.expect(t, nil)
}

// TestRestoreAfterReturnByHand does not take the files of an earlier run for the current files.
func TestRestoreAfterReturnByHand(t *testing.T) {
	w := simulate(t, schedule{engine: database.MariaDB}, withFiles, func(ctx context.Context, w *world) {
		w.restore(ctx, Request{Kind: Failover})
		w.locked(func() {
			w.vault.uploads["city-a"], w.answer, w.sites["city-a"].paused = w.vault.uploads["remote"], "city-a", false
			w.vault.setSource("city-a")
		})
		time.Sleep(2 * pointInterval)
		if run := w.restore(ctx, Request{Kind: Failover}); len(run.Restores) == 0 {
			t.Errorf("found no restore in %q", recordTexts(run))
		}
	})
	w.expect(t, nil)
}

func TestRestoreOrPromote(t *testing.T) {
	const restored, promoted = "Restored at remote from recovery points: orders, uploads. Promoted: photos.", "Restored at remote from recovery points: uploads. Promoted: orders, photos."
	replica := func(w *world) { w.sites["remote"].StartsAt = time.Now() }
	for name, tt := range map[string]struct {
		before, then func(*world)
		at           int
		want         string
	}{
		"no server":         {want: restored},
		"a replica":         {before: replica, want: promoted},
		"an earlier time":   {before: replica, at: 2, want: restored},
		"a lost primary":    {before: replica, then: func(w *world) { w.switchOff("city-a") }, want: promoted},
		"a broken replica":  {before: replica, then: func(w *world) { w.Commit("remote", false) }, want: restored},
		"an empty database": {before: func(w *world) { *w.sites["remote"].Server = databasetest.Server{Fenced: true} }, want: restored},
		"promoted by hand":  {before: replica, then: func(w *world) { *w.sites["remote"].Server = databasetest.Server{Unfenced: true} }, want: promoted},
		"a blind node":      {before: replica, then: func(w *world) { w.nodes[0].blindUntil = time.Now().Add(time.Hour) }, want: promoted},
	} {
		simulate(t, schedule{engine: database.MariaDB}, withDatabase, func(ctx context.Context, w *world) {
			for _, change := range []func(*world){tt.before, tt.then} {
				if change != nil {
					w.locked(func() { change(w) })
				}
				time.Sleep(2 * longestLoss)
			}
			q, r := Request{Plan: "p", Kind: Failover}, w.console()
			if tt.at > 0 {
				q.At = w.second(tt.at)
			}
			if _, run, err := r.newRun(ctx, r.config(), q); err != nil || run.Method() != tt.want {
				t.Errorf("%s: found %q, %v, expected %q", name, run.Method(), err, tt.want)
			}
		})
	}
}

func TestRestoreIsRefused(t *testing.T) {
	var texts []string
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(withFiles), func(ctx context.Context, w *world) {
		r := w.console()
		start := func(q Request) {
			q.Plan, q.Reason = "p", "a drill"
			_, err := r.Start(ctx, q)
			texts = append(texts, errors.Join(err, errors.New("")).Error())
		}
		start(Request{Kind: Switchover})
		start(Request{Kind: Failback, At: w.second(1)})
		start(Request{Kind: Failover, At: w.second(1000)})
		if f, err := r.checkPlan(ctx, w.plan); err != nil || f.Kind != Failover || len(f.Obstacles) > 0 {
			t.Errorf("the regular dry run is a %s with the obstacles %q, %v", f.Kind, f.Obstacles, err)
		}
		w.locked(func() { w.nodes[0].cutUntil = time.Now().Add(time.Hour) })
		time.Sleep(voteExpiry + tick)
		r = w.console()
		start(Request{Kind: Failover})
	})
	w.expect(t, texts, "plan p restores in place, so it has no switchover", "expected a failover of a plan", "in the future", "uploads at city-a: node edge-a is unreachable")
}

// TestRestoreTasks installs only after the run's own promotion has begun.
func TestRestoreTasks(t *testing.T) {
	checked, promote := StepRecord{Step: StepCheck, Result: "ok"}, StepRecord{Step: StepPromote, Changed: true}
	for want, run := range map[string]Run{
		"none: not confirmed":       {State: Running, Steps: []StepRecord{{Step: StepCheck}}},
		"none: rollback":            {State: RollingBack, Steps: []StepRecord{checked}},
		"none: replaced":            {State: Replaced, Steps: []StepRecord{checked, promote}, Promoting: time.Now()},
		"prepare: paused":           {State: Paused, Steps: []StepRecord{checked}},
		"prepare: an earlier run":   {State: Running, Steps: []StepRecord{checked}, Promoting: time.Now()},
		"prepare: record not saved": {State: Running, Steps: []StepRecord{checked, promote}},
		"install: promotion":        {State: Running, Steps: []StepRecord{checked, promote}, Promoting: time.Now()},
	} {
		run.Restores = make([]Restore, 1)
		run.Restores[0].Point = time.Now()
		got := "none"
		for _, task := range run.RestoreTasks() {
			got = map[bool]string{false: "prepare", true: "install"}[task.Install]
		}
		if !strings.HasPrefix(want, got) {
			t.Errorf("found %s, expected %s", got, want)
		}
	}
}

// A restore begins before its confirmation, so it must not end a run that has fenced other data.
func TestRestoreInPlaceBesideOtherRuns(t *testing.T) {
	planOf := func(dataset string) Plan {
		return Plan{Name: "p", From: []policy.SiteID{"a"}, To: "a", Services: []policy.ServiceID{"shop"}, Restorable: []replication.Dataset{{Name: dataset}}}
	}
	cfg := Config{Plans: []Plan{planOf("orders")}, Implied: []Implied{{Plan: planOf("orders")}, {Plan: planOf("stock")}}}
	restore := func(name string, step Step) Run {
		return Run{Plan: "restore-" + name, Dataset: name, Site: "a", Kind: Failover, From: []policy.SiteID{"a"}, To: "a", State: Running, Step: step, Databases: []string{name}}
	}
	moved := restore("stock", StepProtect)
	moved.Moved = time.Now()
	for name, c := range map[string]struct {
		other           Run
		refused, ending bool
	}{
		"a switchover":                {Run{Plan: "p", Kind: Switchover, State: Running, Step: StepSync}, true, true},
		"a restore of other data":     {restore("stock", StepSync), true, true},
		"the same, making its copies": {moved, false, false},
		"a restore of the same data":  {restore("orders", StepSync), false, true},
	} {
		run := restore("orders", StepCheck)
		if err, ends := run.replaces(&c.other, cfg), run.competes(&c.other, cfg); (err != nil) != c.refused || ends != c.ending {
			t.Errorf("%s: found %v, and that it competes: %v", name, err, ends)
		}
	}
}

func TestCommandsKeepTheTime(t *testing.T) {
	at := time.Date(2026, 12, 17, 10, 55, 0, 5e8, time.FixedZone("CET", 3600))
	run := Run{Plan: "repair", Kind: Failover, Reason: "INC-12", At: at, From: []policy.SiteID{"a"}, To: "a", Started: at.Add(time.Hour)}
	want := []string{`pharos restore --plan repair --at "2026-12-17 09:55:00.5" --reason "INC-12"`, `pharos restore --plan repair --at "2026-12-17 10:55:00" --reason "return"`}
	if diff := cmp.Diff(want, []string{run.withoutSource(), run.back()}); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestReturnFromARestoreKeepsTheWritesBeforeItsFence(t *testing.T) {
	started := time.Date(2026, 12, 17, 10, 55, 0, 0, time.UTC)
	run := Run{Plan: "repair", Kind: Failover, At: started.Add(-time.Hour), From: []policy.SiteID{"a"}, To: "a", Started: started}
	run.Steps = []StepRecord{{Step: StepFence, Result: "ok", Ended: started.Add(4300 * time.Millisecond)}}
	if found, want := run.back(), `--at "2026-12-17 10:55:05"`; !strings.Contains(found, want) {
		t.Errorf("found %s, expected %s", found, want)
	}
}

func TestRepairUnderRunningApplications(t *testing.T) {
	var texts []string
	unstopped := func(w *world) {
		withFiles(w)
		w.plan.Fence, w.plan.Restorable[0].Points.Places[0].Stop = Hook{}, nil
	}
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(unstopped), func(ctx context.Context, w *world) {
		texts = w.checkTexts(ctx, Request{Plan: "p", Kind: Failover})
	})
	w.expect(t, texts, "neither stop nor a hook fence stops the users of uploads")
}

// TestOwnerOfRestore prefers a node that has the places in its configuration.
func TestOwnerOfRestore(t *testing.T) {
	for same, want := range map[bool]policy.NodeID{true: "edge-r2", false: "edge-r1"} {
		status := policy.Status{Members: []policy.MemberStatus{{Node: "edge-r1", Reachable: true}, {Node: "edge-r2", Reachable: true, SameConfig: same}}}
		if got, err := (Config{Node: "edge-a", Nodes: allNodes}).firstOwner(status, &Run{To: "remote", Restores: make([]Restore, 1)}); got != want {
			t.Errorf("found %s, %v, expected %s", got, err, want)
		}
	}
}

// TestSlowLastPoint does not pause while a recovery point makes progress, before and after the fence.
func TestSlowLastPoint(t *testing.T) {
	patient := func(w *world) {
		withFiles(w)
		w.plan.RollbackAfter, w.plan.Timeout = time.Hour, 10*time.Second
	}
	for _, early := range []bool{true, false} {
		var run Run
		w := simulate(t, schedule{engine: database.MariaDB}, patient, func(ctx context.Context, w *world) {
			slow := func(bounded.Program) { w.vault.slowUntil, w.observe = time.Now().Add(2*w.plan.Timeout), nil }
			w.locked(func() {
				w.observe = slow
				if early { // otherwise at the hook fence
					slow(bounded.Program{})
				}
			})
			run = w.follow(ctx, Request{Kind: Switchover}, func(r Run) bool { return r.State != Running })
		})
		w.expect(t, recordTexts(run), "done: ")
	}
}

func TestOmittedWarningsOfRestoreAreCounted(t *testing.T) {
	var task restorer.TaskStatus
	task.Prepared.Warnings = []string{"a", "b", "c", "d", "e"}
	got := Restore{}.with(task).Prepared.Warnings
	if len(got) != 4 || !strings.Contains(got[3], "2 more warnings") || task.Prepared.Warnings[3] != "d" {
		t.Errorf("found %q of %q, expected three warnings and the number of the others", got, task.Prepared.Warnings)
	}
}
