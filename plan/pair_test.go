package plan

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func within(kind Kind, to policy.SiteID) Request {
	return Request{Kind: kind, Database: "orders", Site: to, Reason: "r"}
}

// pairNight simulates a world with a pair. The texts that night returns must contain the expected ones.
func pairNight(t *testing.T, engine database.Engine, faults []fault, night func(context.Context, *world) []string, expected ...string) {
	t.Helper()
	var texts []string
	w := simulate(t, schedule{engine: engine, pair: true, faults: faults}, nil, func(ctx context.Context, w *world) { texts = night(ctx, w) })
	w.expect(t, texts, expected...)
}

// judgePair checks that the pair is in sync with its primary at a site, and has lost no more than was stated.
func (w *world) judgePair(primary policy.SiteID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s, now := w.sites[primary], w.register()
	if !s.Writable() || !w.inSync(primary) || now.State != register.Free || now.Site != primary {
		w.violate("the pair is not in sync with the primary %s: %+v", primary, now)
	}
	for _, number := range w.Lacks(primary) {
		if x := w.Written[number]; !w.stated(x) {
			w.violate("%s lacks the write at %s", primary, x.At.Sub(w.began))
		}
	}
}

// stated reports whether the operator has accepted the loss of a write.
func (w *world) stated(x databasetest.Write) bool {
	return slices.ContainsFunc(w.accepted, func(l policy.Loss) bool {
		bounded := l.Known || l.Condition == policy.LossSourceFailed
		afterFailure := x.At.Truncate(time.Second).After(l.Failed) // a loss names the second of the failure
		return !x.At.Before(l.Since) && (!bounded || !afterFailure)
	})
}

func TestJudgeCountsOnlyTheStatedSeconds(t *testing.T) {
	at := func(d time.Duration) time.Time { return time.Date(2026, 12, 17, 3, 0, 0, 0, time.UTC).Add(d) }
	w := &world{accepted: []policy.Loss{policy.LossBetween("orders", at(2450*ms), at(2750*ms), 0)}}
	for written, want := range map[time.Duration]bool{1999 * ms: false, 2500 * ms: true, 3000 * ms: false} {
		if found := w.stated(databasetest.Write{At: at(written)}); found != want {
			t.Errorf("write at %s: found that its loss is stated: %t, expected %t", written, found, want)
		}
	}
}

// await returns the newest record of a run as soon as it matches, or after five minutes.
func (w *world) await(ctx context.Context, id string, matches func(Run) bool) (run Run) {
	for end := time.Now().Add(5 * time.Minute); !matches(run) && !past(end); time.Sleep(tick) {
		all, _ := readRecords(ctx, w.console().cluster)
		run, _ = all.find(id)
	}
	return run
}

func ended(r Run) bool { return r.State.Final() }

// confirmed starts a run, and confirms its first question without any other action.
func (w *world) confirmed(ctx context.Context, q Request) Run {
	run, err := w.console().Start(ctx, q)
	if run = w.await(ctx, run.ID, func(r Run) bool { return err != nil || r.Question != nil }); run.Question != nil {
		err = w.console().Command(ctx, Command{Run: run.ID, Action: "confirm", Question: run.Question})
		w.locked(func() { w.accepted = append(w.accepted, run.Question.Losses...) })
	}
	if err != nil {
		w.locked(func() { w.violate("%s: %v", q.command(), err) })
	}
	return run
}

func (w *world) stopServer(id policy.SiteID, d time.Duration) {
	w.locked(func() { w.sites[id].ShutDown(time.Now().Add(d)) })
}

// TestPairSwitchover goes there and back. It does not depend on the third member.
func TestPairSwitchover(t *testing.T) {
	for _, engine := range database.Engines() {
		pairNight(t, engine, nil, func(ctx context.Context, w *world) (texts []string) {
			for _, to := range []policy.SiteID{"city-b", "city-a"} {
				run := w.execute(ctx, within(Switchover, to))
				w.judgePair(to)
				if d := run.BlockedFor(); d <= 0 || d > time.Second || !run.Compared() || len(run.Confirmed) > 0 {
					t.Errorf("%s to %s: blocked writes for %s, searched %q, confirmed %v", engine, to, d, run.Searched, run.Confirmed)
				}
				texts = append(texts, recordTexts(run)...)
				w.stopServer("remote", time.Hour)
			}
			return texts
		}, "done: ", "fence ok: orders accepts no writes at city-a", "promote ok: orders accepts writes at city-b", "redirect ok: 4 of 4 nodes have the same answers",
			"protect ok: orders copied from city-b: orders at city-b waits for city-a", "done: ", "orders at city-a waits for city-b")
	}
}

func TestPairRequestsAreChecked(t *testing.T) {
	pairNight(t, database.MariaDB, nil, func(ctx context.Context, w *world) (texts []string) {
		try := func(q Request) {
			_, err := w.console().Start(ctx, q)
			texts = append(texts, fmt.Sprint(err))
		}
		try(Request{Kind: Switchover, Database: "pay", Site: "city-b", Reason: "r"})
		try(within(Switchover, "remote"))
		try(within(Failback, "city-b"))
		try(Request{Kind: Failover, Database: "orders", Site: "city-b"})
		try(within(Switchover, "city-a"))
		w.locked(func() { w.setRegister(register.Unknown) })
		try(within(Switchover, "city-b"))
		w.execute(ctx, Request{Kind: Switchover})
		try(within(Failover, "city-b"))
		return texts
	}, "there is no database pay with the key failover", `found the site "remote", expected city-a or city-b`, "found a failback of a database",
		`a failover needs a reason: pharos databases failover orders --to city-b --reason "database orders"`,
		`orders already runs at city-a: to return, run pharos databases switchover orders --to city-b --reason "return"`,
		"the pair of orders is not in sync", "orders runs at remote, in another metro")
}

// TestPairSchedules runs switchovers within the pair, and plans that leave it and return, under random faults.
func TestPairSchedules(t *testing.T) {
	tier.Soak(t, 30*time.Second, tier.AlsoTest, tier.Seeded)
	first := tier.Seed(t)
	for seed := first; seed < first+tier.Size(1, 50); seed++ {
		s := randomSchedule(seed)
		s.pair, s.kind, s.lost = true, Switchover, nil
		w := simulate(t, s, func(w *world) { w.voters.manual = true }, func(ctx context.Context, w *world) {
			at := policy.SiteID("city-a")
			for _, q := range []Request{within(Switchover, "city-b"), {Kind: Switchover}, {Kind: Failback}}[seed%2:] {
				if q.Kind == Failback && at != "remote" {
					break
				}
				run := w.execute(ctx, q)
				if !run.Moved.IsZero() {
					at = run.To
				}
				if at == "remote" && run.State == Partial && w.hasFormerPrimary(at) { // the operator has given up its copies
					break
				}
			}
			time.Sleep(15 * time.Second)
			if at != "remote" {
				w.judgePair(at)
			}
		})
		if len(w.violations) > 0 {
			t.Error(w.report())
		}
	}
}

// hasFormerPrimary reports whether a member besides the primary follows no server.
func (w *world) hasFormerPrimary(primary policy.SiteID) (found bool) {
	w.locked(func() {
		found = slices.ContainsFunc(allSites, func(id policy.SiteID) bool { return id != primary && w.sites[id].Source == "" })
	})
	return found
}

// TestPairFailover loses the primary of a pair that the voters may not fail over.
func TestPairFailover(t *testing.T) {
	for _, tt := range []struct {
		name     string
		before   func(*world)
		off      []policy.SiteID
		waits    bool
		expected []string
	}{
		{"an ordinary claim is possible", func(*world) {}, allSites[:1], false, []string{"Real data loss: none"}},
		{"the primary ran alone", func(w *world) {
			w.stopServer("city-b", 10*time.Second)
			time.Sleep(9 * time.Second)
			w.stopServer("remote", 0)
			w.locked(func() { w.sites["remote"].Source = "city-b"; w.sites["remote"].Log = w.sites["city-b"].Log })
		}, allSites[:1], true, []string{"The time at which the primary failed is unknown", "Real data loss: orders at city-a has transactions that city-b lacks"}},
		{"the voters have no majority", func(*world) {}, []policy.SiteID{"city-a", "remote"}, true, []string{"Real data loss: none"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			pairNight(t, database.PostgreSQL, nil, func(ctx context.Context, w *world) []string {
				w.locked(func() { w.voters.manual = true })
				tt.before(w)
				failed := time.Now()
				w.locked(func() {
					for _, id := range tt.off {
						w.switchOff(id)
					}
				})
				time.Sleep(voteExpiry + time.Second)
				run := w.await(ctx, w.confirmed(ctx, within(Failover, "city-b")).ID, func(r Run) bool { return !r.Moved.IsZero() })
				if took := run.Promoting.Sub(failed); tt.waits != (took >= database.QuietTime) || took > database.QuietTime+5*time.Second || !tt.waits && took > 15*time.Second {
					t.Errorf("the promotion began %s after the failure", took)
				}
				time.Sleep(2 * time.Second)
				var claimed bool
				w.locked(func() { claimed = w.register().Site == "city-b" })
				record, _ := w.console().cluster.Members.Read(ctx, "orders")
				if held := record.Held(&w.plan.Databases[0]); held == claimed || claimed != (len(tt.off) == 1) {
					t.Errorf("the register names city-b: %t; claims are forbidden: %t", claimed, held)
				}
				w.locked(w.repair)
				run = w.await(ctx, run.ID, ended)
				w.judgePair("city-b")
				return append(recordTexts(run), words.Each(run.RealLosses, func(l RealLoss) string { return "Real data loss: " + l.String() })...)
			}, tt.expected...)
		})
	}
}

// TestFailoverToReplacedPrimary must state the loss of all changes since the automatic promotion.
func TestFailoverToReplacedPrimary(t *testing.T) {
	pairNight(t, database.MariaDB, nil, func(ctx context.Context, w *world) []string {
		w.stopServer("city-a", 10*time.Second)
		time.Sleep(9 * time.Second)
		w.stopServer("city-b", time.Hour)
		time.Sleep(5 * time.Second)
		f, _ := w.console().DryRun(ctx, within(Failover, "city-a"))
		return f.Steps[0].Now.Question.Consequences()
	}, "the failover takes effect at 00:01:16 at the earliest", "orders: all changes made at city-b since 2000-01-01 00:00:04")
}

// TestAutomaticFailoverDuringPlan loses the primary before the fence of a switchover, during its fence,
// and while the failback waits for the remote member.
func TestAutomaticFailoverDuringPlan(t *testing.T) {
	for _, tt := range []struct {
		name     string
		kind     Kind
		faults   []fault
		expected []string
	}{
		{
			"before the fence", Switchover,
			[]fault{{call: "start", number: 1, effect: "restart", site: "city-a", length: 20 * time.Second}},
			[]string{"rolled back: orders has moved to city-b meanwhile (automatic failover)"},
		},
		{
			"in the fence", Switchover,
			[]fault{{call: "fence", number: 1, effect: "restart", site: "city-a", length: 20 * time.Second}},
			[]string{"rolled back: orders has moved to city-b meanwhile (automatic failover)"},
		},
		{"in protect", Failback, []fault{
			{call: "redirect", number: 2, effect: "restart", site: "remote", length: 30 * time.Second},
		}, []string{"partially done: ", "Warning: orders has moved to city-b meanwhile (automatic failover)"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			pairNight(t, database.PostgreSQL, tt.faults, func(ctx context.Context, w *world) []string {
				if tt.kind == Failback {
					w.execute(ctx, Request{Kind: Switchover})
				}
				run, _ := w.console().Start(ctx, Request{Plan: "p", Kind: tt.kind, Reason: "r"})
				if tt.kind == Failback {
					w.await(ctx, run.ID, func(r Run) bool { return r.Step == StepProtect })
					time.Sleep(5 * time.Second)
					w.locked(func() { w.switchOff("city-a") }) // with the owner, which continues the run after its return
					time.Sleep(10 * time.Second)
					w.locked(w.repair)
				}
				run = w.await(ctx, run.ID, ended)
				time.Sleep(30 * time.Second)
				w.judgePair("city-b")
				return recordTexts(run)
			}, tt.expected...)
		})
	}
}

// TestRunYieldsToAutomaticFailover loses the primary, or its whole site, while a planned run blocks the writes.
func TestRunYieldsToAutomaticFailover(t *testing.T) {
	for i, call := range []string{"lock", "fence", "store primary"} {
		for j, effect := range []string{"restart", "switch off"} {
			faults := []fault{{call: call, number: 1, effect: effect, site: "city-a", length: 10 * time.Second}}
			pairNight(t, database.Engines()[(i+j)%2], faults, func(ctx context.Context, w *world) []string {
				run, _ := w.console().Start(ctx, within(Switchover, "city-b"))
				time.Sleep(6 * time.Second)
				w.locked(func() {
					if !w.sites["city-b"].Writable() || w.Waits("city-b") {
						w.violate("%s before %s: city-b accepts no writes", effect, call)
					}
				})
				w.locked(w.repair)
				time.Sleep(30 * time.Second)
				w.await(ctx, run.ID, ended)
				w.judgePair("city-b")
				return nil
			})
		}
	}
}

// TestOutdatedRecordFencesNoPrimary gives a node the record of an earlier failover of the pair.
func TestOutdatedRecordFencesNoPrimary(t *testing.T) {
	pairNight(t, database.MariaDB, nil, func(ctx context.Context, w *world) []string {
		err := w.console().cluster.Members.RecordPromotion(ctx, &w.plan.Databases[0], replicaset.Primary{Site: "city-b", Since: time.Now()}, "machine")
		time.Sleep(5 * time.Second)
		w.judgePair("city-a")
		return []string{fmt.Sprint(err)}
	}, "<nil>")
}

// The voters repair the pair only after the step redirect.
func TestLateNodeDoesNotHoldThePair(t *testing.T) {
	pairNight(t, database.MariaDB, nil, func(ctx context.Context, w *world) []string {
		run, _ := w.console().Start(ctx, within(Switchover, "city-b"))
		w.locked(func() { w.nodes[3].otherAnswers = true })
		run = w.await(ctx, run.ID, ended)
		w.judgePair("city-b")
		return recordTexts(run)
	}, "redirect partial: 3 of 4 nodes have the same answers; still with other answers: edge-r2")
}

func TestSwitchoverNeedsVotersAndAnUndrainedTarget(t *testing.T) {
	pairNight(t, database.MariaDB, nil, func(ctx context.Context, w *world) []string {
		r := w.console()
		cfg := r.config()
		cfg.Observe = true
		r.Reconfigure(cfg)
		w.locked(func() { w.sites["city-b"].drained = true })
		if f, err := r.DryRun(ctx, within(Failover, "city-b")); err != nil || len(f.Obstacles) > 0 {
			t.Errorf("a failover has the obstacles %q, %v", f.Obstacles, err)
		}
		f, _ := r.DryRun(ctx, within(Switchover, "city-b"))
		return lines(f.Obstacles)
	}, "in mode: observe", "city-b is drained")
}

// TestSwitchoverLosesItsOwner loses the only node at the target after the promotion has started. Writes must
// continue without an operator, and at the same site after that node has returned.
func TestSwitchoverLosesItsOwner(t *testing.T) {
	const lost = 50 * time.Second
	at := func(call string, effects ...string) []fault {
		return words.Each(effects, func(e string) fault { return fault{call: call, number: 1, effect: e, site: "city-b", length: lost} })
	}
	const rolledBack = "rolled back: city-b could not be claimed"
	for i, tt := range []struct {
		faults   []fault
		primary  policy.SiteID
		expected string
	}{
		{at("claim", "crash"), "city-b", "promote ok"},
		{at("open", "crash"), "city-b", "promote ok"},
		{at("store primary", "restart"), "city-a", rolledBack},
		{at("claim", "restart", "crash"), "city-a", rolledBack},
		{at("claim", "isolate", "freeze"), "city-a", rolledBack}, // its claim is late
		{at("claim", "isolate"), "city-b", "promote ok"},         // its claim is committed
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			pairNight(t, database.Engines()[i%2], tt.faults, func(ctx context.Context, w *world) []string {
				time.Sleep(voteExpiry)
				run, _ := w.console().Start(ctx, within(Switchover, "city-b"))
				time.Sleep(pairRollbackAfter)
				w.locked(func() {
					if !w.sites[tt.primary].Writable() {
						w.violate("%s accepts no writes", tt.primary)
					}
				})
				time.Sleep(lost)
				run = w.await(ctx, run.ID, ended)
				w.judgePair(tt.primary)
				return recordTexts(run)
			}, tt.expected)
		})
	}
}

// A claim of the source may be that of another owner, which has rolled the run back.
func TestSwitchoverYieldsToTheClaimOfItsSource(t *testing.T) {
	slow := []fault{{call: "fence", number: 1, effect: "slow", length: 3 * time.Second}}
	pairNight(t, database.PostgreSQL, slow, func(ctx context.Context, w *world) []string {
		run, _ := w.console().Start(ctx, within(Switchover, "city-b"))
		time.Sleep(2 * time.Second)
		w.locked(func() { w.setRegister(register.Claimed) })
		run = w.await(ctx, run.ID, ended)
		time.Sleep(2 * time.Second)
		w.judgePair("city-a")
		return recordTexts(run)
	}, "rolled back: city-b could not be claimed")
}
