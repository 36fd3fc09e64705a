package plan

import (
	"context"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy/words"
)

func withEvents(w *world) {
	w.sites["city-a"].Events = database.Events{Scheduler: true, Enabled: []string{"bill"}, Disabled: []string{"purge"}}
	w.sites["remote"].Events = database.Events{Scheduler: true, Replicated: []string{"bill", "purge"}}
}

// TestReview checks that later harm stops a switchover, but not a failover.
func TestReview(t *testing.T) {
	var planned Forecast
	var texts []string
	w := simulate(t, schedule{engine: database.MariaDB}, withEvents, func(ctx context.Context, w *world) {
		w.locked(func() {
			w.sites["city-a"].Review.LeftBehind = []string{"tables", "slots"}
			w.sites["remote"].Review = database.Review{Obstacles: []words.Obstacle{words.NewObstacle("read_only", "remove it")}, LeftBehind: []string{"tables"}}
			w.sites["remote"].Events.Scheduler = false
		})
		planned, _ = w.console().DryRun(ctx, Request{Plan: "p", Kind: Switchover})
		w.locked(func() { w.switchOff("city-a") })
		time.Sleep(voteExpiry + tick)
		texts = recordTexts(w.execute(ctx, Request{Kind: Failover}))
	})
	want := [][]string{
		{"orders at remote: read_only: remove it", "orders at remote would not run the scheduled events bill: set event_scheduler = ON in its configuration, and with SET GLOBAL"},
		{"orders: tables", "orders: slots"},
	}
	if diff := cmp.Diff(want, [][]string{lines(planned.Obstacles), planned.Steps[0].Now.Warnings}); diff != "" {
		t.Errorf("obstacles and warnings (-want +got):\n%s", diff)
	}
	const stopped = ". Warning: orders at remote does not run the scheduled events bill, purge"
	w.expect(t, texts, "check ok: no obstacles. Warning: orders at remote: read_only: remove it. Warning: orders: tables"+stopped, "promote ok: orders accepts writes at remote"+stopped)
}

func TestEventsMove(t *testing.T) {
	w := simulate(t, schedule{engine: database.MariaDB}, withEvents, func(ctx context.Context, w *world) { w.execute(ctx, Request{Kind: Switchover}) })
	want := database.Events{Scheduler: true, Enabled: []string{"bill"}, Disabled: []string{"purge"}, Replicated: []string{}}
	if diff := cmp.Diff(want, w.sites["remote"].Events); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// TestEventsMoveWithoutSource loses the primary right after an operator has disabled an event.
func TestEventsMoveWithoutSource(t *testing.T) {
	versions := func(mail string) map[string]string {
		return map[string]string{"bill": "b1", "mail": mail, "purge": "p1"}
	}
	var texts []string
	w := simulate(t, schedule{engine: database.MariaDB}, func(w *world) {
		w.sites["city-a"].Events = database.Events{Scheduler: true, Enabled: []string{"bill", "mail"}, Disabled: []string{"purge"}, Versions: versions("m1")}
		w.sites["remote"].Events = database.Events{Scheduler: true, Replicated: []string{"bill", "mail", "purge"}, Versions: versions("m1")}
	}, func(ctx context.Context, w *world) {
		time.Sleep(replicaset.ErrantInterval + tick)
		w.locked(func() {
			w.sites["remote"].Events.Versions = versions("m2")
			w.switchOff("city-a")
		})
		time.Sleep(voteExpiry + tick)
		texts = recordTexts(w.execute(ctx, Request{Kind: Failover}))
	})
	e := w.sites["remote"].Events
	if diff := cmp.Diff([][]string{{"bill"}, {"purge"}, {"mail"}}, [][]string{e.Enabled, e.Disabled, e.Replicated}); diff != "" {
		t.Errorf("enabled, disabled and replicated events (-want +got):\n%s", diff)
	}
	const stopped = ". Warning: orders at remote does not run the scheduled events mail, because"
	w.expect(t, texts, "check ok: no obstacles"+stopped, "promote ok: orders accepts writes at remote"+stopped)
}
