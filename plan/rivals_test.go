package plan

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// In these nights, the owner of a run or a voter has no majority, so the voters can lack both the record and the hold of the run.

// lonelyFailover returns a failover whose owner is cut off before its fence.
func lonelyFailover(engine database.Engine, cut time.Duration, faults ...fault) jointNight {
	n := randomJointNight(599749080)
	n.engine = engine
	n.faults = append([]fault{{call: "store run", number: 4, effect: "cut", length: cut}}, faults...)
	return n
}

// sourceDies returns faults that stop the owner and the fenced source at the same call.
func sourceDies(call, effect string, length time.Duration) []fault {
	return []fault{
		{call: call, number: 1, effect: effect, length: length},
		{call: call, number: 1, effect: "restart", site: "city-a", length: 3 * time.Second},
	}
}

// takenOver returns a failover that another node has taken over, and rolls back, while its first owner is frozen at a call.
func takenOver(call string, frozen time.Duration) jointNight {
	n := randomJointNight(388015577)
	n.faults = slices.DeleteFunc(n.faults, func(f fault) bool { return f.call == "open" })
	n.faults = append(n.faults, sourceDies(call, "freeze", frozen)...)
	return n
}

func (w *world) logged(text string) bool {
	return slices.ContainsFunc(w.history, func(line string) bool { return strings.Contains(line, text) })
}

func TestSourceDiesDuringALonelyFailover(t *testing.T) {
	const cut, frozen = 15 * time.Second, 6 * time.Second
	// The voters miss the target. Their primary is down when the owner continues, and only the owner sees it return.
	unseenPromotion := []fault{
		{call: "open", number: 1, effect: "freeze", length: frozen},
		{call: "open", number: 1, effect: "restart", site: "city-a", length: 10 * time.Second},
		{call: "tick", number: 56, effect: "restart", site: "city-b", length: 3 * time.Second},
	}
	for _, node := range []policy.NodeID{"edge-a", "edge-b", "edge-r2"} {
		unseenPromotion = append(unseenPromotion,
			fault{call: "open", number: 1, effect: "miss", node: node, site: "remote", length: frozen},
			fault{call: "tick", number: 56, effect: "miss", node: node, site: "city-b", length: frozen})
	}
	for name, tt := range map[string]struct {
		night         jointNight
		votersPromote bool
	}{
		"frozen before the opening":      {lonelyFailover(database.MariaDB, cut, sourceDies("open", "freeze", frozen)...), false},
		"crashed after the opening":      {lonelyFailover(database.MariaDB, cut, sourceDies("reverse", "crash", frozen)...), false},
		"frozen before the promotion":    {lonelyFailover(database.MariaDB, cut, sourceDies("promote", "freeze", frozen)...), true},
		"the same, and connected by now": {lonelyFailover(database.MariaDB, 5*time.Second, sourceDies("promote", "freeze", frozen)...), true},
		"the same, and replaced by now":  {takenOver("promote", 8600*time.Millisecond), true},
		"replaced before its record":     {takenOver("store primary", 9100*time.Millisecond), true},
		"frozen while it repoints":       {lonelyFailover(database.PostgreSQL, cut, sourceDies("follow", "freeze", frozen)...), true},
		"the promotion is found late":    {lonelyFailover(database.MariaDB, cut, unseenPromotion...), true},
	} {
		t.Run(name, func(t *testing.T) {
			w := simulate(t, tt.night.schedule, nil, tt.night.play)
			if len(w.violations) > 0 {
				t.Fatal(w.report())
			}
			for _, n := range w.nodes {
				record := replicaset.DecodePrimary(n.entries[policy.EntryKey{Kind: policy.KindPrimary, Key: "orders"}])
				if !w.sites[record.Site].Writable() {
					t.Errorf("the record of %s names %s, expected the primary\n%s", n.Name, record.Site, w.report())
				}
			}
			if promoted := w.logged("promote city-b"); promoted != tt.votersPromote {
				t.Errorf("the voters have promoted city-b: %v, expected %v\n%s", promoted, tt.votersPromote, w.report())
			}
		})
	}
}

// TestFenceOfARunFollowsThatOfAVoter lets a voter that is cut off fence the primary. That fence is lifted, and a switchover sets
// its own before the voter has checked the primary again.
func TestFenceOfARunFollowsThatOfAVoter(t *testing.T) {
	for name, tt := range map[string]struct {
		cutAt, isolatedAt int // numbers of the records of the run
		isolated          time.Duration
	}{
		"the voter has lifted it": {4, 6, 5897 * time.Millisecond},
		"another has lifted it":   {2, 3, 5047 * time.Millisecond},
	} {
		n := randomJointNight(240171422)
		n.faults = []fault{
			{call: "store run", number: tt.cutAt, effect: "cut", node: "edge-a", length: 15 * time.Second},
			{call: "store run", number: tt.isolatedAt, effect: "isolate", site: "city-b", length: tt.isolated},
			{call: "promote", number: 1, effect: "crash", length: 5 * time.Second},
		}
		if w := simulate(t, n.schedule, nil, n.play); len(w.violations) > 0 || !w.logged("edge-a: fence city-a") {
			t.Errorf("%s: expected a fence of edge-a, and no violation:\n%s", name, w.report())
		}
	}
}

// TestRivalOfTheReplica loses the site of the primary while remote is a primary too.
func TestRivalOfTheReplica(t *testing.T) {
	for name, tt := range map[string]struct {
		earlier time.Duration // than the loss, remote has become a primary
		text    string
	}{
		"a failover may have promoted it": {0, "remote has become a primary, so no member is promoted until all voters answer, and perhaps not even then"},
		"it was one beside the primary":   {15 * time.Second, "primary at city-b"},
	} {
		t.Run(name, func(t *testing.T) {
			pairNight(t, database.MariaDB, nil, func(ctx context.Context, w *world) (texts []string) {
				time.Sleep(3 * time.Second)
				w.locked(func() {
					w.MakePrimary("remote")
					w.sites["remote"].Fenced = true
				})
				time.Sleep(tt.earlier)
				w.locked(func() { w.switchOff("city-a") })
				time.Sleep(10 * time.Second)
				overviews := w.node("edge-b").process.overviews()
				for _, a := range failover.Alarms(overviews, time.Now()) {
					texts = append(texts, a.Headline()+". "+a.Remedy)
				}
				return append(texts, overviews[0].PrimaryText(time.Time.String))
			}, tt.text)
		})
	}
}
