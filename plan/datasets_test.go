package plan

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/appfolder"
	"github.com/scloudstack/pharos/replication/objects"
)

// TestCopyText compares the text that runs of plans show while they wait for a copy.
func TestCopyText(t *testing.T) {
	now := time.Date(2026, 12, 17, 14, 0, 0, 0, time.UTC)
	for want, state := range map[string]replication.State{
		"changes since 13:50:00 (RPO goal 30m)":                                          {Condition: replication.InSync, CompleteTo: now.Add(-10 * time.Minute)},
		"changes since 13:20:00 (RPO goal 30m), late":                                    {Condition: replication.InSync, CompleteTo: now.Add(-40 * time.Minute)},
		"never copied completely, late":                                                  {Condition: replication.Copying},
		"never copied completely: the copy fails: test of store city-a: no answer, late": {Condition: replication.Failing, Reason: "test of store city-a: no answer"},
		"never copied completely: blocked: 30 of 60 objects would be overwritten: see 'pharos replication run photos --to city-a --dry-run', late": {
			Condition: replication.Blocked, Reason: "30 of 60 objects would be overwritten", Findings: objects.Findings{Overwrites: 30},
		},
	} {
		message, inSync := copyState(replication.Status{Dataset: "photos", Target: "city-a", Goal: 30 * time.Minute, State: state}, now)
		got := message.String()
		if !inSync {
			got += ", late"
		}
		if got != want {
			t.Errorf("found    %s\nexpected %s", got, want)
		}
	}
}

func TestDatasetLoss(t *testing.T) {
	noon := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		complete, failed time.Time
		want             string
	}{
		{time.Time{}, noon, "unknown: it was never copied completely"},
		{noon, time.Time{}, "up to all changes since 12:00:00. The services still work, and the copy is 6m0s behind (RPO goal 5m: missed). A planned run copies these changes first"},
		{noon, noon.Add(-time.Second), "all changes since 12:00:00. If the source accepted no writes after 11:59:59, that is none (RPO goal 5m: met)"},
		{noon, noon.Add(10 * time.Second), "all changes since 12:00:00. If the source accepted no writes after 12:00:10, that is at most 10s (RPO goal 5m: met)"},
	} {
		s := replication.Status{Dataset: "photos", Goal: 5 * time.Minute, CompleteTo: tt.complete}
		if got := lossText(s.Loss(tt.failed, noon.Add(6*time.Minute))); got != "photos: "+tt.want {
			t.Errorf("found    %s\nexpected photos: %s", got, tt.want)
		}
	}
}

// TestMissedRPOOfDataset states the loss of an old copy, which must not stop a failover.
func TestMissedRPOOfDataset(t *testing.T) {
	simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		x := w.console().dryExecution(w.plan, &Run{Kind: Failover, From: w.plan.From, To: "remote"})
		defer x.close()
		x.cluster.Copies = func() []replication.Status {
			return []replication.Status{{Dataset: "photos", Target: "remote", Goal: time.Minute, CompleteTo: time.Now().Add(-time.Hour)}}
		}
		c := x.step(StepCheck).check(ctx)
		stated := func(l policy.Loss) bool { return strings.Contains(lossText(l), "1h0m0s behind (RPO goal 1m: missed)") }
		if len(c.Obstacles) > 0 || c.Question == nil || !slices.ContainsFunc(c.Question.Losses, stated) {
			t.Errorf("found %+v with %+v, expected a question that states the missed RPO", c, c.Question)
		}
	})
}

func TestAwaitedFiles(t *testing.T) {
	moved := time.Date(2026, 3, 1, 3, 12, 9, 0, time.UTC)
	s := replication.Status{Dataset: "uploads", Awaited: []replication.Awaited{
		{Site: "city-a", After: moved.Add(-8 * time.Second)}, {Site: "reached", After: moved.Add(time.Second)},
	}}
	s.Direction.Since = moved
	want := []string{"uploads may still lack the files written at city-a after 03:12:01: they follow when a copy reaches that site, unless they become conflicts"}
	if got := s.AwaitedFiles(timeOfDay); !slices.Equal(got, want) {
		t.Errorf("found %q, expected %q", got, want)
	}
}

// TestFolderThatTheApplicationCannotUse stops a switchover, and is a warning in a failover.
func TestFolderThatTheApplicationCannotUse(t *testing.T) {
	simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		w.folders = appfolder.States{{Dataset: "photos", Site: "remote", Owner: "pharos", Application: "www-data"}}
		for _, kind := range []Kind{Switchover, Failover} {
			x := w.console().dryExecution(w.plan, &Run{Kind: kind, From: w.plan.From, To: "remote"})
			c := x.step(StepCheck).check(ctx)
			x.close()
			found := lines(c.Obstacles)
			if kind == Failover && len(found) == 0 && c.Question != nil {
				found = c.Question.Warnings
			}
			if !strings.Contains(strings.Join(found, "\n"), "www-data could not write") {
				t.Errorf("%s: found %+v", kind, c)
			}
		}
	})
}

// TestFilesInSpiteOfTheFence ends a switchover only if the last files will follow the service.
func TestFilesInSpiteOfTheFence(t *testing.T) {
	for service, want := range map[string]State{"shop": Done, "": RolledBack} {
		for _, hasDatabase := range []bool{true, false} {
			var run Run
			prepare := func(w *world) {
				w.files.busy, w.plan.Datasets[0].Service = true, service
				if !hasDatabase {
					w.plan.Databases = nil
				}
			}
			simulate(t, schedule{engine: database.MariaDB}, prepare, func(ctx context.Context, w *world) {
				run = w.execute(ctx, Request{Kind: Switchover})
			})
			if run.State != want {
				t.Errorf("with the service %q and a database (%t): found %s at %s, expected %s", service, hasDatabase, run.State, run.Step, want)
			}
		}
	}
}

// TestProtectNamesLostChanges has a log that both sites have written. The statement of the data loss refers to this step.
func TestProtectNamesLostChanges(t *testing.T) {
	const atSource, atTarget = "* remote/.pharos/conflicts/photos/1/log", "* city-a/.pharos/conflicts/photos/2/log"
	for name, tt := range map[string]struct {
		conflicts *objects.Kept
		named     bool
	}{
		"none":                 {nil, false},
		"at the former source": {&objects.Kept{Count: 1, First: []string{atTarget}}, true},
		"of an earlier move":   {&objects.Kept{Count: 1, First: []string{atSource}}, false},
	} {
		simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
			run := w.execute(ctx, Request{Kind: Switchover})
			x := w.console().dryExecution(w.plan, &run)
			defer x.close()
			state := replication.State{CompleteTo: time.Now(), Conflicts: tt.conflicts}
			x.cluster.Copies = func() []replication.Status {
				return []replication.Status{{Dataset: "photos", Source: "remote", Target: "city-a", State: state}}
			}
			remarks := strings.Join((&datasets{execution: x}).checkCopiedBack(ctx).remarks, "; ")
			if strings.Contains(remarks, "changes of photos in city-a lost a conflict, so remote lacks them") != tt.named {
				t.Errorf("%s: found %q, expected a remark: %t", name, remarks, tt.named)
			}
		})
	}
}

// TestFailoverSoonAfterAMove names the files of both former sources that the target lacks.
func TestFailoverSoonAfterAMove(t *testing.T) {
	simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		x := w.console().dryExecution(w.plan, &Run{Kind: Failover, From: w.plan.From, To: "remote"})
		defer x.close()
		s := replication.Status{Dataset: "photos", Service: "shop", SourceSite: "city-a", Target: "remote"}
		s.CompleteTo, s.Direction.Since = time.Now(), time.Now()
		s.Awaited = []replication.Awaited{{Site: "city-b", After: time.Now().Add(-time.Minute)}}
		x.cluster.Copies = func() []replication.Status { return []replication.Status{s} }
		found := strings.Join((&datasets{execution: x}).noteMissingFiles(ctx).remarks, "; ")
		if !strings.Contains(found, "written at city-a after") || !strings.Contains(found, "written at city-b after") {
			t.Errorf("found %q", found)
		}
	})
}
