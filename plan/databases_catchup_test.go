package plan

import (
	"context"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
)

// TestCatchUp loses city-a while remote is behind, and city-b has every transaction.
func TestCatchUp(t *testing.T) {
	const small, large = "all changes since 00:00:09", "all changes since 00:00:01"
	const expected = "orders: " + small + ". If the source accepted no writes after 00:00:09, that is at most 200ms (RPO goal 5s: met). " +
		"The target first catches up from the replica at city-b. If that fails: " + large
	for _, tt := range []struct {
		name           string
		engine         database.Engine
		stalls, errant bool // remote receives nothing from city-b either; city-b has diverged
		want           []string
		loss           string
		questions      int // with a loss
	}{
		{"postgresql", database.PostgreSQL, false, false, []string{expected, "orders at remote has caught up with city-b"}, small, 1},
		{"mariadb", database.MariaDB, false, false, []string{expected, "orders at remote has caught up with city-b"}, small, 1},
		{"no progress", database.MariaDB, true, false, []string{expected, "orders at remote has not caught up with city-b"}, large, 2},
		{"diverged", database.MariaDB, false, true, []string{"orders at remote does not catch up from city-b: that replica has errant transactions"}, large, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var run Run
			w := simulate(t, schedule{engine: tt.engine}, nil, func(ctx context.Context, w *world) {
				w.locked(func() { w.sites["remote"].stallsUntil = time.Now().Add(time.Minute) })
				time.Sleep(8 * time.Second)
				w.locked(func() {
					w.switchOff("city-a")
					if w.sites["city-b"].errant = tt.errant; !tt.stalls {
						w.sites["remote"].stallsUntil = time.Time{}
					}
				})
				time.Sleep(voteExpiry + tick)
				run = w.execute(ctx, Request{Kind: Failover})
				w.locked(func() { w.judge(run, "city-a") })
			})
			w.expect(t, recordTexts(run), tt.want...)
			w.expect(t, Question{Losses: run.Losses()}.Sentences(), "orders: "+tt.loss)
			questions := 0
			for _, c := range run.Confirmed {
				questions += min(1, len(c.Losses))
			}
			if questions != tt.questions || run.DataLoss != tt.errant {
				t.Errorf("found %d questions and --break-glass: %t, expected %d and %t", questions, run.DataLoss, tt.questions, tt.errant)
			}
		})
	}
}

// TestCatchUpFromPrimary waits for the last transactions of a primary that a failover has fenced.
func TestCatchUpFromPrimary(t *testing.T) {
	var run Run
	stall := fault{call: "pause", number: 1, effect: "stall", site: "remote", length: 5 * time.Second}
	w := simulate(t, schedule{engine: database.PostgreSQL, faults: []fault{stall}}, nil, func(ctx context.Context, w *world) {
		run = w.execute(ctx, Request{Kind: Failover})
		w.locked(func() {
			w.accepted = nil // nothing may be lost
			w.judge(run, "city-a")
		})
	})
	w.expect(t, recordTexts(run), "orders at remote has caught up with city-a")
}
