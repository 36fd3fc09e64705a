package plan

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/fencer"
	"github.com/scloudstack/pharos/replication/restorer"
)

// simulatedGuest is a machine at one place. It has the rules that the packages fencer and restorer document.
type simulatedGuest struct {
	fencer.Status
	place      *simulatedPlace
	since      time.Time // of the last start, or of the request to shut down
	asked      bool
	wasRunning bool
	deaf       bool // it ignores requests to shut down
	hung       bool // it can't be paused
	broken     bool // it never gets ready
}

const bootTime, shutdownTime, pullTime = 3 * time.Second, 2 * time.Second, 20 * time.Second

// withMachines adds three machines to a plan with files: web needs app, and app needs cache.
func withMachines(w *world) {
	w.withVault(false)
	files := w.plan.Restorable[0]
	for _, m := range []replication.Machine{{Name: "web", After: []string{"app"}}, {Name: "cache"}, {Name: "app", After: []string{"cache"}}} {
		m.Hypervisors = map[string]machine.URI{"edge-a": "qemu:///system", "edge-r2": "qemu:///system"}
		d := files
		d.Name, d.Points = m.Name, &replication.Points{Machine: &m, Places: files.Places()}
		w.plan.Restorable = append(w.plan.Restorable, d)
		for i, state := range []machine.State{machine.Running, fencer.Absent} {
			p := *w.vault.places[i]
			p.Dataset, p.Machine = m.Name, m.Name
			w.vault.places = append(w.vault.places, &p)
			w.guests = append(w.guests, &simulatedGuest{Dataset: m.Name, Machine: m.Name, Node: p.Node, State: state, place: &p})
		}
	}
}

func (w *world) reportedGuests() (list []fencer.Status) {
	w.locked(func() {
		for _, g := range w.guests {
			list = append(list, g.Status)
		}
	})
	return list
}

func (w *world) guest(name, node string) *simulatedGuest {
	return w.guests[slices.IndexFunc(w.guests, func(g *simulatedGuest) bool { return g.Dataset == name && g.Node == node })]
}

// runGuests lets all hypervisors follow the entries of their nodes.
func (w *world) runGuests() {
	orders := map[*node]map[string]fencer.Order{}
	for _, g := range w.guests {
		w.vault.states[g.Dataset] = w.vault.states["uploads"]
		n := g.place.node
		if !w.sites[n.Site].off.IsZero() && g.State == machine.Running {
			g.State = machine.ShutOff
		}
		if !n.awake() {
			continue
		}
		if orders[n] == nil {
			var runs []Run
			for _, e := range n.entries {
				if r := (Run{}); e.Kind == policy.KindRun && json.Unmarshal(e.Value, &r) == nil {
					runs = append(runs, r)
				}
			}
			slices.SortFunc(runs, func(a, b Run) int { return a.Started.Compare(b.Started) })
			orders[n] = FenceOrders(runs, nil)
		}
		w.fenceGuest(g, orders[n][g.Dataset])
		w.bootGuest(g)
	}
}

func (w *world) enter(g *simulatedGuest, state machine.State) {
	g.State, g.since, g.asked = state, time.Now(), false
	w.logf("machine %s is %s on %s", g.Dataset, state, g.Node)
	for _, other := range w.guests {
		if other != g && other.Dataset == g.Dataset && other.State == machine.Running && state == machine.Running {
			w.violate("%s runs twice", g.Dataset)
		}
	}
}

func (w *world) fenceGuest(g *simulatedGuest, o fencer.Order) {
	g.Run, g.Do, g.Replaced, g.Unready = o.Run, o.Do, o.Home, ""
	if o.Home.Site == g.place.Site {
		g.Replaced = fencer.Home{}
	}
	switch running := g.State == machine.Running; {
	case g.Replaced.Run != "":
		g.wasRunning = false
	case running && g.asked && !g.deaf && time.Since(g.since) >= shutdownTime:
		w.enter(g, machine.ShutOff)
	case running && o.Do == fencer.Shutdown && !g.asked:
		g.asked, g.wasRunning, g.since = true, true, time.Now()
	case running && o.Do == fencer.Pause && g.hung:
		g.Error = "timed out"
	case running && o.Do == fencer.Pause:
		w.enter(g, machine.Paused)
		g.wasRunning = true
	case !running && o.Do == fencer.Restart && g.wasRunning:
		w.enter(g, machine.Running)
		g.wasRunning = false
	}
	g.Stopped = g.State != machine.Running
	if !g.Stopped && o.Do == fencer.Restart && (g.broken || time.Since(g.since) < bootTime) {
		g.Unready = "connection refused"
	}
}

func (w *world) bootGuest(g *simulatedGuest) {
	p := g.place
	switch task, _ := p.task(); {
	case p.Task == nil || p.Task.Phase != restorer.Installed:
	case p.Task.Boot == nil && g.State == fencer.Absent:
		g.State = machine.ShutOff
	case p.Task.Boot == nil && task.Start:
		w.enter(g, machine.Running)
		p.Task.Boot = &restorer.Boot{Started: time.Now(), Waiting: "connection refused"}
		p.Exports = []restorer.Export{{Run: task.Run, Choice: task.Choice, Machine: g.Machine}}
	case p.Task.Boot != nil && p.Task.Boot.Ready.IsZero() && !g.broken && time.Since(g.since) >= bootTime:
		p.Task.Boot = &restorer.Boot{Started: g.since, Ready: time.Now()}
		w.logf("machine %s is ready on %s", g.Dataset, g.Node)
	case time.Since(g.since) >= pullTime:
		p.Exports = nil
	}
}

// guestEvents returns the changes of all machines, in order.
func (w *world) guestEvents() (list []string) {
	for _, line := range w.history {
		if _, event, is := strings.Cut(line, " machine "); is {
			list = append(list, event)
		}
	}
	return list
}

func shutdowns(node string) []string {
	return []string{"web is shut off on " + node, "app is shut off on " + node, "cache is shut off on " + node}
}

func boots(node string) (list []string) {
	for _, name := range []string{"cache", "app", "web"} {
		list = append(list, name+" is running on "+node, name+" is ready on "+node)
	}
	return list
}

func (w *world) expectEvents(t *testing.T, want ...[]string) {
	t.Helper()
	if diff := cmp.Diff(slices.Concat(want...), w.guestEvents()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestMachinesThereAndBack(t *testing.T) {
	var texts []string
	w := simulate(t, schedule{engine: database.MariaDB}, withMachines, func(ctx context.Context, w *world) {
		run := w.follow(ctx, Request{Kind: Switchover}, func(r Run) bool { return r.Step == StepProtect && strings.Contains(r.Problem, "vault") })
		early, _ := w.console().DryRun(ctx, Request{Plan: "p", Kind: Failback})
		run = w.followUntil(ctx, run, func(r Run) bool { return r.State == Done })
		texts = slices.Concat(recordTexts(run), lines(early.Obstacles), recordTexts(w.restore(ctx, Request{Kind: Failback})))
	})
	w.expect(t, texts,
		"fence ok: web, cache, app accepts no writes at city-a, city-b, web is shut off on edge-a, app is shut off on edge-a, cache is shut off on edge-a",
		"web, cache and app are defined at edge-r2",
		"3 of 3 machines are ready at edge-r2 (cache, app, web); they read from vault until their disks are copied",
		"all disks are local", "web: its disks are not local yet", "3 of 3 machines are ready at edge-a")
	w.expectEvents(t, shutdowns("edge-a"), boots("edge-r2"), shutdowns("edge-r2"), boots("edge-a"))
}

// TestMachinesAreRolledBack never forces a guest in a planned run, and starts the others again.
func TestMachinesAreRolledBack(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.MariaDB}, withMachines, func(ctx context.Context, w *world) {
		w.locked(func() { w.guest("cache", "edge-a").deaf, w.guest("app", "edge-a").broken = true, true })
		run = w.restore(ctx, Request{Kind: Switchover})
	})
	w.expect(t, recordTexts(run), "rolled back: writes were blocked for 40s: cache on edge-a has not shut down",
		"rollback ok: cache is running on edge-a, warning: app on edge-a is not ready: connection refused, web is running on edge-a")
	w.expectEvents(t, shutdowns("edge-a")[:2], []string{"app is running on edge-a", "web is running on edge-a"})
}

// TestDeviceAttachedAfterTheCheck leaves the machine running in a planned run. A failover does not wait for it.
func TestDeviceAttachedAfterTheCheck(t *testing.T) {
	var planned, failover Run
	var events []string
	w := simulate(t, schedule{engine: database.MariaDB}, withMachines, func(ctx context.Context, w *world) {
		planned = w.follow(ctx, Request{Kind: Switchover}, func(r Run) bool { return r.Step == StepFence })
		w.locked(func() { w.guest("cache", "edge-a").LiveOnly = []string{"vdb"} })
		planned = w.followUntil(ctx, planned, func(r Run) bool { return r.State.Final() })
		w.locked(func() { events = w.guestEvents() })
		failover = w.restore(ctx, Request{Kind: Failover})
	})
	w.expect(t, recordTexts(planned), "rolled back: ", "cache: a shutdown on edge-a would remove vdb")
	if slices.Contains(events, "cache is shut off on edge-a") {
		t.Errorf("found %q, expected that cache keeps running", events)
	}
	w.expect(t, recordTexts(failover), "done: ", "cache is shut off on edge-a")
}

func TestFailoverPausesMachines(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.MariaDB}, withMachines, func(ctx context.Context, w *world) {
		w.locked(func() { w.guest("app", "edge-a").deaf = true })
		run = w.restore(ctx, Request{Kind: Failover})
	})
	w.expect(t, recordTexts(run), "done: ", "web is shut off on edge-a, app is paused on edge-a, cache is paused on edge-a")
}

func TestHungMachinesNeedConfirmation(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.MariaDB}, withMachines, func(ctx context.Context, w *world) {
		w.locked(func() { g := w.guest("cache", "edge-a"); g.deaf, g.hung = true, true })
		run = w.restore(ctx, Request{Kind: Failover})
	})
	w.expect(t, recordTexts(run), "cache at city-a accepts no writes (edge-a can't stop it: timed out)", "cache by confirmation")
}

// TestRepeatedFailoverKeepsMachines keeps the machines that have run, and restores the one that has not.
func TestRepeatedFailoverKeepsMachines(t *testing.T) {
	var texts []string
	w := simulate(t, schedule{engine: database.MariaDB}, withMachines, func(ctx context.Context, w *world) {
		w.locked(func() { w.guest("app", "edge-r2").broken = true })
		w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.Step == StepStart && r.State == Paused })
		back, _ := w.console().DryRun(ctx, Request{Plan: "p", Kind: Failback, Unplanned: true})
		again := w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.Step == StepVerify || r.Step == StepProtect })
		texts = append(again.Confirmed[0].Warnings, back.Steps[0].Now.Question.Sentences()...)
		if found := again.Restores; len(found) != 1 || found[0].Guest != (Guest{"web", "remote", 1, "", fencer.Shutdown, true, true, true}) {
			t.Errorf("found %+v, expected the restore of web", found)
		}
	})
	w.expect(t, texts, "but was not ready: this run neither starts it", "cache: all changes made at remote since")
}

func TestMissingMachinesNeedConfirmation(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.MariaDB}, withMachines, func(ctx context.Context, w *world) {
		w.locked(func() { w.guest("cache", "edge-a").State = fencer.Absent })
		run = w.restore(ctx, Request{Kind: Failover})
	})
	w.expect(t, recordTexts(run), "cache at city-a accepts no writes (no node has found the machine)")
}

func TestSlowMachinesStayUp(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.MariaDB}, withMachines, func(ctx context.Context, w *world) {
		w.locked(func() { w.vault.slowUntil = time.Now().Add(time.Minute) })
		run = w.follow(ctx, Request{Kind: Switchover}, func(r Run) bool {
			w.locked(func() {
				if v := w.vault; past(v.slowUntil) && v.complete == v.ordered {
					v.slowUntil = time.Now().Add(time.Minute)
				}
			})
			return r.State.Final()
		})
	})
	w.expect(t, recordTexts(run), "rolled back: each round of recovery points takes")
	w.expectEvents(t)
}

func TestUnreachableMachines(t *testing.T) {
	var run Run
	var planned Forecast
	w := simulate(t, schedule{engine: database.MariaDB}, withMachines, func(ctx context.Context, w *world) {
		w.locked(func() { w.switchOff("city-a") })
		time.Sleep(voteExpiry + tick)
		planned, _ = w.console().DryRun(ctx, Request{Plan: "p", Kind: Switchover})
		run = w.restore(ctx, Request{Kind: Failover})
	})
	w.expect(t, append(recordTexts(run), lines(planned.Obstacles)...), "web: edge-a is unreachable: repair that host; if it is lost, see pharos failover p --dry-run",
		"cache at city-a accepts no writes (edge-a is unreachable since 00:00:", "web by confirmation")
	if len(run.Confirmed) != 1 {
		t.Errorf("found %d confirmations, expected 1", len(run.Confirmed))
	}
	w.expectEvents(t, boots("edge-r2"))
}

// TestConfirmationEndsWhenItsHypervisorAnswers has a host that was lost again after the confirmation.
func TestConfirmationEndsWhenItsHypervisorAnswers(t *testing.T) {
	confirmed := Statement{Instance: Instance{"web", "city-a"}, Fault: "edge-a is unreachable", Since: time.Unix(100, 0)}
	x := &execution{run: &Run{Confirmed: []Confirmation{{Statements: []Statement{confirmed}, At: time.Unix(110, 0)}}}}
	for since, asks := range map[int64]bool{100: false, 105: false, 120: true} {
		now := confirmed
		now.Since = time.Unix(since, 0)
		if c := x.askAgain(Question{Statements: []Statement{now}}, []Statement{now}); (c != nil) != asks {
			t.Errorf("unreachable since %d: found %+v", since, c)
		}
	}
}

// TestSkippedStart starts the machines that have waited for a machine that never gets ready.
func TestSkippedStart(t *testing.T) {
	var paused Run
	w := simulate(t, schedule{engine: database.MariaDB}, withMachines, func(ctx context.Context, w *world) {
		w.locked(func() { w.guest("app", "edge-r2").broken = true })
		paused = w.follow(ctx, Request{Kind: Switchover}, func(r Run) bool { return r.State == Paused })
		w.locked(func() { w.logf(" machine web waits") })
		if err := w.console().Command(ctx, Command{Run: paused.ID, Action: "skip", Author: "ann"}); err != nil {
			t.Error(err)
		}
		w.followUntil(ctx, paused, func(r Run) bool { return r.State == Partial })
	})
	w.expect(t, recordTexts(paused), "paused: 1 of 3 machines is ready at edge-r2: app has started: connection refused")
	w.expectEvents(t, shutdowns("edge-a"), boots("edge-r2")[:3], []string{"web waits"}, boots("edge-r2")[4:])
}

// TestMachineSchedules moves machines under random faults. None may run twice, or stay off.
func TestMachineSchedules(t *testing.T) {
	tier.Soak(t, 30*time.Second, tier.AlsoTest, tier.Seeded)
	first := tier.Seed(t)
	for seed := first; seed < first+tier.Size(3, 100); seed++ {
		w := simulate(t, randomSchedule(seed), withMachines, func(ctx context.Context, w *world) {
			run := w.execute(ctx, Request{Kind: w.kind})
			w.locked(func() {
				for _, g := range w.guests {
					lost := slices.ContainsFunc(w.history, func(line string) bool { return strings.HasSuffix(line, g.place.Site+" is switched off") })
					if here := (g.place.Site == "remote") == (run.State == Done || run.State == Partial); here != (g.State == machine.Running) && !lost {
						w.violate("the %s is %s, but %s is %s on %s", run.Kind, run.State, g.Dataset, g.State, g.Node)
					}
				}
			})
		})
		if len(w.violations) > 0 {
			t.Error(w.report())
		}
	}
}

func TestFenceOrders(t *testing.T) {
	noon := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	run := func(id string, to policy.SiteID, state State, do fencer.Action, replaces ...string) Run {
		r := Run{ID: id, To: to, State: state, Blocked: noon, Replaces: replaces}
		r.Restores = []Restore{{Dataset: "web", Guest: Guest{Name: "web", Fence: do}}}
		if state == Done {
			r.Promoting, r.Steps = noon, []StepRecord{{Step: StepPromote, Changed: true}}
		}
		return r
	}
	moved, fenced := run("1", "remote", Done, fencer.Shutdown), run("1", "remote", Running, fencer.Shutdown)
	back := run("2", "city", Done, fencer.Shutdown)
	back.Restores[0].Guest.Generation = 1
	for name, tt := range map[string]struct {
		runs   []Run
		source string // by hand
		want   string
	}{
		"the fence":              {runs: []Run{fenced}, want: "shutdown { }"},
		"the promotion":          {runs: []Run{moved}, want: " {1 remote}"},
		"a clock that is behind": {runs: []Run{back, moved}, want: " {2 city}"},
		"the step protect":       {runs: []Run{moved}, source: "remote", want: " {1 remote}"},
		"a return by hand":       {runs: []Run{moved}, source: "city", want: " { }"},
		"a rollback that begins": {runs: []Run{run("1", "remote", RollingBack, fencer.Shutdown)}, want: " { }"},
		"a failback that failed": {runs: []Run{moved, run("2", "city", RolledBack, fencer.Shutdown)}, want: "restart {1 remote}"},
		"a successor that waits": {runs: []Run{fenced, run("2", "remote", Running, "", "1")}, want: " { }"},
		"a successor that stays": {runs: []Run{fenced, {ID: "2", To: "city", Replaces: []string{"1"}}}, want: "restart { }"},
	} {
		directions := map[string]replication.Direction{}
		if tt.source != "" {
			directions["web"] = replication.Direction{Source: tt.source, Since: noon.Add(time.Hour)}
		}
		if o := FenceOrders(tt.runs, directions)["web"]; fmt.Sprint(o.Do, " ", o.Home) != tt.want {
			t.Errorf("%s: found %+v, expected %q", name, o, tt.want)
		}
	}
}
