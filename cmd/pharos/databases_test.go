package main

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database/lag"
)

// The possible loss of a synchronous replica does not only grow after its primary has died.
func TestLossOfSynchronousReplica(t *testing.T) {
	died := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	now := died.Add(4 * time.Minute)
	for synchronous, want := range map[time.Time]string{
		{}:   "; data loss at most 4m",
		died: "; no data loss if it stayed synchronous after " + clockTime(now, died) + ", otherwise at most 4m",
	} {
		m := lag.Member{Reason: "primary unreachable", CompleteTo: died, Synchronous: synchronous}
		if got := memberProblem(m, now); !strings.HasSuffix(got, want) {
			t.Errorf("found %q, expected the end %q", got, want)
		}
	}
}
