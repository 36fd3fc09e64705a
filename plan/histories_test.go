package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// history is a night in which a run and the voters once gave two writers, lost a row, or never ended.
type history struct {
	name    string
	needs   protection // the rule without which it fails; "" if each of two rules suffices
	engine  database.Engine
	request Request
	after   time.Duration
	faults  []fault
}

const ms = time.Millisecond

var (
	toRemote         = Request{Kind: Switchover, Plan: "p", Reason: "r"}
	failoverToRemote = Request{Kind: Failover, Plan: "p", Reason: "r"}

	pendingPromotion = []fault{
		{call: "promote", number: 1, effect: "pending", length: 2684 * ms},
		{call: "promote", number: 1, effect: "pending", length: 15455 * ms},
		{call: "tick", number: 26, effect: "restart", site: "city-a", length: 2733 * ms},
	}
	cutVoterAndCrashedOwner = []fault{
		{call: "start", number: 1, effect: "cut", node: "edge-a", length: 30 * time.Second},
		{call: "reverse", number: 1, effect: "crash", length: 25 * time.Second},
	}
	// A voter that sees the new primary keeps the fence for that reason too.
	unseenTarget = append(slices.Clone(cutVoterAndCrashedOwner),
		fault{call: "start", number: 1, effect: "miss", node: "edge-a", site: "remote", length: 30 * time.Second})
)

var histories = []history{
	{"write after a withdrawal", withoutSearchOfReplaced, database.MariaDB, within(Switchover, "city-b"), 1053 * ms, []fault{
		{call: "tick", number: 16, effect: "restart", site: "city-b", length: 1563 * ms},
		{call: "tick", number: 25, effect: "write to the replica"},
	}},
	{"reverted beside a claim", withoutFenceOfReverted, database.PostgreSQL, within(Switchover, "city-b"), 3628 * ms, []fault{
		{call: "claim", number: 1, effect: "restart", site: "city-b", length: 7179 * ms},
		{call: "tick", number: 25, effect: "revert", site: "city-a", length: 3317 * ms},
	}},
	{"takeover from old records", withoutSettledQuorum, database.MariaDB, toRemote, 3463 * ms, []fault{
		{call: "tick", number: 28, effect: "freeze", length: 13752 * ms},
		{call: "tick", number: 28, effect: "crash", length: 608 * ms},
		{call: "follow", number: 1, effect: "isolate", site: "city-a", length: 20679 * ms},
		{call: "follow", number: 1, effect: "blind", length: 2467 * ms},
		{call: "store primary", number: 2, effect: "freeze", length: 23061 * ms},
		{call: "store primary", number: 2, effect: "isolate", site: "remote", length: 16767 * ms},
	}},
	{"crash after the fence", withoutHoldRegister, database.MariaDB, within(Switchover, "city-b"), 3852 * ms, []fault{
		{call: "tick", number: 26, effect: "crash", length: 1838 * ms},
		{call: "tick", number: 26, effect: "restart", site: "city-b", length: 7280 * ms},
	}},
	{"pending promotion", withoutPendingClaims, database.PostgreSQL, toRemote, 2965 * ms, pendingPromotion},
	{"pending promotion, later request", withoutPendingClaims, database.PostgreSQL, toRemote, 6965 * ms, pendingPromotion},
	{"pending promotion, failover", withoutPendingClaims, database.PostgreSQL, failoverToRemote, 6965 * ms, pendingPromotion},
	{"cut voter, switchover", "", database.MariaDB, toRemote, 0, cutVoterAndCrashedOwner},
	{"cut voter, failover", "", database.MariaDB, failoverToRemote, 0, cutVoterAndCrashedOwner},
	{"unseen target, switchover", withoutMajorityToOpen, database.MariaDB, toRemote, 0, unseenTarget},
	{"unseen target, failover", withoutMajorityToOpen, database.MariaDB, failoverToRemote, 0, unseenTarget},
}

func (h history) play(t *testing.T, without protection) *world {
	n := jointNight{
		request: h.request, after: h.after,
		schedule: schedule{seed: 1, engine: h.engine, pair: true, faults: slices.Clone(h.faults), without: without},
	}
	return simulate(t, n.schedule, nil, func(ctx context.Context, w *world) {
		if n.has("revert") {
			w.running.Go(w.expectFenceAfterRevert)
		}
		n.play(ctx, w)
	})
}

// expectFenceAfterRevert checks a night in which city-a is reverted within 7 s, and no node has a fault.
func (w *world) expectFenceAfterRevert() {
	time.Sleep(7 * time.Second)
	var due time.Time
	w.locked(func() { due = w.reverted.Add(refenceTime) })
	time.Sleep(time.Until(due))
	w.locked(func() {
		if w.sites["city-a"].Writable() {
			w.violate("city-a accepts writes %v after its revert", refenceTime)
		}
	})
}

// TestHistories repeats each night, because the order of its goroutines differs.
func TestHistories(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoTest)
	for _, h := range histories {
		for range tier.Size(1, 20) {
			if w := h.play(t, ""); len(w.violations) > 0 {
				t.Errorf("%s: %s", h.name, w.report())
				break
			}
		}
	}
}

func TestHistoriesNeedTheirRules(t *testing.T) {
	tier.Soak(t, time.Minute)
histories:
	for _, h := range histories {
		if h.needs == "" {
			continue
		}
		for range 10 {
			if w := h.play(t, h.needs); len(w.violations) > 0 {
				t.Logf("%s: %s", h.name, w.violations[0])
				continue histories
			}
		}
		t.Errorf("%s: found no violation without the rule %q", h.name, h.needs)
	}
}

// TestFailoverWithoutAHold cuts the owner off from all voters before its fence, and then delays or crashes that owner.
func TestFailoverWithoutAHold(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoTest)
	cut := fault{call: "store run", number: 4, effect: "cut", length: 25 * time.Second}
	for _, engine := range database.Engines() {
		for _, call := range []string{"promote", "open", "reverse"} {
			for _, effect := range []string{"slow", "freeze", "crash"} {
				for i := range tier.Size(1, 10) {
					delay := fault{call: call, number: 1, effect: effect, length: time.Duration(4+i) * time.Second}
					h := history{engine: engine, request: failoverToRemote, faults: []fault{cut, delay}}
					if w := h.play(t, ""); len(w.violations) > 0 {
						t.Errorf("%s before %s: %s", effect, call, w.report())
						break
					}
				}
			}
		}
	}
}

// TestFenceThatStaysIsExplained has a failover to remote of which no voter that answers has a record. The explanation
// must outlast the minute in which the voters try to claim a member.
func TestFenceThatStaysIsExplained(t *testing.T) {
	for name, tt := range map[string]struct {
		follower policy.SiteID // of remote
		claimed  bool          // the follower
		text     string
	}{
		"no follower":      {text: "remote accepts writes, so the fence stays until all voters answer"},
		"follower":         {follower: "city-b", text: "city-b follows remote"},
		"claimed follower": {follower: "city-b", claimed: true, text: "city-b follows remote"},
	} {
		for _, engine := range database.Engines() {
			pairNight(t, engine, nil, func(ctx context.Context, w *world) (texts []string) {
				w.locked(func() { w.node("edge-r1").cutUntil = time.Now().Add(time.Hour) })
				time.Sleep(voteExpiry)
				w.locked(func() {
					w.sites["city-a"].Fenced = true
					w.sites["remote"].Log = slices.Clone(w.sites["city-a"].Log)
					w.MakePrimary("remote")
					w.sites["remote"].Fenced = false
					if tt.follower != "" {
						w.sites[tt.follower].Source = "remote"
					}
					if tt.claimed {
						w.claim(tt.follower)
					}
				})
				for _, pause := range []time.Duration{10 * time.Second, 80 * time.Second} {
					time.Sleep(pause)
					for _, a := range failover.Alarms(w.operated().overviews(), time.Now()) {
						texts = append(texts, a.Headline()+". "+a.Remedy+": "+a.Command)
						if strings.Contains(a.Command, "failover") {
							t.Errorf("%s: found the command %q, expected none that gives up the rows of remote", name, a.Command)
						}
					}
				}
				return texts
			}, "accepts no writes", tt.text)
		}
	}
}

// TestLossBesideAClaimIsUnknown cuts off city-b, which the register lets run alone. No node has a record of that.
func TestLossBesideAClaimIsUnknown(t *testing.T) {
	for _, q := range []Request{failoverToRemote, {Kind: Failback, Unplanned: true, Plan: "p"}} {
		pairNight(t, database.PostgreSQL, nil, func(ctx context.Context, w *world) []string {
			w.locked(func() {
				w.sites["city-b"].Hidden = true
				w.claim("city-b")
			})
			f, err := w.console().DryRun(ctx, q)
			return append(lines(f.Obstacles), fmt.Sprint(err))
		}, "unknown: its lag behind city-b was never measured")
	}
}

// TestPromotionThatARunHasMissed cuts city-b off with the record of its promotion, which is later than the start of the run.
// The record arrives when the operator switches that site on again.
func TestPromotionThatARunHasMissed(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoTest)
	for _, q := range []Request{toRemote, failoverToRemote} {
		for _, engine := range database.Engines() {
			for i := range tier.Size(1, 10) {
				n := randomJointNight(315000306)
				n.request, n.engine, n.after = q, engine, (4700+time.Duration(i)*100)*ms
				if w := simulate(t, n.schedule, nil, n.play); len(w.violations) > 0 {
					t.Errorf("%s: %s", q.Kind, w.report())
					break
				}
			}
		}
	}
}

// TestOwnersOfOneTerm lets two nodes take a switchover over. The records of the first, which has fenced the source,
// arrive before or after the second has rolled the run back.
func TestOwnersOfOneTerm(t *testing.T) {
	for _, unheard := range []time.Duration{0, 4200 * ms, 5 * time.Second, 12 * time.Second} {
		n := randomJointNight(331001868)
		n.faults = append(n.faults, fault{call: "fence", number: 1, effect: "cut", length: unheard})
		if w := simulate(t, n.schedule, nil, n.play); len(w.violations) > 0 {
			t.Errorf("after %s: %s", unheard, w.report())
		}
	}
}

// TestFailoverThatWasRepeated lets the record of a failover arrive after a second one has promoted the same member.
func TestFailoverThatWasRepeated(t *testing.T) {
	for _, engine := range database.Engines() {
		pairNight(t, engine, nil, func(ctx context.Context, w *world) []string {
			r, q := w.console(), within(Failover, "city-b")
			_, first, _ := r.newRun(ctx, r.config(), q)
			first.ID, first.Owner, first.Term = "orders-1", "edge-b", 1
			time.Sleep(time.Second)
			w.execute(ctx, q)
			if err := storeRecord(ctx, r.cluster, policy.KindRun, first.ID, first, first.rank(), "", "", true); err != nil {
				t.Error(err)
			}
			first = w.attendToEnd(ctx, first)
			w.judgePair("city-b")
			return recordTexts(first)
		}, "rolled back: orders has moved to city-b meanwhile (orders-")
	}
}

// TestFormerPrimaryLosesItsLastCommits has no guard. Its fence could come before the first check of a voter, and
// complete the log of the simulated server up to its former end. The remote replica still connects to that server,
// so only the voters can notice the revert.
func TestFormerPrimaryLosesItsLastCommits(t *testing.T) {
	n := randomJointNight(371049082)
	n.without = withoutGuard
	n.faults = append(n.faults, fault{call: "follow", number: 1, effect: "slow", length: 6 * time.Second})
	if w := simulate(t, n.schedule, nil, n.play); len(w.violations) > 0 {
		t.Error(w.report())
	}
}

// TestUndonePromotion turns the promoted member into a replica again, while all nodes restart and forget its position.
func TestUndonePromotion(t *testing.T) {
	for _, engine := range database.Engines() {
		pairNight(t, engine, nil, func(ctx context.Context, w *world) []string {
			w.locked(w.takeSnapshots)
			w.stopServer("city-a", 8*time.Second)
			time.Sleep(6 * time.Second)
			w.locked(func() {
				for _, n := range w.nodes {
					n.downUntil = time.Now().Add(3 * time.Second)
					n.crash()
				}
				w.sites["city-b"].Revert(w.sites["city-b"].snapshot)
			})
			time.Sleep(30 * time.Second)
			return w.criticalAlarms(ctx)
		}, "the position of city-b went back from its promotion")
	}
}

// TestFailoverAfterASwapByHand promotes the member that the record names already, because an administrator has swapped
// the roles since. That promotion takes some time, and is no revert.
func TestFailoverAfterASwapByHand(t *testing.T) {
	pending := fault{call: "promote", number: 2, effect: "pending", length: 3 * time.Second}
	pairNight(t, database.PostgreSQL, []fault{pending}, func(ctx context.Context, w *world) []string {
		w.execute(ctx, within(Switchover, "city-b"))
		w.locked(func() {
			for _, n := range w.nodes {
				n.crash()
			}
			w.MakePrimary("city-a")
			a, b := w.sites["city-a"], w.sites["city-b"]
			a.Log, a.Fenced, a.Required = b.Log, false, 1
			b.Source, w.sites["remote"].Source = "city-a", "city-a"
		})
		time.Sleep(10 * time.Second)
		w.judgePair("city-a")
		w.stopServer("city-a", 10*time.Second)
		time.Sleep(40 * time.Second)
		w.judgePair("city-b")
		if slices.ContainsFunc(w.history, func(line string) bool { return strings.Contains(line, "rewound") }) {
			w.locked(func() { w.violate("the voters have recorded a revert") })
		}
		return nil
	})
}

// TestPromotionAfterTheFenceOfAFailover has an owner that is cut off, and a primary that fails just after its fence.
// The other nodes have only the record of the voters until the run has ended.
func TestPromotionAfterTheFenceOfAFailover(t *testing.T) {
	for _, engine := range database.Engines() {
		n := lonelyFailover(engine, 15*time.Second, fault{call: "fenced", number: 1, effect: "restart", site: "city-a", length: 3 * time.Second})
		w := simulate(t, n.schedule, nil, n.play)
		if len(w.violations) > 0 {
			t.Error(w.report())
		}
		if !w.logged("promote city-b") {
			t.Errorf("%s: expected that the voters promote city-b:\n%s", engine, strings.Join(w.history, "\n"))
		}
	}
}

// TestReplicaReturnsAsAPrimaryBesideADeadOne reverts the replica to its time as the primary, while its successor is down.
func TestReplicaReturnsAsAPrimaryBesideADeadOne(t *testing.T) {
	for i, away := range []time.Duration{0, 0, 5 * time.Second, 5 * time.Second} {
		for _, engine := range database.Engines() {
			pairNight(t, engine, nil, func(ctx context.Context, w *world) []string {
				w.locked(w.takeSnapshots)
				w.execute(ctx, within(Switchover, "city-b"))
				time.Sleep(3 * time.Second)
				w.stopServer("city-b", 20*time.Second)
				w.locked(func() {
					replica := w.sites["city-a"]
					replica.Revert(replica.snapshot)
					replica.Fenced = i%2 == 1
					replica.ShutDown(time.Now().Add(away))
				})
				time.Sleep(12 * time.Second)
				alarms := w.criticalAlarms(ctx)
				time.Sleep(30 * time.Second) // a first rebuild can begin before the record asks for a full copy
				w.judgePair("city-b")
				return alarms
			}, "and is not replaced")
		}
	}
}

// TestHoldDelaysNoFailover loses the owner of a run together with the primary, before and just after the fence.
func TestHoldDelaysNoFailover(t *testing.T) {
	const lost = 40 * time.Second
	i := 0
	for _, q := range []Request{within(Switchover, "city-b"), toRemote} {
		for _, effect := range []string{"crash", "freeze"} {
			for _, call := range []string{"fence", "fenced"} {
				i++
				faults := []fault{{call: call, number: 1, effect: effect, length: lost}, {call: call, number: 1, effect: "restart", site: "city-a", length: lost}}
				pairNight(t, database.Engines()[i%2], faults, func(ctx context.Context, w *world) []string {
					run, _ := w.console().Start(ctx, q)
					w.await(ctx, run.ID, func(Run) (down bool) {
						w.locked(func() { down = !w.sites["city-a"].Up() })
						return down
					})
					time.Sleep(6*time.Second - 2*tick)
					w.locked(func() {
						if !w.sites["city-b"].Writable() || w.Waits("city-b") {
							w.violate("%s at %q: city-b accepts no writes", effect, call)
						}
					})
					return nil
				})
			}
		}
	}
}

// TestHoldOfAnUnknownRun stands for an owner that has lost its disk before its record had spread.
func TestHoldOfAnUnknownRun(t *testing.T) {
	for _, engine := range database.Engines() {
		pairNight(t, engine, nil, func(ctx context.Context, w *world) (texts []string) {
			alarms := func() {
				time.Sleep(7 * time.Second)
				for _, a := range failover.Alarms(w.operated().overviews(), time.Now()) {
					texts = append(texts, fmt.Sprint(a.Severity, ": ", a.Headline(), ". ", a.Remedy, ": ", a.Command))
				}
			}
			if err := w.console().cluster.Members.Hold(ctx, "orders", "p-lost", func(string) error { return nil }); err != nil {
				t.Error(err)
			}
			alarms()
			f, _ := w.console().DryRun(ctx, toRemote)
			texts = append(texts, lines(f.Obstacles)...)
			w.locked(func() { w.sites["city-a"].Fenced = true })
			alarms()
			w.execute(ctx, within(Failover, "city-a"))
			w.judgePair("city-a")
			if overview := w.operated().overviews()[0]; !overview.Possible() {
				t.Errorf("found %+v, expected that the failover has ended the hold", overview)
			}
			return texts
		}, "warning: database orders: the primary can't be opened or run alone automatically", "the unknown run p-lost holds orders",
			"critical: database orders: the primary at city-a accepts no writes", "pharos databases failover orders --to city-a")
	}
}

// TestVoterLiftsItsOwnFence stops the replica while the voters have no majority.
func TestVoterLiftsItsOwnFence(t *testing.T) {
	for _, engine := range database.Engines() {
		pairNight(t, engine, nil, func(_ context.Context, w *world) []string {
			expectWritable := func(want bool, when string) {
				w.locked(func() {
					if w.sites["city-a"].Writable() != want {
						w.violate("%s, city-a accepts writes: %t", when, !want)
					}
				})
			}
			w.locked(func() {
				for _, n := range w.nodes {
					n.cutUntil = time.Now().Add(time.Hour)
				}
			})
			time.Sleep(voteExpiry)
			w.stopServer("city-b", 8*time.Second)
			time.Sleep(7 * time.Second)
			expectWritable(false, "without its replica")
			time.Sleep(4 * time.Second)
			expectWritable(true, "with its replica")
			w.locked(func() { w.sites["city-a"].Fenced = true })
			time.Sleep(4 * time.Second)
			expectWritable(false, "after the fence of another node")
			return nil
		})
	}
}

func TestFailingHookIsRepeatedWithABackoff(t *testing.T) {
	unreachable := fault{call: "pause", number: 1, effect: "isolate", site: "city-b", length: time.Minute}
	w := simulate(t, schedule{engine: database.MariaDB, faults: []fault{unreachable}}, nil, func(ctx context.Context, w *world) {
		_, _ = w.console().Start(ctx, toRemote) // otherwise, there are no calls
		time.Sleep(30 * time.Second)
	})
	calls := len(slices.DeleteFunc(w.history, func(line string) bool { return !strings.Contains(line, "[pause city-b]") }))
	if calls < 5 || calls > 12 {
		t.Errorf("found %d calls in 30 s, expected 5 to 12", calls)
	}
}

// withoutRule returns a register as a world without a rule has it.
func (w *world) withoutRule(name string, r register.Register) register.Register {
	if name == replicaset.HoldName("orders") && w.without == withoutHoldRegister {
		r.Holder = ""
	}
	r.Pending = r.Pending && w.without != withoutPendingClaims
	return r
}

// ruleless is a session in a world without a rule.
type ruleless struct {
	replicaset.Session
	w    *world
	site policy.SiteID
}

func (s ruleless) Fence(ctx context.Context) (int, error) {
	var otherClaimed bool
	s.w.locked(func() {
		now := s.w.register()
		otherClaimed = now.State == register.Claimed && now.Site != s.site && s.w.sites[now.Site].Source != ""
	})
	if s.w.without == withoutFenceOfReverted && otherClaimed {
		return 0, nil
	}
	return s.Session.Fence(ctx)
}

func (s ruleless) Errant(ctx context.Context, history database.Position) (string, error) {
	var replaced bool
	s.w.locked(func() { replaced = s.w.calls["store primary"] > 0 })
	if s.w.without == withoutSearch || s.w.without == withoutSearchOfReplaced && replaced {
		return "", nil
	}
	return s.Session.Errant(ctx, history)
}

func (s ruleless) Check(ctx context.Context) (database.PairState, database.Condition, error) {
	state, c, err := s.Session.Check(ctx)
	return s.withoutIdentity(state), c, err
}

func (s ruleless) Pair(ctx context.Context) (database.PairState, error) {
	state, err := s.Session.Pair(ctx)
	return s.withoutIdentity(state), err
}

func (s ruleless) withoutIdentity(state database.PairState) database.PairState {
	if s.w.without == withoutIdentity {
		state.Identity = ""
	}
	return state
}
