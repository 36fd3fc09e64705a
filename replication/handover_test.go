package replication

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/policy"
)

func TestRecentUntil(t *testing.T) {
	start := time.Date(2026, 3, 2, 2, 0, 1, 0, time.Local)
	nightly, _ := ParseCron("0 2 * * *")
	for name, tt := range map[string]struct {
		dataset Dataset
		want    time.Duration
	}{
		"rpo":         {Dataset{RPO: time.Minute, Incremental: Every(time.Hour)}, time.Minute},
		"incremental": {Dataset{Incremental: Every(10 * time.Second), Full: nightly}, 20 * time.Second},
		"only full":   {Dataset{Full: nightly}, 48*time.Hour - time.Second},
	} {
		if got := tt.dataset.recentUntil(start.UTC()).Sub(start); got != tt.want {
			t.Errorf("%s: found %v, expected %v", name, got, tt.want)
		}
	}
}

// The requesting node has no stores. The test writes the entries of the owner.
func TestHandoverOfSlowCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var entries []policy.Entry
		c, owner := policy.Copy{Dataset: "uploads", From: "a", To: "b"}, "a1"
		h := &Handover{
			Replicator: New(Config{Stores: map[string]Settings{"a": {Site: "a"}, "b": {Site: "b"}}}, Cluster{}, slog.New(slog.DiscardHandler)),
			Entries:    func(context.Context) ([]policy.Entry, error) { return entries, nil },
			Store: func(_ context.Context, e policy.Entry) error {
				e.Stamp = policy.Stamp{Wall: time.Now().UnixMilli(), Node: "r1"}
				entries = append(slices.DeleteFunc(entries, func(old policy.Entry) bool { return old.Kind == e.Kind }), e)
				return nil
			},
			Reported: func() []Status {
				return []Status{{Dataset: "uploads", Source: "a", Target: "b", Owner: owner, Read: time.Now()}}
			},
		}
		end := func(failure string) {
			_ = h.store(t.Context(), policy.KindCopy, c, policy.CopyState{From: "a", Request: findCopyEntries(entries, c).request, Failure: failure})
		}
		expect := func(step, want string) {
			t.Helper()
			got := "complete"
			if refusal, refused := errors.AsType[*policy.Refusal](h.Copy(t.Context(), []policy.Copy{c})); refused {
				if got = refusal.Text; refusal.Pending {
					got = "pending"
				}
			}
			if !strings.Contains(got, want) {
				t.Fatalf("%s: found %q, expected %q", step, got, want)
			}
		}
		expect("first attempt", "pending")
		end("")
		expect("repeated after the run", "complete")
		expect("the next order needs its own run", "pending")
		end("")
		time.Sleep(repeatWithin)
		expect("so does an order that is repeated late", "pending")
		end("disk full")
		expect("failed run", "disk full")
		owner = ""
		expect("without an owner", "no reachable node")
	})
}

func TestHandoverWaitsForTheRequestedRun(t *testing.T) {
	request := policy.Stamp{Wall: 1}
	for name, tt := range map[string]struct {
		state   State
		done    bool
		failure string
	}{
		"earlier run was complete": {State{Condition: InSync, Ended: 4, Complete: 4}, false, ""},
		"earlier run failed":       {State{Condition: Failing, Ended: 4}, false, ""},
		"complete":                 {State{Condition: Copying, Ended: 5, Complete: 5}, true, ""},
		"failed":                   {State{Condition: Failing, Reason: "disk full", Ended: 5, Complete: 4}, true, "its last run failed: disk full"},
		"blocked":                  {State{Condition: Blocked, Reason: "too many deletes", Ended: 5}, true, "it is blocked: too many deletes"},
	} {
		failure, done := new(Handover).runFor(t.Context(), Status{State: tt.state}, request, policy.Copy{}, map[policy.Copy]requestedRun{{}: {request, 5}})
		if done != tt.done || done && failure != tt.failure {
			t.Errorf("%s: found %t and %q, expected %t and %q", name, done, failure, tt.done, tt.failure)
		}
	}
}
