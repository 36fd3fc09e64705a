package plan

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

func alarmTexts(ctx context.Context, w *world, code policy.AlarmCode) (texts []string) {
	for _, a := range slices.Concat(w.console().Alarms(ctx), w.operated().guard.Alarms(ctx)) {
		if a.Code == code {
			texts = append(texts, a.Headline())
		}
	}
	return texts
}

// TestWritePassesFence commits at the source just after the promotion. The run keeps that server and
// reports the loss. The command that it names replaces the data, and ends the alarm.
func TestWritePassesFence(t *testing.T) {
	for _, engine := range database.Engines() {
		var texts []string
		w := simulate(t, schedule{engine: engine}, nil, func(ctx context.Context, w *world) {
			source, lost := w.sites["city-a"], -1
			w.running.Go(func() {
				for done := false; !done && supervise.Sleep(ctx, tick/5); {
					w.locked(func() {
						if done = w.sites["remote"].Writable(); done {
							lost = len(w.Written)
							w.Commit(source.id, true)
						}
					})
				}
			})
			run := w.execute(ctx, Request{Kind: Switchover})
			texts = append(recordTexts(run), alarmTexts(ctx, w, policy.AlarmLostTransactions)...)
			w.locked(func() {
				if !slices.Contains(source.Log, lost) || source.Writable() || len(run.Errant) != 1 {
					t.Errorf("%s: found the losses %v, expected that city-a is fenced and keeps its transaction", engine, run.Errant)
				}
			})
			w.locked(func() { source.ShutDown(time.Now().Add(5 * time.Second)) })
			f, _ := w.console().DryRun(ctx, Request{Plan: "p", Kind: Failback})
			texts = append(texts, lines(f.Obstacles)...)
			time.Sleep(10 * time.Second)
			w.execute(ctx, Request{Kind: Failover})
			if left := alarmTexts(ctx, w, policy.AlarmLostTransactions); len(left) > 0 {
				t.Errorf("%s: found the alarms %q after the repair", engine, left)
			}
			w.locked(func() {
				if source.Source != "remote" {
					t.Errorf("%s: city-a is no replica after the repair", engine)
				}
			})
		})
		w.expect(t, texts, "partially done", "Data was lost: orders at city-a has transactions that remote lacks", "make the server a replica: pharos failover p",
			"lost data: orders at city-a has transactions that remote lacks", "orders at city-a is unreachable")
	}
}

// TestErrantTransaction is an alarm, and an obstacle of planned runs only.
func TestErrantTransaction(t *testing.T) {
	var texts []string
	w := simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		w.locked(func() { w.sites["remote"].Errant = true })
		time.Sleep(replicaset.ErrantInterval)
		f, _ := w.console().DryRun(ctx, Request{Plan: "p", Kind: Switchover})
		texts = lines(f.Obstacles)
		if found := alarmTexts(ctx, w, policy.AlarmErrantTransactions); !slices.Equal(found, []string{"database orders at remote has transactions that city-a lacks: up to 7-3-1; they were committed on this replica, and its promotion would send them to all members"}) {
			t.Errorf("found the alarms %q, expected one about remote", found)
		}
		if f, _ = w.console().DryRun(ctx, Request{Plan: "p", Kind: Failover, DataLoss: true}); len(f.Obstacles) > 0 {
			t.Errorf("found the obstacles %q, expected none in a failover", f.Obstacles)
		}
		w.locked(func() { w.sites["remote"].Errant = false })
		time.Sleep(replicaset.ErrantInterval)
		if found := alarmTexts(ctx, w, policy.AlarmErrantTransactions); len(found) > 0 {
			t.Errorf("found the alarms %q after the repair", found)
		}
	})
	w.expect(t, texts, "would send these errant transactions to all members: run rebuild remote city-a")
}

// TestErrantTransactionDuringProtect raises the alarm while a run waits for a member that is down.
func TestErrantTransactionDuringProtect(t *testing.T) {
	var texts []string
	stop := fault{call: "redirect", number: 1, effect: "restart", site: "city-a", length: 2 * replicaset.ErrantInterval}
	w := simulate(t, schedule{engine: database.MariaDB, faults: []fault{stop}}, nil, func(ctx context.Context, w *world) {
		w.running.Go(func() {
			time.Sleep(replicaset.ErrantInterval / 2)
			w.locked(func() { w.sites["city-b"].Errant = true })
			time.Sleep(replicaset.ErrantInterval)
			texts = alarmTexts(ctx, w, policy.AlarmErrantTransactions)
		})
		w.execute(ctx, Request{Kind: Switchover})
	})
	w.expect(t, texts, "orders at city-b has transactions that remote lacks")
}

// TestEmptyTargetIsNotCopied replaces the new primary by an empty server before the other members follow it.
func TestEmptyTargetIsNotCopied(t *testing.T) {
	for _, engine := range database.Engines() {
		var texts []string
		empty := fault{call: "redirect", number: 1, effect: "empty", site: "remote", length: time.Second}
		w := simulate(t, schedule{engine: engine, faults: []fault{empty}}, nil, func(ctx context.Context, w *world) {
			time.Sleep(time.Second)
			if _, err := w.start(ctx, w.console(), Request{Plan: "p", Kind: Switchover, Reason: "r"}); err != nil {
				t.Error(err)
			}
			time.Sleep(25 * time.Second)
			w.locked(func() {
				if texts = []string{w.lastRun.Problem}; len(w.sites["city-a"].Log) == 0 || w.sites["city-a"].Source != "" {
					w.violate("city-a has become a replica of the empty server")
				}
			})
		})
		w.expect(t, texts, "the position of orders at remote went back")
	}
}

// TestUnsearchedSources has a failback from the remote site that has promoted its target.
func TestUnsearchedSources(t *testing.T) {
	remote := []policy.SiteID{"remote"}
	for name, tt := range map[string]struct {
		state          State
		searched       []string
		replaced, want []policy.SiteID
	}{
		"aborted":                 {state: Partial, replaced: []policy.SiteID{"city-b", "remote"}, want: remote},
		"replaced by another run": {state: Replaced, replaced: remote, want: remote},
		"searched":                {state: Partial, searched: []string{"orders"}, replaced: remote},
		"the source has rejoined": {state: Partial, replaced: []policy.SiteID{"city-b"}},
		"the run will search it":  {state: Running, replaced: remote},
	} {
		var run Run
		run.ID, run.Kind, run.From = "p-1", Failback, remote
		run.State, run.Searched = tt.state, tt.searched
		run.Steps = []StepRecord{{Step: StepPromote, Result: "ok"}}
		all := records{runs: []Run{run}, primaries: map[string]replicaset.Primary{"orders": {Site: "city-a", Run: run.ID, Replaced: tt.replaced}}}
		if found := all.runActivity("orders", "").Unsearched; !slices.Equal(found, tt.want) {
			t.Errorf("%s: found %q, expected %q", name, found, tt.want)
		}
	}
}

// TestErrantReplicaOutsideThePair can't follow the member that the voters have promoted. It keeps its row, with an alarm.
func TestErrantReplicaOutsideThePair(t *testing.T) {
	pairNight(t, database.MariaDB, nil, func(ctx context.Context, w *world) []string {
		time.Sleep(time.Second)
		var row int
		w.locked(func() {
			row = len(w.Written)
			w.Commit("remote", true)
		})
		w.stopServer("city-a", 10*time.Second)
		time.Sleep(replicaset.ErrantInterval + 5*time.Second)
		w.locked(func() {
			if !slices.Contains(w.sites["remote"].Log, row) {
				t.Error("remote was rebuilt, and has lost its row")
			}
		})
		return alarmTexts(ctx, w, policy.AlarmErrantTransactions)
	}, "orders at remote has transactions that city-b lacks")
}
