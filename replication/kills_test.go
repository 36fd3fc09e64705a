package replication

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// TestKilledAgainAndAgain starts a job after each of three runs that have left their mark.
func TestKilledAgainAndAgain(t *testing.T) {
	for limit, want := range map[int64]string{math.MaxInt64: "see the journal", 1 << 20: "near its limit of 1 MB: raise MemoryMax"} {
		b := newBench(t)
		b.cfg.Node = "a"
		synctest.Test(t, func(t *testing.T) {
			begin := func() (*job, int) {
				j := newJob(b.cfg, b.cfg.Datasets[0], b.cfg.Datasets[0].Targets[0], slog.New(slog.DiscardHandler))
				return j, j.noteKills()
			}
			for range mostKills {
				j, failures := begin()
				if failures > 0 || j.state.Reason != "" {
					t.Fatalf("found %q after %d kills", j.state.Reason, j.kills)
				}
				before, end := debug.SetMemoryLimit(limit), j.markRun(t.Context())
				time.Sleep(100 * time.Millisecond) // the kill can come that early
				debug.SetMemoryLimit(before)
				left, err := os.ReadFile(j.markFile())
				end()
				if errors.Join(err, os.WriteFile(j.markFile(), left, 0o600)) != nil {
					t.Fatal("the run has left no mark")
				}
			}
			j, failures := begin()
			a := j.status().copyAlarm(j.dataset, time.Now())
			if a.Code != policy.AlarmCopyFailing || !strings.Contains(a.Title, "photos") || !strings.Contains(a.Error, want) || (failures > 0) != (limit < math.MaxInt64) {
				t.Errorf("found %+v and %d failures, expected %q", a, failures, want)
			}
			j.markRun(t.Context())()
			if j, _ := begin(); j.kills > 0 {
				t.Error("a finished run has not ended the row")
			}
		})
	}
}
