package plan

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// desk is the work of operators in a world whose plan needs two of them.
type desk struct {
	*world
	t   *testing.T
	ctx context.Context
	id  string // of the last request
}

func withApprovals(t *testing.T, night func(*desk)) {
	t.Helper()
	w := simulate(t, schedule{engine: database.PostgreSQL}, func(w *world) { w.plan.Approvals = 2 }, func(ctx context.Context, w *world) {
		time.Sleep(settleTime)
		night(&desk{world: w, t: t, ctx: ctx})
	})
	if len(w.violations) > 0 {
		t.Error(w.report())
	}
}

func (d *desk) request(q Request) {
	d.t.Helper()
	q.Plan, q.Author, q.Reason = "p", cmp.Or(q.Author, "ann"), "a test"
	run, err := d.at("edge-r1").Start(d.ctx, q)
	if err != nil {
		d.t.Errorf("the request is refused: %v", err)
	}
	d.id = run.ID
	time.Sleep(3 * time.Second)
}

func (d *desk) seen(at policy.NodeID) Run {
	runs, _ := d.at(at).RunsAndRequests(d.ctx)
	run, _ := records{runs: runs}.find(d.id)
	return run
}

func (d *desk) confirm(at policy.NodeID, user string) {
	d.t.Helper()
	c := Command{Run: d.id, Action: "confirm", Author: user, User: policy.User{Name: user}, Question: d.seen(at).Question}
	if err := d.at(at).Command(d.ctx, c); err != nil {
		d.t.Errorf("the confirmation of %s is refused: %v", user, err)
	}
	time.Sleep(3 * time.Second)
}

// forge stores an approval of the present question.
func (d *desk) forge(by policy.NodeID, user string, at time.Time) {
	a := Approval{Run: d.id, User: policy.User{Name: user}, Question: *d.seen("edge-r1").Question, At: at}
	_ = storeRecord(d.ctx, Cluster{Store: func(_ context.Context, e policy.Entry, _ bool) error {
		e.Stamp = policy.Stamp{Wall: 1, Node: by}
		d.locked(func() { d.nodes[2].merge(e) })
		return nil
	}}, policy.KindApproval, a.key(), a, 0, user, "", false)
}

// waits checks that the run has not begun, and has so many approvals.
func (d *desk) waits(approvals int) {
	d.t.Helper()
	time.Sleep(reviewInterval + 3*time.Second)
	if run := d.seen("edge-r1"); run.State != Requested || len(run.Approvals) != approvals {
		d.t.Errorf("found a run that is %s (%s) with %d approvals, expected a request with %d", run.State, run.Problem, len(run.Approvals), approvals)
	}
}

func (d *desk) ends(state State, approvers string) {
	d.t.Helper()
	time.Sleep(time.Minute)
	if run := d.seen("edge-r1"); run.State != state || run.Approvers() != approvers {
		d.t.Errorf("found a run that is %s (%s), approved by %q, expected %s and %q", run.State, run.Problem, run.Approvers(), state, approvers)
	}
}

func (d *desk) alarm(code policy.AlarmCode) policy.AlarmStatus {
	list := d.at("edge-a").Alarms(d.ctx)
	return append(slices.DeleteFunc(list, func(a policy.AlarmStatus) bool { return a.Code != code }), policy.AlarmStatus{})[0]
}

func TestOneUserCountsOnce(t *testing.T) {
	withApprovals(t, func(d *desk) {
		d.request(Request{Kind: Switchover})
		d.confirm("edge-a", "ann")
		d.confirm("edge-r1", "ann")
		for _, action := range []string{"resume", "skip"} {
			if d.at("edge-a").Command(d.ctx, Command{Run: d.id, Action: action, Author: "ann"}) == nil {
				t.Errorf("%s is accepted", action)
			}
		}
		first := d.id
		d.request(Request{Kind: Switchover})
		if d.id != first {
			t.Errorf("the same command has made the second request %s", d.id)
		}
		d.waits(1)
		a := d.alarm(policy.AlarmRunNeedsApproval)
		if a.Command != "pharos plan resume "+d.id || a.Stage != 1 || !strings.Contains(a.Explanation(), "pharos switchover p") || !strings.Contains(a.Explanation(), "Confirmed by ann. 1 more operator") {
			t.Errorf("found the alarm %+v", a)
		}
		d.confirm("edge-b", "bob")
		d.ends(Done, "ann and bob")
	})
}

func TestRequestedRunHoldsNothing(t *testing.T) {
	withApprovals(t, func(d *desk) {
		d.request(Request{Kind: Failover, DataLoss: true, Author: "eve"})
		d.confirm("edge-a", "eve")
		d.waits(1)
		runs, _ := d.at("edge-a").Runs(d.ctx)
		d.locked(func() {
			if calls := d.calls["lock"] + d.calls["start"] + d.calls["pause"] + d.calls["fence"]; calls > 0 || len(runs) > 0 {
				t.Errorf("found the calls %v and the runs %v", d.calls, runs)
			}
		})
		waiting := d.id
		d.request(Request{Kind: Switchover})
		if d.seen("edge-a").LowTTL {
			t.Error("the request lowers the TTL")
		}
		d.confirm("edge-a", "ann")
		d.confirm("edge-a", "bob")
		d.ends(Done, "ann and bob")
		d.id = waiting
		d.ends(Rejected, "")
	})
}

func TestApprovalsExpire(t *testing.T) {
	withApprovals(t, func(d *desk) {
		d.request(Request{Kind: Switchover})
		d.forge("edge-a", "ann", time.Now().Add(-approvalLife+time.Minute))
		d.waits(1)
		time.Sleep(time.Minute)
		d.confirm("edge-a", "bob")
		d.waits(1)
		d.forge("edge-a", "with-a-fast-clock", time.Now().Add(24*time.Hour))
		d.forge("name-server", "invented", time.Now())
		d.waits(1)

		all, _ := readRecords(d.ctx, d.at("edge-a").cluster)
		old := all.requested[0]
		old.Started = old.Started.Add(-approvalLife)
		if state, _ := all.endOfRequest(old, d.at("edge-a").config(), false); state != Rejected {
			t.Errorf("a request without approvals is %s after an hour", state)
		}
		_ = d.at("edge-b").Command(d.ctx, Command{Run: d.id, Action: "abort", Author: "ann"})
		d.ends(RolledBack, "")
	})
}

func TestChangedPlanVoidsApprovals(t *testing.T) {
	withApprovals(t, func(d *desk) {
		d.request(Request{Kind: Switchover})
		d.confirm("edge-a", "ann")
		cfg := d.at("edge-r1").config()
		cfg.Plans = slices.Clone(cfg.Plans)
		cfg.Plans[0].Digest[0]++
		cfg.Plans[0].Approvals = 0 // the request keeps its number
		d.at("edge-r1").Reconfigure(cfg)
		d.confirm("edge-a", "bob") // before the question is renewed
		d.waits(0)
		d.confirm("edge-a", "bob")
		d.waits(1)
		d.confirm("edge-a", "ann")
		d.ends(Done, "bob and ann")
	})
}

// TestOnlyAnotherQuestionVoidsApprovals has a loss whose text changes with each write, until the source fails.
func TestOnlyAnotherQuestionVoidsApprovals(t *testing.T) {
	withApprovals(t, func(d *desk) {
		d.request(Request{Kind: Failover, DataLoss: true})
		d.confirm("edge-r1", "ann")
		before := d.seen("edge-r1").Question.Sentences()
		d.waits(1)
		if slices.Equal(before, d.seen("edge-r1").Question.Sentences()) {
			t.Errorf("the question is still %q", before)
		}
		d.locked(func() { d.switchOff("city-a") })
		d.waits(0)
	})
}

func TestApprovalsAcrossACut(t *testing.T) {
	for second, done := range map[string]bool{"ann": false, "bob": true} {
		withApprovals(t, func(d *desk) {
			d.request(Request{Kind: Switchover})
			d.locked(func() { d.nodes[0].cutUntil = time.Now().Add(12 * time.Second) })
			d.confirm("edge-a", "ann")
			d.confirm("edge-r1", second)
			if a, r := d.seen("edge-a"), d.seen("edge-r1"); len(a.Approvals) != 1 || len(r.Approvals) != 1 || r.State != Requested {
				t.Errorf("found %d and %d approvals during the cut, and the state %s", len(a.Approvals), len(r.Approvals), r.State)
			}
			if done {
				d.ends(Done, "ann and bob")
			} else {
				d.waits(1)
			}
		})
	}
}

func TestApprovalsEndWithTheOutage(t *testing.T) {
	withApprovals(t, func(d *desk) {
		d.locked(func() { d.switchOff("city-a"); d.switchOff("city-b") })
		time.Sleep(voteExpiry + tick)
		for _, n := range d.nodes[2:] { // without data, the recovery only makes the question smaller
			cfg := d.at(n.Name).config()
			cfg.Plans = slices.Clone(cfg.Plans)
			cfg.Plans[0].Databases, cfg.Plans[0].Datasets = nil, nil
			d.at(n.Name).Reconfigure(cfg)
		}
		d.request(Request{Kind: Failover})
		d.confirm("edge-r1", "ann")
		d.waits(1)
		d.locked(d.repair)
		d.waits(0)
	})
}

func TestApprovalsOfTwinRequests(t *testing.T) {
	withApprovals(t, func(d *desk) {
		d.locked(func() { d.nodes[3].cutUntil = time.Now().Add(2 * time.Second) })
		twin, _ := d.at("edge-r2").Start(d.ctx, Request{Plan: "p", Kind: Switchover, Author: "bob", Reason: "a test"})
		time.Sleep(tick)
		d.request(Request{Kind: Switchover})
		if d.id == twin.ID {
			t.Error("the cut has not separated the requests")
		}
		d.confirm("edge-r1", "ann")
		newer := d.id
		d.id = twin.ID
		d.confirm("edge-r2", "bob")
		d.ends(Done, "ann and bob")
		d.id = newer
		d.ends(Rejected, "")
	})
}

func TestOneRequestForApprovalsOfEachAuthor(t *testing.T) {
	withApprovals(t, func(d *desk) {
		ahead := Run{ID: "p-0", Plan: "p", Kind: Failback, From: allSites[2:], To: "city-a", State: Done, Steps: []StepRecord{{}}, Started: time.Now().AddDate(1, 0, 0)}
		_ = storeRecord(d.ctx, d.at("edge-r1").cluster, policy.KindRun, ahead.ID, ahead, 0, "ann", "a wrong clock", false)
		d.request(Request{Kind: Failover, DataLoss: true})
		first := d.id
		d.request(Request{Kind: Switchover})
		d.waits(0)
		d.id = first
		d.ends(RolledBack, "")
	})
}

func TestBreakGlassOfApprovals(t *testing.T) {
	withApprovals(t, func(d *desk) {
		d.request(Request{Kind: Switchover, SkipApprovals: true})
		d.ends(Done, "ann with --break-glass approvals")
		if a := d.alarm(policy.AlarmApprovalsBypassed); !strings.Contains(a.Explanation(), d.id+", by ann") {
			t.Errorf("found the alarm %+v", a)
		}
		d.request(Request{Kind: Failback})
		d.waits(0)
		_ = d.at("edge-a").Command(d.ctx, Command{Run: d.id, Action: "confirm", Author: "root", User: policy.User{Name: "root"}, Question: d.seen("edge-a").Question, SkipApprovals: true})
		d.ends(Done, "root with --break-glass approvals")
	})
}

func TestRunFromANodeWithoutTheRuleIsRejected(t *testing.T) {
	withApprovals(t, func(d *desk) {
		cfg := d.at("edge-a").config()
		cfg.Plans = slices.Clone(cfg.Plans)
		cfg.Plans[0].Approvals = 0
		d.at("edge-a").Reconfigure(cfg)
		run, _ := d.at("edge-a").Start(d.ctx, Request{Plan: "p", Kind: Switchover, Author: "ann", Reason: "a test"})
		d.id = run.ID
		d.ends(Rejected, "")
	})
}

func TestLaterQuestionsNeedApprovals(t *testing.T) {
	now, cfg := time.Now(), Config{Nodes: allNodes}
	m := newMachine(Run{ID: "p-1", Kind: Failover, Sequence: moveSequence, State: Running, Step: StepSync}, Plan{Approvals: 2})
	all := records{approvals: map[string][]Approval{}}
	asks := Condition{Question: &Question{Losses: []policy.Loss{{Object: "orders"}}}}
	approve := func(user string) {
		all.approvals[m.ID] = append(all.approvals[m.ID], Approval{User: policy.User{Name: user}, Question: *m.Question, At: now, node: "edge-a"})
		m.Approved(all.approvalsOf(&m.Run, cfg, now), now)
	}
	m.Checked(asks, now)
	m.Obey(Command{Action: "confirm", Question: m.Question}, policy.Stamp{Wall: 1}, now) // a plain confirmation, instead of an approval
	approve("ann")
	if len(m.Confirmed) > 0 {
		t.Fatalf("one operator has confirmed %+v", m.Confirmed)
	}
	approve("bob")
	if len(m.Confirmed) != 2 {
		t.Fatalf("found the confirmations %+v, expected two", m.Confirmed)
	}
	m.Checked(asks, now)
	approve("ann")
	if m.Question == nil {
		t.Error("an approval of the earlier question has counted again")
	}
}

func TestEveryTimeOfARequestIsShownAndApproved(t *testing.T) {
	plain := (&Run{}).withTerms(&Question{}, Plan{Approvals: 2}, false)
	for field := range reflect.TypeFor[Request]().Fields() {
		if field.Type != reflect.TypeFor[time.Time]() {
			continue
		}
		var run Run
		reflect.ValueOf(&run.Request).Elem().FieldByIndex(field.Index).Set(reflect.ValueOf(time.Date(2026, 12, 17, 3, 12, 39, 0, time.UTC)))
		if q := run.withTerms(&Question{}, Plan{Approvals: 2}, false); plain.answers(*q) || !strings.Contains(q.Method, "2026-12-17 03:12:39") {
			t.Errorf("%s: found the question %q with the terms %+v", field.Name, q.Method, q.Terms)
		}
	}
}

// One endpoint that works is no proof that the other services or the database do.
func TestQuestionDeniesNoFailure(t *testing.T) {
	q := (&Run{}).withTerms(&Question{}, Plan{Approvals: 2}, true)
	if strings.Contains(q.Method, "No failure") || !strings.Contains(q.Method, "may still work") {
		t.Errorf("found %q", q.Method)
	}
}

// The command restore starts a run of the kind failover, for a dataset or for a plan.
func TestSecondOperatorReadsOfARestore(t *testing.T) {
	for _, q := range []Request{{Kind: Failover, Dataset: "uploads"}, {Kind: Failover, Plan: "rewind"}} {
		q.Reason = "INC-7"
		run := Run{ID: "rewind-1", Request: q, Author: "ann", From: []policy.SiteID{"city-a"}, To: "city-a"}
		run.Question = run.withTerms(&Question{}, Plan{Approvals: 2}, true)
		a := run.approvalAlarm(policy.AlarmStatus{})
		if text := a.Headline(); strings.Contains(text, "failover") || !strings.Contains(text, "ann has requested: pharos restore ") {
			t.Errorf("found %q", text)
		}
	}
}
