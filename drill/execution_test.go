package drill

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// A request can come from any node with the role replicate.
func TestRequestsDeleteNothing(t *testing.T) {
	p := daily
	p.Dir = t.TempDir()
	for name, tt := range map[string]struct {
		plans       []Plan
		age         time.Duration
		interrupted bool
	}{"no such drill": {}, "late": {[]Plan{daily}, time.Hour, true}} {
		r := newRecord(&p, Request{}, time.Now().Add(-tt.age))
		if err := os.Mkdir(Folder(r), 0o700); err != nil {
			t.Fatal(err)
		}
		store := func(_ context.Context, stored plan.Run) error { r = stored; return nil }
		newExecution(Config{Node: "n", Plans: tt.plans}, Cluster{Store: store}, r, slog.New(slog.DiscardHandler)).execute(t.Context(), t.Context())
		if _, err := os.Stat(Folder(r)); err != nil || r.State != plan.DrillCanceled || r.Drill.Interrupted != tt.interrupted {
			t.Errorf("%s: found %s with %+v, and %v", name, r.State, r.Drill, err)
		}
	}
}

func TestAbortEndsTheDrillOfAFormerNode(t *testing.T) {
	r, moved := newRecord(&daily, Request{}, time.Now()), daily
	moved.Node = "new"
	abort, _ := json.Marshal(plan.Command{Action: "abort"})
	for _, tt := range []struct {
		cfg     Config
		command []byte
		want    plan.State
	}{
		{Config{Node: "a", Plans: []Plan{moved}}, abort, plan.DrillCanceled},
		{Config{Node: "a", Plans: []Plan{moved}}, nil, plan.Running},
		{Config{Node: "n", Plans: []Plan{moved}}, abort, plan.Running}, // it must clean first
		{Config{Node: "a", Plans: []Plan{daily}}, abort, plan.Running},
	} {
		got := tt.cfg.markForeign(r, policy.Entry{Value: tt.command})
		if got.State != tt.want || got.Drill.Foreign != (tt.cfg.Plans[0].Node == "new") {
			t.Errorf("%+v: found %s with %+v", tt, got.State, got.Drill)
		}
	}
}

func TestOldDataFails(t *testing.T) {
	for _, tt := range []struct {
		age, rpo time.Duration
		at       time.Time
		failures int
	}{{3 * day, time.Hour, time.Time{}, 1}, {3 * day, 0, time.Time{}, 0}, {3 * day, time.Hour, time.Now(), 0}, {15 * time.Second, time.Second, time.Time{}, 0}} {
		x := &execution{plan: &daily, run: newRecord(&daily, Request{At: tt.at}, time.Now())}
		x.restores = []*restore{{dataset: replication.Dataset{RPO: tt.rpo}, choice: replication.Choice{Until: time.Now().Add(-tt.age), Warning: "suspect"}}}
		x.describe(make([]plan.DrillData, 1))
		if _, err := x.verify(t.Context()); (err != nil) != (tt.failures > 0) || !cmp.Equal(x.run.Drill.Data[0].Warnings, []string{"suspect"}) {
			t.Errorf("%+v: found %v and %+v", tt, err, x.run.Drill.Data)
		}
	}
}

func TestLostLatestStateFails(t *testing.T) {
	x := &execution{plan: &daily, run: newRecord(&daily, Request{}, time.Now())}
	for _, choice := range []replication.Choice{{Behind: true}, {Doubtful: true}} {
		choice.Warning = "the log has a gap"
		x.restores = []*restore{{dataset: replication.Dataset{Name: "web-1"}, choice: choice, guest: &guest{}}}
		if diff := cmp.Diff([]string{"web-1: the log has a gap"}, x.obstacles()); diff != "" {
			t.Error(diff)
		}
	}
}

func TestFormerDataIsHidden(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"/[main]", "/[main].before-p-1", "/[main].restore-p-2", "/other"} {
		if err := os.Mkdir(dir+name, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	x := &execution{cfg: Config{Hide: []string{dir + "/[main]"}}, plan: &daily, run: newRecord(&daily, Request{}, time.Now())}
	if diff := cmp.Diff([]string{dir + "/[main]", dir + "/[main].before-p-1", dir + "/[main].restore-p-2"}, x.sandboxConfig().Hide); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestKeptMachinesHoldTheirRecoveryPoints(t *testing.T) {
	r := newRecord(&daily, Request{Keep: MaxKeep}, time.Now().Add(-MaxKeep-time.Minute))
	r.Drill.Result, r.Drill.Choices = plan.Done, []replication.Choice{{Dataset: "web"}}
	files := len(Held([]plan.Run{r}, time.Now()))
	r.Drill.Machines = []plan.DrillMachine{{Name: "web"}}
	if machines := len(Held([]plan.Run{r}, time.Now())); files != 0 || machines != 1 {
		t.Errorf("found %d held states for files and %d for machines, expected 0 and 1", files, machines)
	}
}

// TestRestoreShowsProgress lets a restore last for longer than the timeout, at 1 MB/s.
func TestRestoreShowsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shown []string
		store := func(_ context.Context, r plan.Run) error {
			if s := r.Waiting(time.Now()); s != nil {
				shown = append(shown, s.Evidence)
			}
			return nil
		}
		x := newExecution(Config{}, Cluster{Store: store}, newRecord(&daily, Request{}, time.Now()), slog.New(slog.DiscardHandler))
		x.restores = []*restore{{dataset: replication.Dataset{Name: "uploads"}}}
		x.beginStep(plan.StepSync)
		err := x.eachRestore(t.Context(), make([]plan.DrillData, 1), func(ctx context.Context, _ int, r *restore) error {
			r.progress.Found(0, 30e6)
			return whileProgressing(ctx, &r.progress, 8*time.Second, func(ctx context.Context) error {
				for range 3 {
					r.progress.Done(0, 5e6)
					time.Sleep(5*time.Second + 1)
				}
				return ctx.Err()
			})
		}, (*restore).restored)
		if diff := cmp.Diff([]string{"uploads: 10 MB of 30 MB restored, 1 MB/s, 20s left"}, shown); diff != "" || err != nil {
			t.Errorf("%v (-want +got):\n%s", err, diff)
		}
	})
}
