package plan

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// TestCatchUp loses city-a while remote is behind, and city-b has every transaction.
func TestCatchUp(t *testing.T) {
	const small, large = "all changes since 00:00:09", "all changes since 00:00:01"
	const expected = "orders: " + small + ". If the source accepted no writes after 00:00:09, that is at most 200ms (RPO goal 5s: met). " +
		"The target first catches up from the replica at city-b. If that fails: " + large
	for _, tt := range []struct {
		name      string
		engine    database.Engine
		trouble   string
		want      []string
		loss      string
		questions int // with a loss
	}{
		{"postgresql", database.PostgreSQL, "", []string{expected, "orders at remote has caught up with city-b"}, small, 1},
		{"mariadb", database.MariaDB, "", []string{expected, "orders at remote has caught up with city-b"}, small, 1},
		{"no progress", database.MariaDB, "stalls", []string{expected, "orders at remote has not caught up with city-b"}, large, 2},
		{"failing transaction", database.MariaDB, "rejects", []string{expected, "has not caught up with city-b", "too long: duplicate entry"}, large, 2},
		{"failed inspection", database.MariaDB, "once", []string{expected, "orders at remote has caught up with city-b"}, small, 1},
		{"lasting failure", database.MariaDB, "always", []string{expected, "Warning: orders at remote does not catch up from city-b"}, large, 2},
		{"diverged", database.MariaDB, "errant", []string{"orders at remote does not catch up from city-b: that replica has errant transactions"}, large, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var run Run
			prepare := func(w *world) {
				w.observe = func(p bounded.Program) { // the hook fence runs after the confirmation
					if p.Argv[0] == "pause" {
						w.sites["city-b"].Unsearchable = map[string]int{"once": 1, "always": math.MaxInt}[tt.trouble]
					}
				}
			}
			w := simulate(t, schedule{engine: tt.engine}, prepare, func(ctx context.Context, w *world) {
				w.locked(func() { w.sites["remote"].StallsUntil = time.Now().Add(time.Minute) })
				time.Sleep(8 * time.Second)
				w.locked(func() {
					w.switchOff("city-a")
					if tt.trouble == "rejects" {
						w.sites["remote"].Rejects = "city-b"
					}
					w.sites["city-b"].Errant = tt.trouble == "errant"
					if tt.trouble != "stalls" {
						w.sites["remote"].StallsUntil = time.Time{}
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
			if errant := tt.trouble == "errant"; questions != tt.questions || run.DataLoss != errant {
				t.Errorf("found %d questions and --break-glass: %t, expected %d and %t", questions, run.DataLoss, tt.questions, errant)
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
