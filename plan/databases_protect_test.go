package plan

import (
	"context"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// loseRebuildSource lets city-b replace city-a, and lose its power while the voters rebuild that member.
func (w *world) loseRebuildSource() {
	w.locked(func() { w.sites["city-a"].Foreign = true })
	w.stopServer("city-a", 10*time.Second)
	w.interruptRebuild("city-b")
}

// interruptRebuild switches a site off while city-a is rebuilt from it.
func (w *world) interruptRebuild(source policy.SiteID) {
	begun := make(chan struct{})
	w.locked(func() {
		w.observe = func(p bounded.Program) {
			if p.Argv[0] == "rebuild" && p.Argv[1] == "city-a" {
				w.observe = nil
				close(begun)
			}
		}
	})
	select {
	case <-begun:
	case <-time.After(5 * time.Minute):
		w.locked(func() { w.violate("city-a is not rebuilt") })
	}
	time.Sleep(databasetest.RebuildTime / 2)
	w.locked(func() {
		w.sites["city-a"].StartsAt = time.Now().Add(24 * time.Hour) // the program has moved its data away
		w.switchOff(source)
	})
	time.Sleep(time.Minute)
}

func (w *world) leaseState() (state register.State) {
	w.locked(func() { state = w.voters.registers["orders/city-a"].State })
	return state
}

// failOverAndWait fails over to the remote site, and returns the run after it has been in its last step for some time.
func (w *world) failOverAndWait(ctx context.Context) Run {
	run := w.confirmed(ctx, Request{Plan: "p", Kind: Failover, Author: "ann", Reason: "r"})
	protects := func(r Run) bool { return r.Step == StepProtect }
	w.await(ctx, run.ID, protects)
	time.Sleep(time.Minute)
	return w.await(ctx, run.ID, protects)
}

// The voters do nothing while the primary is outside the pair, so the run must finish their rebuild.
func TestRunFinishesRebuildOfVoters(t *testing.T) {
	for _, engine := range database.Engines() {
		pairNight(t, engine, nil, func(ctx context.Context, w *world) []string {
			w.loseRebuildSource()
			run := w.failOverAndWait(ctx)
			w.locked(func() {
				if s := w.sites["city-a"]; !s.Up() || s.Source != "remote" {
					t.Errorf("%s: city-a runs: %t, and follows %q, expected a replica of remote", engine, s.Up(), s.Source)
				}
			})
			if w.leaseState() == register.Claimed {
				t.Errorf("%s: the voters still know of a rebuild of city-a", engine)
			}
			w.locked(w.repair)
			return recordTexts(w.await(ctx, run.ID, ended))
		}, "orders, photos copied from remote")
	}
}

// The remote site is lost while a run rebuilds city-a from it. The next run moves to city-b.
func TestVotersFinishRebuildOfRun(t *testing.T) {
	pairNight(t, database.PostgreSQL, nil, func(ctx context.Context, w *world) []string {
		w.locked(func() { w.sites["city-a"].Foreign = true })
		w.confirmed(ctx, Request{Plan: "p", Kind: Failover, Author: "ann", Reason: "r"})
		w.interruptRebuild("remote")
		run := w.confirmed(ctx, Request{Plan: "p", Kind: Failback, Unplanned: true, Site: "city-b", Author: "ann", Reason: "r"})
		time.Sleep(3 * time.Minute)
		w.locked(func() {
			if !w.inSync("city-b") {
				t.Errorf("city-a runs: %t, expected the replica of city-b", w.sites["city-a"].Up())
			}
		})
		w.locked(w.repair)
		return recordTexts(w.await(ctx, run.ID, ended))
	}, "orders at city-b waits for city-a")
}

// A rebuild can fail before it stops its server, so that member can still be promoted.
func TestRunEndsLeaseOfTarget(t *testing.T) {
	pairNight(t, database.MariaDB, nil, func(ctx context.Context, w *world) []string {
		w.execute(ctx, Request{Kind: Switchover})
		if err := w.console().cluster.Members.Rejoin(&w.plan.Databases[0], "city-a", nil).ClaimLease(ctx); err != nil {
			t.Fatal(err)
		}
		run := w.execute(ctx, Request{Kind: Failback, Site: "city-a"})
		if w.leaseState() == register.Claimed {
			t.Error("the voters still know of a rebuild of the primary")
		}
		return recordTexts(run)
	}, "orders at city-a waits for city-b")
}

// A run calls no rebuild program for a server that an operator has stopped, or for a host that does not answer.
func TestRunLeavesOtherStoppedServers(t *testing.T) {
	for name, stop := range map[string]func(*world){
		"an operator has stopped it": func(w *world) {
			w.stopServer("city-a", 24*time.Hour)
			time.Sleep(time.Minute)
			w.locked(func() { w.switchOff("city-b") })
		},
		"its host is cut off": func(w *world) {
			w.loseRebuildSource()
			w.locked(func() {
				for _, n := range w.nodes {
					n.misses = map[policy.SiteID]time.Time{"city-a": time.Now().Add(24 * time.Hour)}
				}
			})
		},
	} {
		pairNight(t, database.PostgreSQL, nil, func(ctx context.Context, w *world) []string {
			stop(w)
			time.Sleep(voteExpiry + time.Second)
			w.locked(func() {
				w.observe = func(p bounded.Program) {
					if p.Argv[0] == "rebuild" {
						t.Errorf("%s: found the call %q, expected none", name, p.Argv)
					}
				}
			})
			return recordTexts(w.failOverAndWait(ctx))
		}, "orders at city-a is unreachable")
	}
}
