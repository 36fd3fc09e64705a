package plan

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/restorer"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// town is one node with the group city: login, shop after login, pay after shop, and mail. Each plan has a service of its
// name, which works at a site once its hook start has run there.
type town struct {
	*Runner
	t    *testing.T
	stop func()

	booted Config

	mu      sync.Mutex
	entries map[policy.EntryKey]policy.Entry
	stamps  int64
	answer  map[policy.ServiceID]policy.SiteID
	started []string        // plans, in the order of their hooks
	broken  map[string]bool // services that fail their checks, and programs that are missing
}

func inTown(t *testing.T, approvalsOfShop int, test func(*town)) {
	synctest.Test(t, func(t *testing.T) {
		w := &town{t: t, entries: map[policy.EntryKey]policy.Entry{}, answer: map[policy.ServiceID]policy.SiteID{}, broken: map[string]bool{}}
		cfg := Config{Node: "r1", Nodes: []Node{{"r1", "remote"}}}
		for _, names := range [][]string{{"pay", "shop"}, {"shop", "login"}, {"login"}, {"mail"}} {
			id := policy.ServiceID(names[0])
			w.answer[id] = "city-a"
			cfg.Plans = append(cfg.Plans, Plan{
				Name: names[0], Group: "city", After: names[1:], From: []policy.SiteID{"city-a"}, To: "remote", Services: []policy.ServiceID{id},
				Timeout: time.Minute, RollbackAfter: time.Minute, Start: Hook{Exec: []string{"start-" + names[0]}, Timeout: time.Minute},
			})
		}
		cfg.Plans[1].Approvals = approvalsOfShop
		w.boot(cfg)
		defer func() { w.stop() }()
		test(w)
	})
}

// rebootWith starts a new runner with other functions of the cluster. Those of a running one must not change.
func (w *town) rebootWith(change func(*Cluster)) {
	w.stop()
	w.boot(w.booted, change)
}

func (w *town) boot(cfg Config, changes ...func(*Cluster)) {
	w.booted = cfg
	w.Runner = New(cfg, Cluster{
		Entries: func(context.Context) (list []policy.Entry, _ error) {
			w.locked(func() { list = slices.Collect(maps.Values(w.entries)) })
			return list, nil
		},
		Store: func(_ context.Context, e policy.Entry, _ bool) error {
			w.locked(func() { w.stamps++; e.Stamp = policy.Stamp{Wall: w.stamps, Node: "r1"}; w.entries[e.EntryKey()] = e })
			return nil
		},
		State: w.state, Failover: w.redirect, Lag: func() []lag.Status { return nil },
		Balancers: func(id policy.ServiceID, _ policy.SiteID) (refusing []netip.AddrPort) {
			w.locked(func() {
				if !slices.Contains(w.started, string(id)) {
					refusing = []netip.AddrPort{netip.MustParseAddrPort("192.0.2.3:443")}
				}
			})
			return refusing
		},
		CheckHealth: func(ctx context.Context, id policy.ServiceID, _ policy.SiteID) error {
			supervise.Sleep(ctx, time.Second)
			return w.fails(string(id))
		},
	}, slog.New(slog.DiscardHandler))
	w.host = host{
		dial: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("refused") }, executable: w.fails,
		exec: func(p bounded.Program, _ context.Context) (string, error) {
			w.locked(func() { w.started = append(w.started, strings.TrimPrefix(p.Argv[0], "start-")) })
			return "", nil
		},
	}
	for _, change := range changes {
		change(&w.cluster)
	}
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = w.Run(ctx) })
	w.stop = func() { cancel(); running.Wait() }
	time.Sleep(settleTime)
}

func (w *town) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *town) fails(name string) (err error) {
	w.locked(func() {
		if w.broken[name] {
			err = errors.New("broken")
		}
	})
	return err
}

func (w *town) setBroken(name string, broken bool) { w.locked(func() { w.broken[name] = broken }) }

func (w *town) state(context.Context) (policy.Status, error) {
	s := policy.Status{
		Now: time.Now(), HasQuorum: true, Members: []policy.MemberStatus{{Node: "r1", Reachable: true, SameAnswers: true, SameConfig: true}},
		Sites: []policy.SiteStatus{{Site: "city-a", Metro: "city"}, {Site: "remote", Metro: "far"}},
	}
	w.locked(func() {
		for id, site := range w.answer {
			v := policy.ServiceStatus{Service: id, Names: []policy.NameStatus{{Answer: string(site), A: []string{addressAt(site)}}}}
			for _, at := range s.Sites {
				v.Endpoints = append(v.Endpoints, policy.EndpointStatus{Sites: []policy.SiteID{at.Site}, Addresses: []string{addressAt(at.Site)}})
			}
			s.Services = append(s.Services, v)
		}
	})
	return s, nil
}

func (w *town) redirect(_ context.Context, r Redirection) (policy.Preview, error) {
	if !r.DryRun {
		w.locked(func() { w.answer[r.Services[0]] = r.To })
	}
	return policy.Preview{}, nil
}

func request(kind Kind, name string) Request {
	return Request{Kind: kind, Plan: name, Author: "ann", Reason: "INC-9"}
}

func (w *town) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// begin starts the group, and waits for its question.
func (w *town) begin(kind Kind) {
	w.t.Helper()
	_, err := w.StartGroup(w.t.Context(), request(kind, "city"))
	w.must(err)
	time.Sleep(time.Second)
}

func (w *town) runs() []Run {
	runs, _ := w.RunsAndRequests(w.t.Context())
	return runs
}

func (w *town) group() GroupRun {
	g, _ := FindGroupRun(w.runs(), "city")
	return g
}

// give gives a command to the group, with its questions unless it resumes.
func (w *town) give(user, action string) {
	w.t.Helper()
	g := w.group()
	commands, err := g.Commands(GroupCommand{Action: action, Questions: g.Questions()})
	w.must(err)
	for _, c := range commands {
		c.Author, c.User.Name = user, user
		w.must(w.Command(w.t.Context(), c))
	}
}

// expect compares the state of each run after five minutes, and the plans whose hooks have run.
func (w *town) expect(states, started string) {
	w.t.Helper()
	time.Sleep(5 * time.Minute)
	var got []string
	for _, r := range w.group().Runs {
		got = append(got, r.Plan+" "+string(r.State))
	}
	w.locked(func() { // mail waits for nobody
		got = append(got, strings.Join(slices.DeleteFunc(slices.Clone(w.started), func(name string) bool { return name == "mail" }), " "))
	})
	if diff := cmp.Diff(append(strings.Split(states, ", "), started), got); diff != "" {
		w.t.Fatalf("(-want +got):\n%s\n%+v", diff, w.group())
	}
}

func (w *town) expectAlarms(want ...policy.AlarmCode) {
	w.t.Helper()
	var got []policy.AlarmCode
	for _, a := range w.Alarms(w.t.Context()) {
		if a.Code != policy.AlarmPlanWouldFail { // no node at city-a could execute a failback
			got = append(got, a.Code)
		}
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("found the alarms %q, expected %q", got, want)
	}
}

const allDone = "login done, shop done, pay done, mail done"

func TestGroupWaitsForOneConfirmation(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.begin(Switchover)
		w.expect("login running, shop running, pay running, mail running", "")
		w.expectAlarms(policy.AlarmRunWaiting)
		w.give("ann", "abort")
		w.expect("login rolled back, shop rolled back, pay rolled back, mail rolled back", "")

		w.begin(Switchover)
		w.give("ann", "confirm")
		w.expect(allDone, "login shop pay")
		runs := w.group().Runs
		if runs[1].record(StepStart).Started.Before(runs[0].record(StepVerify).Ended) || !runs[3].Moved.Before(runs[1].Moved) {
			t.Errorf("found %+v, expected shop after the step verify of login, and mail without a wait", runs)
		}
		if _, err := w.StartGroup(w.t.Context(), request(Switchover, "city")); !errors.Is(err, ErrConflict) {
			t.Errorf("found %v, expected that nothing is left to move", err)
		}
	})
}

func TestPausedRunDelaysOnlyThoseAfterIt(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.setBroken("login", true)
		w.begin(Failover)
		w.give("ann", "confirm")
		w.expect("login paused, shop running, pay running, mail done", "login")
		w.expectAlarms(policy.AlarmRunPaused)
		if !w.group().Settled {
			t.Error("the command would wait forever")
		}
		w.stop()
		w.boot(w.config()) // the order survives a restart
		w.expect("login paused, shop running, pay running, mail done", "login")
		w.setBroken("login", false)
		w.give("ann", "resume")
		w.expect(allDone, "login shop pay")
	})
}

func TestSkipEndsOnlyTheWait(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.setBroken("login", true)
		w.begin(Failover)
		w.give("ann", "confirm")
		time.Sleep(10 * time.Second)
		w.must(w.Command(w.t.Context(), Command{Run: w.group().Runs[1].ID, Action: "skip"}))
		w.expect("login paused, shop done, pay done, mail done", "login shop pay")
		if text := w.group().Runs[1].record(StepStart).Evidence; !strings.HasSuffix(text, "an operator has ended the wait for login") {
			t.Errorf("found the evidence %q", text)
		}
	})
}

func TestObstacleInAGroup(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.setBroken("start-pay", true)
		f, err := w.DryRunGroup(w.t.Context(), request(Switchover, "city"))
		w.must(err)
		if f.Starts() || len(f.Obstacles()) != 1 || !strings.HasPrefix(f.Obstacles()[0], "pay: ") {
			t.Errorf("found the obstacles %q", f.Obstacles())
		}
		if _, err := w.StartGroup(w.t.Context(), request(Switchover, "city")); !errors.Is(err, ErrConflict) || len(w.runs()) > 0 {
			t.Errorf("found %v and %d runs, expected that all are rejected", err, len(w.runs()))
		}

		w.setBroken("start-pay", false)
		w.begin(Switchover)
		w.setBroken("start-pay", true) // while the operator reads the question
		w.give("ann", "confirm")
		time.Sleep(time.Minute)
		if g := w.group(); g.State != Rejected || len(w.started) > 0 {
			t.Errorf("found %+v and the hooks of %q, expected no change", g, w.started)
		}
	})
}

// A failover moves all that it can. The plans after a plan that is left out continue when it is moved on its own.
func TestFailoverLeavesAPlanOut(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.rebootWith(func(c *Cluster) {
			c.Failover = func(ctx context.Context, r Redirection) (policy.Preview, error) {
				if err := w.fails("order of " + string(r.Services[0])); err != nil {
					return policy.Preview{}, err
				}
				return w.redirect(ctx, r)
			}
		})
		w.setBroken("order of shop", true)
		w.begin(Failover)
		if text := strings.Join(w.group().Consequences(), "\n"); !strings.Contains(text, "It moves 3 plans") || !strings.Contains(text, "shop: Left out: broken") {
			t.Errorf("found the question %q", text)
		}
		w.give("ann", "confirm")
		w.expect("login done, shop rejected, pay paused, mail done", "login")
		w.setBroken("order of shop", false)
		_, err := w.Start(w.t.Context(), request(Failover, "shop"))
		w.must(err)
		w.give("ann", "resume")
		w.expect("login done, shop rejected, pay done, mail done", "login shop pay")
	})
}

func TestPlannedRunsFollowARollback(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.setBroken("shop", true)
		w.begin(Switchover)
		w.give("ann", "confirm")
		time.Sleep(10 * time.Second)
		w.must(w.Command(w.t.Context(), Command{Run: w.group().Runs[1].ID, Action: "abort"}))
		w.expect("login done, shop rolled back, pay rolled back, mail done", "login shop")
		w.setBroken("shop", false)
		w.begin(Switchover) // leaves out the plans that have moved
		w.give("ann", "confirm")
		w.expect("shop done, pay done", "login shop pay")
	})
}

func TestSinglePlanWaitsOnlyForAPlanThatMoves(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.setBroken("login", true)
		for _, name := range []string{"pay", "login", "shop"} {
			_, err := w.Start(w.t.Context(), request(Switchover, name))
			w.must(err)
			time.Sleep(10 * time.Second)
		}
		if runs := w.runs(); runs[0].State != Done || !slices.Equal(runs[2].Awaits, []string{"login"}) {
			t.Errorf("found %+v, expected that pay is done, and shop waits for login", runs)
		}
	})
}

func TestGroupNeedsTheMostApprovals(t *testing.T) {
	inTown(t, 2, func(w *town) {
		w.begin(Switchover)
		w.give("ann", "confirm")
		w.expect("login requested, shop requested, pay requested, mail requested", "")
		w.expectAlarms(policy.AlarmRunNeedsApproval)
		q := request(Switchover, "city")
		q.Author = "bob"
		if same, err := w.StartGroup(w.t.Context(), q); err != nil || same.ID != w.group().ID || len(w.runs()) != 4 {
			t.Errorf("found %s and %v, expected the request of ann", same.ID, err)
		}
		w.give("bob", "confirm")
		w.expect(allDone, "login shop pay")
		if by := w.group().Runs[3].Approvers(); by != "ann and bob" {
			t.Errorf("mail was approved by %q", by)
		}
	})
}

func TestGroupWithoutApprovalsRaisesOneAlarm(t *testing.T) {
	inTown(t, 2, func(w *town) {
		w.begin(Failover)
		g := w.group()
		commands, err := g.Commands(GroupCommand{Action: "confirm", Questions: g.Questions(), SkipApprovals: true})
		w.must(err)
		for _, c := range commands {
			c.Author, c.User.Name = "root", "root"
			w.must(w.Command(w.t.Context(), c))
			time.Sleep(time.Millisecond)
		}
		w.expect(allDone, "login shop pay")
		w.expectAlarms(policy.AlarmApprovalsBypassed)
	})
}

// After a restart of its owner, an obstacle ends a run as rolled back.
func TestObstacleAfterARestartRejectsAll(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.begin(Switchover)
		w.stop()
		w.setBroken("start-pay", true)
		w.boot(w.config())
		w.expect("login rolled back, shop rolled back, pay rolled back, mail rolled back", "")
	})
}

func TestRepeatedCommandReplacesNoRun(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.setBroken("shop", true)
		w.begin(Failover)
		w.begin(Failover) // by another operator
		w.give("ann", "confirm")
		w.expect("login done, shop paused, pay running, mail done", "login shop")
		f, err := w.DryRunGroup(w.t.Context(), request(Failover, "city"))
		w.must(err)
		if f.Starts() || f.Plans[1].LeftOut != w.group().Runs[1].ID+" is moving it" {
			w.t.Errorf("found %+v", f.Plans[1])
		}
		if _, err := w.StartGroup(w.t.Context(), request(Failover, "city")); !errors.Is(err, ErrConflict) || len(w.runs()) != 4 {
			w.t.Errorf("found %v and %d runs, expected the first 4", err, len(w.runs()))
		}
	})
}

func TestPlannedGroupPausesWithoutARecord(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.begin(Switchover)
		w.stop()
		delete(w.entries, policy.EntryKey{Kind: policy.KindRun, Key: w.group().Runs[3].ID})
		w.boot(w.config())
		w.give("ann", "confirm")
		w.expect("login paused, shop paused, pay paused", "")
	})
}

func TestRescueWaitsForNoPlannedRun(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.setBroken("login", true)
		for _, q := range []Request{request(Switchover, "login"), request(Failover, "shop")} {
			_, err := w.Start(w.t.Context(), q)
			w.must(err)
			time.Sleep(10 * time.Second)
		}
		if shop := w.runs()[1]; shop.State != Done {
			w.t.Errorf("found %+v", shop)
		}
	})
}

// TestTurnToRestore has the planned runs a to f, each with one restore on the same node. f is after a.
func TestTurnToRestore(t *testing.T) {
	group := &Membership{ID: "city-1", Plans: []string{"a", "b", "c", "d", "e", "f"}}
	var runs []Run
	var places []restorer.Status
	for _, name := range group.Plans {
		runs = append(runs, Run{
			ID: name + "-1", Request: request(Switchover, name), Group: group, To: "remote", State: Running,
			Restores: []Restore{{Dataset: name}}, Steps: []StepRecord{{Step: StepCheck, Result: "ok"}},
		})
		places = append(places, restorer.Status{Dataset: name, Node: "r1", Site: "remote"})
	}
	expect := func(want string) {
		t.Helper()
		got := ""
		for i, r := range runs {
			x := &execution{run: &runs[i], cluster: Cluster{Places: func() []restorer.Status { return places }}}
			if r.Plan == "f" {
				x.plan.After = []string{"a"}
			}
			if !x.turn(StepPrepare, runs).Met {
				got += r.Plan
			}
		}
		if got != want {
			t.Errorf("found that %q wait, expected %q", got, want)
		}
	}
	expect("ef")
	runs[0].Steps = append(runs[0].Steps, StepRecord{Step: StepSync, Result: "ok"}, StepRecord{Step: StepPromote, Result: "ok"})
	runs[1].State = Paused
	expect("f") // a can still be rolled back
	runs[0].Promoting = time.Now()
	expect("")
}

// A run with a queued restore pauses only if another of its own restores has stalled.
func TestQueueIsProgress(t *testing.T) {
	x := &execution{run: &Run{ID: "p-1", To: "remote"}}
	var places []restorer.Status
	for _, name := range []string{"a", "b"} {
		choice, at := replication.Choice{Dataset: name}, replication.RestorePlace{Node: "r1", Site: "remote", Path: "/" + name}
		x.run.Restores = append(x.run.Restores, Restore{Choice: choice})
		x.plan.Restorable = append(x.plan.Restorable, replication.Dataset{Name: name, Points: &replication.Points{Places: []replication.RestorePlace{at}}})
		places = append(places, restorer.Status{Dataset: name, Node: "r1", Site: "remote", Task: &restorer.TaskStatus{Run: "p-1", Choice: choice, Phase: restorer.Preparing, Queued: true}})
	}
	x.cluster = Cluster{Places: func() []restorer.Status { return places }, State: new(town).state}
	for _, queued := range []bool{true, false} {
		places[0].Task.Queued = queued
		if c, _ := newRestores(x).(*restores).reached(t.Context(), restorer.Prepared); c.progressed != queued || !strings.Contains(c.Text, "b on r1: queued") {
			t.Errorf("with the first restore queued: %t, found %+v", queued, c)
		}
	}
}

func TestMachinesOfAGroupShareTheirHost(t *testing.T) {
	var places []restorer.Status
	var candidates []candidate
	for _, name := range []string{"login", "shop"} {
		places = append(places, restorer.Status{Dataset: name, Machine: name, Node: "r1", Site: "remote", Host: &machine.Host{Memory: 3e9}})
		needs := Restore{Dataset: name, Machine: &machine.Needs{Memory: 2e9}, Guest: Guest{Name: name}}
		candidates = append(candidates, candidate{run: Run{To: "remote"}, expected: []Restore{needs}})
	}
	r := New(Config{}, Cluster{Places: func() []restorer.Status { return places }}, nil)
	g := GroupForecast{Request: request(Switchover, "city"), Plans: []Forecast{{Steps: []ForecastStep{{}}}}, Shortages: r.groupShortages(candidates)}
	if len(g.Obstacles()) != 1 || !strings.Contains(g.Obstacles()[0], "for login and shop") || g.Starts() {
		t.Errorf("found the obstacles %q", g.Obstacles())
	}
	g.Kind = Failover
	if !g.Starts() || len(g.Consequences()) != 1 {
		t.Errorf("found %q and %q, expected only a warning for a failover", g.Obstacles(), g.Consequences())
	}
}

// The check of a plan takes seconds while a site is lost. Meanwhile, another plan declares that site lost.
func TestSiteIsDeclaredLostDuringACheck(t *testing.T) {
	inTown(t, 0, func(w *town) {
		w.rebootWith(func(c *Cluster) {
			c.State = func(ctx context.Context) (policy.Status, error) {
				s, err := w.state(ctx)
				lost := w.fails("city-a") != nil
				s.HasQuorum, s.Sites[0].Voting, s.Sites[0].Lost = lost, !lost, lost
				return s, err
			}
			c.Failover = func(ctx context.Context, r Redirection) (policy.Preview, error) {
				if r.DryRun && r.Services[0] == "shop" {
					supervise.Sleep(ctx, 5*time.Second)
				}
				if len(r.Lost) > 0 && w.fails("city-a") != nil {
					return policy.Preview{}, errors.New("site city-a was already declared lost")
				} else if len(r.Lost) > 0 && !r.DryRun {
					w.setBroken("city-a", true)
				}
				return w.redirect(ctx, r)
			}
		})
		w.begin(Failover)
		time.Sleep(10 * time.Second)
		w.give("ann", "confirm")
		w.expect(allDone, "login shop pay")
	})
}

func TestEstimateIncludesTheQueue(t *testing.T) {
	run, drill := Run{}, Run{Drill: &DrillRecord{}}
	for _, name := range strings.Split("abcdefghi", "") {
		run.Restores = append(run.Restores, Restore{Dataset: name})
		drill.Drill.Data = append(drill.Drill.Data, DrillData{Dataset: name, Took: time.Minute})
	}
	if e := run.estimate(&drill); e.Restore != 3*time.Minute {
		t.Errorf("found %s for 9 restores of a minute, expected 3m", e.Restore)
	}
}
