package failover

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
)

func simulate(t *testing.T, name string, prepare, play func(*simulation)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { play(newSimulation(t, prepare)) })
	})
}

var (
	errFull     = &database.Error{Fault: database.Refused, Err: errors.New("too many connections")}
	errRejected = &database.Error{Fault: database.LoginRejected, Err: errors.New("no such account")}
)

func counting(w *simulation) { w.useEngine(database.MariaDB) }

// after makes a change, and lets time pass.
func (w *simulation) after(d time.Duration, change func()) {
	w.change(change)
	time.Sleep(d)
}

// expect checks the number of promotions, and the longest gap between writes.
func (w *simulation) expect(promotions int, gap time.Duration) {
	w.t.Helper()
	w.change(func() {
		if len(w.reports) != promotions || w.gap > gap {
			w.t.Errorf("found a gap of %s and the promotions %+v, expected at most %s and %d promotions", w.gap, w.reports, gap, promotions)
		}
	})
}

func (w *simulation) expectObstacle(node policy.SiteID, reason Reason, down bool) {
	w.t.Helper()
	s := w.status(node)
	if !slices.ContainsFunc(s.Obstacles, func(o Obstacle) bool { return o.Reason == reason }) || s.Down.IsZero() == down {
		w.t.Errorf("%s has the status %+v, expected the obstacle %s and down = %t", node, s, reason, down)
	}
}

func (w *simulation) require(what string, holds func() bool) {
	w.t.Helper()
	w.change(func() {
		if !holds() {
			w.t.Errorf("expected that %s; the register is %+v", what, w.register)
		}
	})
}

func (w *simulation) repair() {
	clear(w.cuts)
	for site, s := range w.servers {
		s.Frozen, s.Refusal, s.DiskStuck, s.DiskFull = false, nil, false, false
		w.set.Start(site)
	}
	w.startNodes()
}

func (w *simulation) startNodes() {
	for _, n := range w.nodes {
		if n.stop == nil {
			w.start(n)
		}
	}
}

// truncate gives a server the data from the start of the simulation.
func (w *simulation) truncate(site policy.SiteID) {
	old := *w.servers[site]
	old.Log = old.Log[:2]
	w.servers[site].Revert(old)
}

func (w *simulation) killNodes() {
	for site := range w.nodes {
		w.kill(site)
	}
}

func TestFaults(t *testing.T) {
	const none = 2 * simStep
	for _, tc := range []struct {
		name  string
		fault func(*simulation)
		cause Cause
		gap   time.Duration
	}{
		{"primary's site dead", func(w *simulation) { w.cut(cityA, cityB, remote); w.kill(cityA); w.stop(cityA) }, NoReply, 2500 * time.Millisecond},
		{"primary's site isolated", func(w *simulation) { w.cut(cityA, cityB, remote) }, NoReply, 2500 * time.Millisecond},
		{"primary killed", func(w *simulation) { w.stop(cityA) }, NoReply, 2500 * time.Millisecond},
		{"primary frozen", func(w *simulation) { w.servers[cityA].Frozen = true }, NoReply, 2500 * time.Millisecond},
		{"primary can't flush", func(w *simulation) { w.servers[cityA].DiskStuck = true }, NoFlush, 13 * time.Second},
		{"primary's disk full", func(w *simulation) { s := w.servers[cityA]; s.DiskStuck, s.DiskFull, s.Refusal = true, true, errFull }, NoFlush, 13 * time.Second},
		{"primary lost its log", func(w *simulation) { w.truncate(cityA) }, ReplicaAhead, 3 * time.Second},
		{"primary empty", func(w *simulation) {
			w.servers[cityA].Revert(databasetest.Server{Foreign: true, Fenced: true, Refusal: errRejected})
		}, NoReply, 2800 * time.Millisecond},
		{"password changed", func(w *simulation) { w.servers[cityA].Refusal = errRejected; w.killNodes(); w.startNodes() }, "", none},
		{"replica dead", func(w *simulation) { w.stop(cityB) }, "", 2500 * time.Millisecond},
		{"replica frozen", func(w *simulation) { w.servers[cityB].Frozen = true }, "", 2500 * time.Millisecond},
		{"cut between the cities", func(w *simulation) { w.cut(cityA, cityB) }, "", 2500 * time.Millisecond},
		{"cut before the leader", func(w *simulation) { w.leader = cityB; w.cut(cityA, cityB) }, "", 2500 * time.Millisecond},
		{"all nodes killed", (*simulation).killNodes, "", none},
		{"no quorum", func(w *simulation) { w.kill(cityB); w.kill(remote) }, "", none},
		{"remote site cut off", func(w *simulation) { w.cut(remote, cityA, cityB) }, "", none},
		{"all voters frozen", func(w *simulation) {
			for _, n := range w.nodes {
				n.thaws = time.Now().Add(5 * time.Second)
			}
		}, "", none},
		{"all connections stalled", func(w *simulation) {
			for _, n := range w.nodes {
				n.client.Stall()
			}
		}, "", none},
		{"too many connections", func(w *simulation) {
			w.servers[cityA].Refusal = errFull
			w.killNodes()
			w.start(w.nodes[cityB])
			w.start(w.nodes[remote])
		}, "", none},
	} {
		for engine, prepare := range map[string]func(*simulation){"positions": nil, "counts": counting} {
			simulate(t, tc.name+"/"+engine, prepare, func(w *simulation) {
				w.after(max(7*time.Second, tc.gap+time.Second), func() { tc.fault(w) })
				primary, promotions := cityA, 0
				if tc.cause != "" {
					primary, promotions = cityB, 1
					w.require("the report has the cause and the outage", func() bool {
						return len(w.reports) == 1 && w.reports[0].Cause == tc.cause && (w.reports[0].Opened.Sub(w.reports[0].Failed)-w.gap).Abs() < flushInterval
					})
				}
				w.change(w.repair)
				w.awaitSync(primary)
				w.expect(promotions, tc.gap)
			})
		}
	}
}

func TestOneVoterCantHideAStuckDisk(t *testing.T) {
	for _, site := range []policy.SiteID{cityA, cityB, remote} {
		simulate(t, string(site), nil, func(w *simulation) {
			w.after(5*time.Second, func() { w.nodes[site].client.Refusal = errRejected })
			w.after(14*time.Second, func() { w.servers[cityA].DiskStuck = true })
			w.expect(1, 13*time.Second)
		})
	}
}

// Once a voter that can't reach the primary has joined in, its flush fails for good. So the others flush each time.
func TestSlowFlushIsNoFailureBesideACutVoter(t *testing.T) {
	for pause := range 4 {
		simulate(t, fmt.Sprint(pause), nil, func(w *simulation) {
			w.after(5*time.Second, func() { w.cut(remote, cityA); w.servers[cityA].DiskStuck = true })
			w.after(15*time.Second+time.Duration(pause)*flushInterval/4, func() { w.servers[cityA].DiskStuck = false })
			w.after(flushLimit-time.Second/2, func() { w.servers[cityA].DiskStuck = true })
			w.after(5*time.Second, func() { w.servers[cityA].DiskStuck = false })
			w.expect(0, flushLimit)
		})
	}
}

func TestIdlePrimaryIsClaimedBeforeTheFirstCommit(t *testing.T) {
	simulate(t, "replica frozen", counting, func(w *simulation) {
		w.after(5*time.Second, func() { w.idle = true })
		w.require("an idle pair is left alone", func() bool { return w.register.Token.Index == 1 })
		w.after(5*time.Second, func() { w.servers[cityB].Frozen = true })
		w.after(time.Second, func() { w.idle = false })
		w.expect(0, 2*simStep)
	})
}

func TestStaleReplicaIsNotPromoted(t *testing.T) {
	simulate(t, "primary ran alone", nil, func(w *simulation) {
		w.after(4*time.Second, func() { w.cut(cityB, cityA, remote) })
		w.after(5*time.Second, func() { w.stop(cityA); clear(w.cuts) })
		w.expectObstacle(cityB, RunsAlone, true)
		w.expect(0, time.Hour)
		w.require("city-b is a replica", func() bool { return w.servers[cityB].Source == cityA })
	})
	simulate(t, "majority returns after a minute", nil, func(w *simulation) {
		w.after(syncExpiry, func() { w.stop(cityA); w.kill(cityA); w.kill(remote) })
		w.after(5*time.Second, func() { w.start(w.nodes[remote]) })
		w.expectObstacle(remote, NotInSyncLately, true)
		w.expect(0, time.Hour)
	})
	simulate(t, "all voters restarted", nil, func(w *simulation) {
		w.after(5*time.Second, func() { w.killNodes(); w.repair(); w.stop(cityA) })
		w.expectObstacle(cityB, NotInSyncLately, true)
		w.expect(0, time.Hour)
	})
}

func TestRevertedPrimaryThatHasWrittenPastItsPosition(t *testing.T) {
	simulate(t, "after a restart", func(w *simulation) { w.set.Segment = 1000 }, func(w *simulation) {
		w.after(4*time.Second, func() {
			w.truncate(cityA)
			w.stop(cityA)
			w.set.Start(cityA)
			for range 100 {
				w.set.Commit(cityA, false)
			}
			w.idle = true
		})
		w.expectObstacle(cityB, Diverged, true)
		w.require("city-a is fenced", func() bool { return w.servers[cityA].Fenced })
	})
}

func TestRevertedReplicaIsNotPromoted(t *testing.T) {
	simulate(t, "the primary dies before it has caught up", nil, func(w *simulation) {
		time.Sleep(3 * time.Second)
		w.after(6*time.Second, func() { w.truncate(cityB); w.stop(cityA) })
		w.expectObstacle(cityB, Incomplete, true)
		w.expect(0, time.Hour)
	})
}

func TestReplicaDiesWhileAllNodesAreDown(t *testing.T) {
	simulate(t, "city-b", nil, func(w *simulation) {
		w.after(5*time.Second, func() { w.killNodes(); w.stop(cityB) })
		w.after(10*time.Second, func() { w.start(w.nodes[cityA]); w.start(w.nodes[remote]) })
		w.require("city-a is fenced while a voter is missing", func() bool { return w.servers[cityA].Fenced })
		w.after(4*time.Second, w.startNodes)
		w.require("city-a runs alone", func() bool { return time.Since(w.written) <= simStep })
	})
}

func TestReplayedSightingsDoNotCount(t *testing.T) {
	simulate(t, "after a restart", nil, func(w *simulation) {
		var o *owner
		w.change(func() { o = w.nodes[cityA].manager.owner("orders") })
		recorded := o.watcher.message("city-b", sighting{Database: "orders", Members: map[policy.SiteID]memberSighting{cityA: {}, cityB: {}}})
		w.after(syncExpiry, func() { w.killNodes(); w.stop(cityA) })
		w.after(time.Second, func() { w.start(w.nodes[cityB]); w.start(w.nodes[remote]) })
		w.nodes[cityB].manager.Receive("city-a", recorded)
		time.Sleep(5 * time.Second)
		w.expectObstacle(cityB, NotInSyncLately, true)
		w.expect(0, time.Hour)
	})
}

func TestOnlyTheOtherMemberKeepsThePairInSync(t *testing.T) {
	for engine, prepare := range map[string]func(*simulation){"positions": nil, "counts": counting} {
		for name, sites := range map[string][]policy.SiteID{"replication cut": {cityA}, "replica isolated": {cityA, remote}} {
			simulate(t, name+"/"+engine, prepare, func(w *simulation) {
				w.after(5*time.Second, func() { w.servers[cityA].Third = true; w.cut(cityB, sites...) })
				w.after(5*time.Second, func() { w.stop(cityA); clear(w.cuts) })
				w.expectObstacle(cityB, RunsAlone, true)
				w.expect(0, time.Hour)
			})
		}
		simulate(t, "one voter can't reach the replica/"+engine, prepare, func(w *simulation) {
			w.expectNoClaim(func() { w.cut(remote, cityB) })
		})
	}
	simulate(t, "no voter reaches a replica that the primary names", nil, func(w *simulation) {
		w.expectNoClaim(func() { w.servers[cityB].Hidden = true })
	})
}

// expectNoClaim checks that a fault does not change the register. At the start, two voters can each have released it.
func (w *simulation) expectNoClaim(fault func()) {
	w.t.Helper()
	var before register.Register
	w.after(10*time.Second, func() { before = w.register; fault() })
	w.require("nothing is claimed", func() bool { return before.State == register.Free && w.register == before })
}

func TestPrimaryIsFencedWhileItsClaimFails(t *testing.T) {
	for engine, prepare := range map[string]func(*simulation){"positions": nil, "counts": counting} {
		simulate(t, engine, prepare, func(w *simulation) {
			w.after(5500*time.Millisecond, func() { w.kill(cityB); w.kill(remote); w.servers[cityB].Frozen = true })
			for range 10 {
				w.require("city-a is fenced", func() bool { return w.servers[cityA].Fenced })
				time.Sleep(300 * time.Millisecond)
			}
			w.after(3*time.Second, func() { w.servers[cityB].Frozen = false })
			w.require("city-a is open without a majority", func() bool { return time.Since(w.written) <= simStep })
		})
	}
}

func TestMaxPerHour(t *testing.T) {
	simulate(t, "1", func(w *simulation) { w.db.Failover.MaxPerHour = 1 }, func(w *simulation) {
		w.after(4*time.Second, func() { w.stop(cityA) })
		w.after(5*time.Second, w.repair)
		w.after(4*time.Second, func() { w.stop(cityB) })
		w.expectObstacle(cityA, TooOften, true)
		w.expect(1, time.Hour)
	})
}

func TestReportFromAClockThatIsAhead(t *testing.T) {
	simulate(t, "neither counts nor replaces the next", func(w *simulation) {
		w.db.Failover.MaxPerHour = 1
		w.reports = []Report{{ID: "ahead", To: cityB, Opened: time.Now().Add(24 * time.Hour)}}
	}, func(w *simulation) {
		w.after(4*time.Second, func() { w.stop(cityA) })
		w.expect(2, 3*time.Second)
	})
}

func TestDrainedReplicaCanBeStopped(t *testing.T) {
	simulate(t, "city-b", nil, func(w *simulation) {
		w.after(3*time.Second, func() { w.facts.drained = []policy.SiteID{cityB} })
		w.after(3*time.Second, func() { w.stop(cityB) })
		w.after(3*time.Second, w.repair)
		w.require("city-a still runs alone", func() bool { return w.register.State == register.Claimed })
		w.change(func() { w.facts.drained = nil })
		w.awaitSync(cityA)
		w.expect(0, 2*simStep)
	})
}

// Each failure interrupts an owner one change later than the last: in the claim, the report, the rejoin and the release.
func TestOwnersStopAtEachStep(t *testing.T) {
	for _, freeze := range []bool{false, true} {
		simulate(t, fmt.Sprint("freeze=", freeze), nil, func(w *simulation) {
			primary := cityA
			for n, interrupted := 1, true; interrupted; n++ {
				changes := 0
				w.after(6*time.Second, func() {
					w.stop(primary)
					w.gap = 0
					w.beforeChange = func(node *simNode) {
						if changes++; changes == n && freeze {
							node.thaws = time.Now().Add(6 * time.Second)
						} else if changes == n {
							w.kill(node.site)
						}
					}
				})
				w.expect(n, 5*time.Second)
				w.after(3*time.Second+databasetest.RebuildTime, w.repair)
				w.change(w.repair)
				primary = w.db.Failover.Other(primary)
				w.awaitSync(primary)
				w.change(func() { interrupted = changes >= n })
				w.expect(n, 5*time.Second)
			}
		})
	}
}

// A voter stalls before its release, and another one does the work. The primary is lost at each later change of the first.
func TestLateReleaseLeavesTheReplicaAlone(t *testing.T) {
	for last := 2; last <= 8; last++ {
		simulate(t, fmt.Sprint("change ", last), counting, func(w *simulation) {
			var late *simNode
			changes := 0
			w.after(10*time.Second, func() {
				w.servers[cityB].Boots++ // the register no longer describes the replica
				w.beforeChange = func(node *simNode) {
					if late == nil {
						late, node.thaws = node, time.Now().Add(quick-simStep)
					}
					if node != late {
						return
					}
					if changes++; changes == last {
						w.stop(cityA)
					}
				}
			})
			w.after(10*time.Second, func() { w.stop(cityA) })
			w.expect(1, 5*time.Second)
		})
	}
}

func TestRunKeepsFormerPrimary(t *testing.T) {
	simulate(t, "until it has searched its log", counting, func(w *simulation) {
		w.after(5*time.Second, func() { w.stop(cityA); w.kept = cityA })
		w.after(10*time.Second, w.repair)
		w.require("city-b still runs alone", func() bool { return w.register.State == register.Claimed })
		w.after(20*time.Second, func() { w.kept = "" })
		w.require("the pair is in sync", func() bool { return w.register.State == register.Free })
	})
}

// promoteLate completes a promotion that the register does not name. The member gets a timeline of its own.
func (w *simulation) promoteLate(site policy.SiteID, waits bool) {
	w.set.MakePrimary(site)
	if !waits {
		w.servers[site].Required = 0
	}
}

func TestSecondPrimaryThatWaitsIsRebuilt(t *testing.T) {
	simulate(t, "free register", nil, func(w *simulation) {
		w.after(4*time.Second, func() { w.promoteLate(cityB, true) })
		w.awaitSync(cityA)
		w.expect(0, 2500*time.Millisecond)
	})
}

func TestVotersRememberThatThePrimaryDidNotWait(t *testing.T) {
	simulate(t, "it dies before the majority returns", nil, func(w *simulation) {
		w.after(2*time.Second, func() { w.kill(cityA); w.kill(remote); w.servers[cityB].Frozen = true })
		w.after(2*time.Second, func() { w.servers[cityA].Required = 0 })
		w.after(time.Second, func() { w.stop(cityA); w.servers[cityB].Frozen = false })
		w.after(5*time.Second, func() { w.start(w.nodes[remote]) })
		w.after(5*time.Second, func() { w.kill(cityB); w.start(w.nodes[cityA]) }) // neither voter has seen it itself
		w.expectObstacle(cityA, RunsAlone, true)
		w.expect(0, time.Hour)
	})
	simulate(t, "it waits again", nil, func(w *simulation) {
		w.after(2*time.Second, func() { w.kill(cityA); w.kill(remote); w.servers[cityA].Required = 0 })
		w.after(time.Second, func() { w.servers[cityA].Required = 1 })
		w.after(5*time.Second, w.repair)
		w.awaitSync(cityA)
	})
}

func TestOldCopyOfThePrimaryDoesNotReplaceTheReplica(t *testing.T) {
	simulate(t, "it does not wait", nil, func(w *simulation) {
		time.Sleep(10 * time.Second)
		var rows int
		w.after(15*time.Second, func() {
			rows, w.idle = len(w.servers[cityB].Log), true
			w.truncate(cityA)
			w.servers[cityA].Required = 0
		})
		w.require("city-a is fenced, and city-b has its rows", func() bool { return w.servers[cityA].Fenced && len(w.servers[cityB].Log) == rows })
		w.expectObstacle(cityB, RunsAlone, true)
	})
}
