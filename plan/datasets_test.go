package plan

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/replication"
)

// TestCopyText compares the text that runs of plans show while they wait for a copy.
func TestCopyText(t *testing.T) {
	now := time.Date(2026, 12, 17, 14, 0, 0, 0, time.UTC)
	for want, state := range map[string]replication.State{
		"changes since 13:50:00 (RPO goal 30m)":                          {Condition: replication.InSync, CompleteTo: now.Add(-10 * time.Minute)},
		"changes since 13:20:00 (RPO goal 30m), late":                    {Condition: replication.InSync, CompleteTo: now.Add(-40 * time.Minute)},
		"never copied completely, late":                                  {Condition: replication.Copying},
		"never copied completely: test of store city-a: no answer, late": {Condition: replication.Failing, Reason: "test of store city-a: no answer"},
		"never copied completely: blocked: 30 of 60 objects would be overwritten: see 'pharos replication run photos --to city-a --dry-run', late": {
			Condition: replication.Blocked, Reason: "30 of 60 objects would be overwritten", ObjectState: replication.ObjectState{Overwrites: 30},
		},
	} {
		got, inSync := copyText(replication.Status{Dataset: "photos", Target: "city-a", Goal: 30 * time.Minute, State: state}, now)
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
		{noon, time.Time{}, "the changes since the last copy: the services still work, and 'pharos switchover' loses nothing"},
		{noon, noon.Add(-time.Second), "none: everything written before the failure at 11:59:59 has arrived"},
		{noon, noon.Add(10 * time.Second), "at most 10s, the changes since 12:00:00 (RPO goal 5m: met)"},
	} {
		s := replication.Status{Dataset: "photos", Goal: 5 * time.Minute, State: replication.State{CompleteTo: tt.complete}}
		if got := lossText(s.Loss(tt.failed)); got != "photos: "+tt.want {
			t.Errorf("found    %s\nexpected photos: %s", got, tt.want)
		}
	}
}
