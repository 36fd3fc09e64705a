package replicaset

import (
	"testing"
	"time"
)

func TestQuorumWatch(t *testing.T) {
	var q QuorumWatch
	start := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		second       time.Duration
		quorum, want bool
	}{{0, true, false}, {4, true, false}, {5, true, true}, {6, false, false}, {10, true, false}, {11, true, true}, {60, true, false}} {
		if got := q.Settled(tt.quorum, start.Add(tt.second*time.Second)); got != tt.want {
			t.Errorf("second %d: found %t, expected %t", tt.second, got, tt.want)
		}
	}
}
