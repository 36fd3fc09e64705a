package main

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/replication"
)

// TestOrderedRun follows runs that end in different ways. The order has the number 5.
func TestOrderedRun(t *testing.T) {
	begin := time.Date(2026, 12, 17, 14, 0, 0, 0, time.UTC)
	state := func(c replication.Condition, done, ended uint64) replication.Status {
		return replication.Status{Target: "remote", Read: begin, Condition: c, Done: done, Ended: ended, Reason: "full"}
	}
	part := state(replication.InSync, 5, 5)
	part.FullOrder = 5
	for name, tt := range map[string]struct {
		after   time.Duration // since the last state
		state   replication.Status
		over    bool
		failure string
	}{
		"an earlier run continues":         {0, state(replication.Copying, 4, 3), false, ""},
		"an earlier run has ended":         {0, state(replication.InSync, 4, 4), false, ""},
		"the dataset was paused before":    {0, state(replication.Paused, 4, 4), false, ""},
		"the run continues":                {0, state(replication.Copying, 5, 4), false, ""},
		"a full run has a rest":            {0, part, false, ""},
		"the run was paused":               {0, state(replication.Paused, 5, 4), true, ""},
		"the run has failed":               {0, state(replication.Failing, 5, 5), true, ""},
		"the next run has begun":           {0, state(replication.Copying, 5, 5), true, "the run to remote was not complete: full"},
		"the target failed its first test": {2 * time.Minute, state(replication.Failing, 4, 4), true, "the run to remote waits for a node that can use both stores: full"},
	} {
		t.Run(name, func(t *testing.T) {
			run := &orderedRun{number: 5}
			run.over(tt.state, begin)
			if got := run.over(tt.state, begin.Add(tt.after)); got != tt.over {
				t.Errorf("over: found %v, expected %v", got, tt.over)
			}
			if got := run.failure(tt.state); tt.over && got != tt.failure {
				t.Errorf("found %q, expected %q", got, tt.failure)
			}
		})
	}
}
