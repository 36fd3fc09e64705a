package plan

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
)

// TestObstaclesGiveNoDataUp checks the commands in the obstacles of runs whose source may still work.
func TestObstaclesGiveNoDataUp(t *testing.T) {
	startsRescue := regexp.MustCompile(`pharos (failover p|failback p --unplanned) --reason`)
	for _, tt := range []struct {
		name   string
		kind   Kind
		change func(*world)
		want   string
	}{
		{"no primary is reachable", Switchover, func(w *world) { w.switchOff("city-a"); w.switchOff("city-b") }, "pharos failover p --dry-run"},
		{"the target is a primary", Switchover, func(w *world) { w.sites["remote"].Source, w.sites["remote"].Fenced = "", true }, "pharos failover p --dry-run"},
		{"the primary works", Failover, func(w *world) { w.sites["remote"].StallsUntil = time.Now().Add(time.Hour) }, "add --break-glass data-loss"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var f Forecast
			simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
				w.locked(func() { tt.change(w) })
				time.Sleep(voteExpiry + time.Minute)
				f, _ = w.console().DryRun(ctx, Request{Plan: "p", Kind: tt.kind})
			})
			if text := strings.Join(lines(f.Obstacles), "\n"); startsRescue.MatchString(text) || !strings.Contains(text, tt.want) {
				t.Errorf("expected %q and no command that starts an unplanned run, found:\n%s", tt.want, text)
			}
		})
	}
}

// lines returns each message as one line.
func lines(list []words.Message) []string { return words.Each(list, words.Message.String) }
