package notify

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// world is a node with a running notifier on a virtual clock. The test changes it between two rounds.
type world struct {
	t        *testing.T
	notifier *Notifier
	stop     func()

	mu       sync.Mutex // held by the test, except while it waits
	view     summary.Summary
	decision policy.Status
	role     Role
	rounds   int
	audit    []cluster.Record
	saved    []byte
	notices  []Notice
	slow     bool // the test reports the result of each delivery
	queue    []queued
	active   []alert.Event
}

// queued is a call of Host.Send.
type queued struct {
	alert.Event
	again  bool
	wanted func() bool
	done   func(alert.Delivery)
}

// inWorld runs a test once the start of the node is over.
func inWorld(t *testing.T, test func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, role: Role{Sent: records{}, Sends: true}, view: summary.Summary{Cluster: "prod", Node: "a1"}}
		w.decision = policy.Status{Node: "a1", HasQuorum: true, Members: []policy.MemberStatus{{Node: "a1", Reachable: true}, {Node: "b1", Reachable: true}}}
		w.mu.Lock()
		w.start()
		defer func() { w.stop() }()
		w.expect(time.Minute + roundInterval/2)
		test(w)
	})
}

func (w *world) start() {
	locked := func(f func()) {
		w.mu.Lock()
		defer w.mu.Unlock()
		f()
	}
	w.notifier = New(Host{
		Status: func(context.Context) (view summary.Summary, decision policy.Status, _ error) {
			locked(func() { view, decision, view.Now = w.view, w.decision, time.Now() })
			return view, decision, nil
		},
		Sync: func(_ context.Context, delivered map[string]policy.Sent) (role Role, _ error) {
			locked(func() {
				w.rounds++
				maps.Copy(w.role.Sent, delivered)
				role, role.Sent = w.role, maps.Clone(w.role.Sent)
			})
			return role, nil
		},
		Send: func(e alert.Event, again bool, wanted func() bool, done func(alert.Delivery)) {
			locked(func() {
				w.queue = append(w.queue, queued{e, again, wanted, done})
				if !w.slow {
					done(alert.Delivery{}) // at once, as for an event that no receiver takes
				}
			})
		},
		SetActive: func(active []alert.Event, _ bool) { locked(func() { w.active = active }) },
		Notices: func(context.Context) (list []Notice) {
			locked(func() { list = w.notices })
			return list
		},
		Audit: func(_ context.Context, list ...cluster.Record) { locked(func() { w.audit = append(w.audit, list...) }) },
		Save:  func(history []byte) { locked(func() { w.saved = history }) },
	}, time.Now())
	if err := w.notifier.History.Restore(w.saved); err != nil {
		w.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { w.notifier.Run(ctx) })
	w.stop = func() {
		w.mu.Unlock()
		defer w.mu.Lock()
		cancel()
		running.Wait()
	}
}

// expect waits, and compares the state and cause of the events that were sent meanwhile.
func (w *world) expect(d time.Duration, want ...string) []queued {
	w.t.Helper()
	w.mu.Unlock()
	synctest.Sleep(d)
	w.mu.Lock()
	var got []string
	for _, e := range w.queue {
		got = append(got, string(e.State)+" "+e.Cause)
	}
	if !slices.Equal(want, got) {
		w.t.Fatalf("found the events %q, expected %q", got, want)
	}
	sent := w.queue
	w.queue = nil
	return sent
}

func (w *world) has(problems ...summary.Problem) { w.view.Problems = problems }

// outage returns the problem of services that are down.
func outage(services ...string) summary.Problem {
	p := summary.Problem{Code: policy.AlarmServiceDown, Severity: policy.Critical, Cause: "down", Title: "Services are down"}
	for _, name := range services {
		p.Items = append(p.Items, summary.Item{Cause: "down/" + name, Name: name, Text: "503"})
	}
	return p
}

var lossyLink = summary.Problem{
	Code: policy.AlarmLinkDegraded, Severity: policy.Warning, Cause: "link/dwdm",
	Title: "Link dwdm is degraded", Reason: "loss 1 %",
	Advice:  "Call the carrier.",
	Command: "pharos links dwdm",
}

func TestFieldsOfEvents(t *testing.T) {
	inWorld(t, func(w *world) {
		check := func(found []queued, want alert.Event) {
			w.t.Helper()
			want.Cluster, want.Node = "prod", "a1"
			if diff := cmp.Diff(want, found[0].Event, cmpopts.IgnoreFields(want, "ID", "Since", "At")); diff != "" {
				w.t.Errorf("(-want +got):\n%s", diff)
			}
		}
		w.has(lossyLink)
		want := alert.Event{
			Code: policy.AlarmLinkDegraded, Severity: policy.Warning, Cause: "link/dwdm", State: alert.Raised,
			Title: "Link dwdm is degraded", Detail: "loss 1 %", Advice: "Call the carrier.", Command: "pharos links dwdm",
			Alarm: "Link dwdm is degraded: loss 1 %. Call the carrier.",
		}
		check(w.expect(time.Minute, "raised link/dwdm"), want)
		w.has()
		want.State, want.Advice, want.Command, want.Alarm = alert.Cleared, "", "", "Link dwdm is degraded: loss 1 %"
		check(w.expect(time.Minute, "cleared link/dwdm"), want)

		w.has(outage("g", "f", "e", "d", "c", "b", "a"))
		const items = "a: 503; b: 503; c: 503; d: 503; e: 503; 2 more"
		check(w.expect(time.Minute, "raised down"), alert.Event{
			Code: policy.AlarmServiceDown, Severity: policy.Critical, Cause: "down", State: alert.Raised,
			Title: "Services are down", Detail: items, Alarm: "Services are down (" + items + ")",
		})

		w.failOver("shop")
		check(w.expect(time.Minute, "happened failover"), alert.Event{
			Code: policy.AlarmFailover, Severity: policy.Warning, Cause: "failover", State: alert.Happened,
			Title: "shop failed over from city-a to city-b", Detail: "503", Alarm: "shop failed over from city-a to city-b: 503",
		})
	})
}

func (w *world) failOver(service policy.ServiceID) {
	w.decision.Services = append(slices.Clone(w.decision.Services), policy.ServiceStatus{
		Service: service, Reason: policy.MoveFailover, Moved: time.Now(), Evidence: "503", From: []policy.SiteID{"city-a"}, To: []policy.SiteID{"city-b"},
	})
}

func TestShortFaultsAndPausesAreNotSent(t *testing.T) {
	inWorld(t, func(w *world) {
		for range 3 {
			w.has(lossyLink)
			w.expect(3 * time.Second)
			w.has()
			w.expect(time.Second)
		}
		w.has(lossyLink)
		w.expect(4*time.Second, "raised link/dwdm")
		for range 3 {
			w.has()
			w.expect(5 * time.Second)
			w.has(lossyLink)
			w.expect(time.Second)
		}
		w.has()
		w.expect(6*time.Second, "cleared link/dwdm")
		w.expect(time.Hour)
	})
}

// A problem that gets worse is sent again. If it gets better, that is sent only once it has lasted.
func TestWorseProblemIsSentAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		ids := map[string]bool{}
		for i, step := range []struct {
			stage int
			lasts time.Duration
			sent  bool
		}{
			{0, 4 * time.Second, true},
			{0, time.Hour, false},
			{1, 4 * time.Second, true},
			{0, 5 * time.Minute, false},
			{1, time.Second, false},
			{0, 5 * time.Minute, false},
			{0, time.Second, true},
			{1, 4 * time.Second, true},
		} {
			w.has(summary.Problem{Cause: "link/dwdm", Stage: step.stage})
			if !step.sent {
				w.expect(step.lasts)
				continue
			}
			id := w.expect(step.lasts, "raised link/dwdm")[0].ID
			if ids[id] {
				w.t.Errorf("step %d: the event has the ID of an earlier event", i)
			}
			ids[id] = true
		}
	})
}

// Services with one cause are found to be down in different rounds.
func TestSpreadingOutageIsOneNotification(t *testing.T) {
	inWorld(t, func(w *world) {
		w.has(outage("shop"))
		w.expect(2 * time.Second)
		w.has(outage("shop", "pay"))
		w.expect(time.Minute, "raised down")
	})
}

// The end of an outage is sent once, when no service is down. A service that fails again is sent again.
func TestOutageOfSeveralServicesHasOneEnd(t *testing.T) {
	inWorld(t, func(w *world) {
		w.has(outage("shop", "pay"))
		w.expect(time.Minute, "raised down")
		w.has(outage("pay"))
		w.expect(time.Minute)
		w.has(outage("shop", "pay"))
		if e := w.expect(time.Minute, "raised down")[0]; e.Detail != "shop: 503" || w.role.Sent["down/shop"].Number != 2 {
			w.t.Errorf("found %+v with the records %+v, expected the second outage of shop", e.Event, w.role.Sent)
		}
		w.has()
		w.expect(time.Minute, "cleared down")
		if !w.role.Sent["down/shop"].Cleared || !w.role.Sent["down/pay"].Cleared {
			w.t.Errorf("the end is not recorded: %+v", w.role.Sent)
		}
	})
}

func TestUnknownIsNotCleared(t *testing.T) {
	inWorld(t, func(w *world) {
		health := func(state summary.CellState) {
			w.view.Services = []summary.Service{{Service: "shop", Cells: []summary.Cell{{Answered: true, State: state}}}}
		}
		w.has(outage("shop"), summary.Problem{Cause: "b1/disk", Reporter: "b1"})
		w.expect(time.Minute, "raised down", "raised b1/disk")
		w.has()
		health(summary.Unknown)
		w.decision.Members = []policy.MemberStatus{{Node: "b1"}}
		w.expect(time.Hour)
		health(summary.Up)
		w.expect(6*time.Second, "cleared down")
		w.decision.Members = []policy.MemberStatus{{Node: "b1", Reachable: true}}
		w.expect(6*time.Second, "cleared b1/disk")
	})
}

func TestAcknowledgedProblemIsOnlyInTheHistory(t *testing.T) {
	inWorld(t, func(w *world) {
		p := lossyLink
		p.Ack = &summary.Ack{Author: "ann"}
		w.has(p)
		w.role.Audits = true
		w.expect(time.Minute)
		events := w.notifier.History.Between(time.Time{}, time.Now(), nil)
		if len(events) != 1 || events[0].Title != p.Headline() || len(w.audit) != 1 || w.audit[0].Subject != p.Headline() {
			w.t.Errorf("found the events %+v and the audit %+v, expected the problem in both", events, w.audit)
		}
		w.has(lossyLink)
		w.expect(time.Second, "raised link/dwdm")
	})
}

// After a restart, a problem is not sent again. Its end waits for the reports of the other nodes.
func TestRestart(t *testing.T) {
	inWorld(t, func(w *world) {
		w.has(lossyLink, outage("shop"))
		w.expect(5*time.Second, "raised link/dwdm", "raised down")
		w.stop()
		w.has(outage("shop"))
		w.start()
		w.expect(29 * time.Second)
		w.expect(2*time.Second, "cleared link/dwdm")
		if events := w.notifier.History.Between(time.Time{}, time.Now(), nil); len(events) != 2 {
			w.t.Errorf("found %+v, expected each problem once", events)
		}
	})
}

func TestRejectedEventIsSentAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		w.slow = true
		w.has(lossyLink)
		first := w.expect(time.Hour, "raised link/dwdm")[0]
		first.done(alert.Delivery{Err: errors.New("404")})
		w.expect(time.Minute)
		second := w.expect(time.Second, "raised link/dwdm")[0]
		if first.again || !second.again || first.ID != second.ID || !first.wanted() {
			w.t.Errorf("found %+v and %+v, expected the same event again", first, second)
		}
		second.done(alert.Delivery{})
		first.done(alert.Delivery{Err: errors.New("the other receiver fails")})
		w.expect(time.Hour)
	})
}

// A node drops the events that wait once another node sends them. Otherwise, it would send them
// after the end of the problem.
func TestEventsAreDroppedWhenOtherNodeSends(t *testing.T) {
	inWorld(t, func(w *world) {
		w.slow = true
		w.has(lossyLink)
		e := w.expect(time.Minute, "raised link/dwdm")[0]
		w.role.Sends = false
		w.expect(time.Minute)
		if e.wanted() {
			w.t.Error("the event still waits")
		}
		w.role.Sends = true
		if next := w.expect(time.Second, "raised link/dwdm")[0]; e.wanted() || !next.wanted() {
			w.t.Error("expected only the new event to wait")
		}
	})
}

func TestProblemEndsWhileItIsSent(t *testing.T) {
	inWorld(t, func(w *world) {
		w.slow = true
		w.has(lossyLink)
		e := w.expect(4*time.Second, "raised link/dwdm")[0]
		w.has()
		w.expect(time.Minute)
		if e.wanted() {
			w.t.Error("an event waits, although it is no longer true")
		}
		e.done(alert.Delivery{})
		if !e.wanted() {
			w.t.Error("one receiver has the event, but the others do not get it")
		}
		w.expect(6*time.Second, "cleared link/dwdm")
	})
}

// Services that fail over within seconds share an event. It waits for at most causeTime.
func TestFailoversAreGrouped(t *testing.T) {
	inWorld(t, func(w *world) {
		for i := range 5 {
			w.failOver(policy.ServiceID(fmt.Sprint("s", i)))
			w.expect(2 * time.Second)
		}
		w.failOver("s5")
		if e := w.expect(time.Second, "happened failover")[0]; e.Title != "6 services failed over from city-a to city-b" {
			w.t.Errorf("found %+v", e.Event)
		}
		w.role.Sends = false
		w.failOver("s6")
		w.expect(16 * time.Minute)
		w.role.Sends = true
		w.expect(time.Minute) // the failover is too old
	})
}

func TestPollingDoesNotSpeedUpNotifier(t *testing.T) {
	inWorld(t, func(w *world) {
		w.rounds = 0
		for range 1000 {
			w.notifier.Offer(summary.Summary{Now: time.Now()}, policy.Status{})
			w.expect(10 * time.Millisecond)
		}
		if w.rounds < 10 || w.rounds > 12 {
			w.t.Errorf("found %d rounds in 10 s", w.rounds)
		}
	})
}

// The effects of a lost site are found before the site, and end after its return.
func TestLostSiteIsOneNotification(t *testing.T) {
	inWorld(t, func(w *world) {
		alone, link := summary.Problem{Cause: "alone", Provisional: true}, summary.Problem{Cause: "link", Provisional: true}
		site := summary.Problem{Cause: "site/a", Stage: 1, Provisional: true, Title: "a is down"}
		w.has(link)
		w.expect(12*time.Second, "raised link")
		w.has(link, alone)
		w.expect(4 * time.Second)
		site.Effects = []summary.Effect{{Cause: "alone", Text: "b runs alone"}, {Cause: "link", Text: "The link is degraded"}}
		w.has(site)
		w.expect(4 * time.Second)
		site.Stage, site.Provisional = 2, false
		w.has(site)
		if sent := w.expect(time.Minute, "raised site/a"); sent[0].Alarm != "a is down. b runs alone. The link is degraded." {
			t.Errorf("found the text %q", sent[0].Alarm)
		}
		w.has(link, alone)
		w.expect(50*time.Second, "cleared site/a")
		w.expect(20*time.Second, "raised alone")
	})
}

// A receiver of critical alarms needs the change of the severity, and the end, also from another process.
func TestSeverityChangesWithinAStage(t *testing.T) {
	inWorld(t, func(w *world) {
		critical := lossyLink
		critical.Severity = policy.Critical
		step := func(d time.Duration, event string, severity, peak policy.Severity) {
			w.t.Helper()
			if e := w.expect(d, event)[0]; e.Severity != severity || e.Peak != peak {
				w.t.Errorf("found %q after %q, expected %q after %q", e.Severity, e.Peak, severity, peak)
			}
		}
		w.has(lossyLink)
		step(time.Minute, "raised link/dwdm", policy.Warning, "")
		w.has(critical)
		step(5*time.Second, "raised link/dwdm", policy.Critical, "")
		w.has(lossyLink)
		w.expect(4 * time.Minute)
		step(2*time.Minute, "raised link/dwdm", policy.Warning, policy.Critical)
		w.stop()
		w.start()
		w.has()
		w.expect(10*time.Second + roundInterval/2)
		if len(w.active) != 1 || w.active[0].Title != lossyLink.Title || w.active[0].Peak != policy.Critical {
			w.t.Errorf("active after a restart: %+v", w.active)
		}
		step(time.Minute, "cleared link/dwdm", policy.Warning, policy.Critical)
		if len(w.active) > 0 {
			w.t.Errorf("active after the end: %+v", w.active)
		}
		w.has(lossyLink)
		step(time.Minute, "raised link/dwdm", policy.Warning, "")
	})
}

func TestHistoryHasNoRawErrors(t *testing.T) {
	inWorld(t, func(w *world) {
		p := lossyLink
		p.Error, p.Detail = "dial tcp 192.0.2.1:5432: connection refused", "it was tried twice"
		p.Ack = &summary.Ack{Author: "ann"}
		w.has(p)
		w.expect(time.Minute)
		if events := w.notifier.History.Between(time.Time{}, time.Now(), nil); len(events) != 1 || events[0].Title != lossyLink.Headline() {
			w.t.Errorf("found the events %+v, expected only the title and the reason", events)
		}
	})
}
