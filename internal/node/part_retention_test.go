package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/policy"
)

func TestExpireDrills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newAgingCluster(t)
		alone := c.open("a1")
		if alone.loop.mayExpire(time.Now().Add(2 * time.Hour)) {
			t.Error("a node may delete records before it has those of its peers")
		}
		alone.Close()
		c.start()
		defer c.stop()
		c.pass(3)
		n, ids := c.nodes[2], []string{c.drill(10), c.drill(20)} // each has a command
		c.check(n.storeEntry(t.Context(), policy.Entry{Kind: policy.KindRun, Key: ids[1], Author: "ann"}, true))
		for _, tt := range []struct {
			name             string
			age, peersAhead  time.Duration
			drills, commands int
		}{
			{"too young", time.Hour, 0, 2, 2},
			{"wrong clock", time.Second, time.Hour, 2, 2},
			{"expired, but one command is also that of a run", time.Second, 0, 0, 1},
		} {
			c.pass(3)
			got, err := n.loop.change(t.Context(), func(l *loop, now time.Time) [2]int {
				for _, peer := range agingNames {
					l.Clock.AddVote(peer, now.Add(tt.peersAhead), true, now)
				}
				l.expireDrills(ids, tt.age, now)
				return [2]int{len(l.stored(policy.KindDrill)), len(l.stored(policy.KindRunCommand))}
			})
			if want := [2]int{tt.drills, tt.commands}; err != nil || got != want {
				t.Errorf("%s: found %v drills and commands, %v, expected %v", tt.name, got, err, want)
			}
		}
	})
}
