package node

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

// TestLateReportShowsNoLag has a node that knows the lag only from another node, whose clock can be wrong.
func TestLateReportShowsNoLag(t *testing.T) {
	for _, skew := range []time.Duration{0, time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			settings := &config.Settings{Nodes: []config.Node{{Name: "b1", Roles: config.Roles{Probe: true}}}}
			settings.Databases.Databases = []database.Config{{Name: "orders", Members: []database.Member{{Site: "remote"}}}}
			var r reports
			r.setNodes(settings)
			knownAfter := func(transit time.Duration) bool {
				replica := lag.Member{Site: "remote", Role: database.Replica, Received: new(time.Second)}
				r.receiveAfter(t, transit, "b1", databaseReport{
					Databases: []lag.Status{{Database: "orders", Members: []lag.Member{replica}}},
					Made:      clock().Add(skew),
				})
				return lag.Merge(settings.Databases, clock(), r.lags()...)[0].Member("remote").Known()
			}
			for _, step := range []struct {
				transit time.Duration
				known   bool
			}{
				{20 * time.Millisecond, true},
				{time.Second, true},
				{4 * time.Second, false},
				{5 * time.Second, false},
				{20 * time.Millisecond, true},
			} {
				if found := knownAfter(step.transit); found != step.known {
					t.Errorf("with a skew of %s, after %s: found a known lag: %t, expected %t", skew, step.transit, found, step.known)
				}
			}
		})
	}
}

// receiveAfter delivers the section about databases of a node after a time.
func (r *reports) receiveAfter(t *testing.T, d time.Duration, from policy.NodeID, section databaseReport) {
	t.Helper()
	text, err := json.Marshal(map[string]any{"format": 1, "parts": map[string]any{"databases": section}})
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(d)
	r.receive([]cluster.RawValue{{Node: from, Value: text}})
}

func TestTransitForgetsAClockThatWasSet(t *testing.T) {
	now := time.Now()
	last := transit{}.next(now, now)
	for range transitWindow {
		last = last.next(now.Add(-time.Hour), now)
	}
	if last.delay != 0 {
		t.Errorf("found a delay of %s, expected none", last.delay)
	}
}
