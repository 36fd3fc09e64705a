package failover

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// healthyView returns the view of the voter at city-b of a pair in sync, with the primary at city-a.
func healthyView() view {
	v := view{
		failover: &database.Failover{Pair: [2]policy.SiteID{cityA, cityB}, After: 2 * time.Second, MaxPerHour: 3},
		voters:   []Voter{{"a", cityA}, {"b", cityB}, {"r", remote}}, self: Voter{"b", cityB},
		register: register.Register{State: register.Free, Site: cityA}, released: cityA, awake: time.Hour,
		sightings: map[policy.NodeID]sighting{}, members: map[policy.SiteID]memberView{},
	}
	for _, n := range v.voters {
		v.sightings[n.Name] = sighting{Leader: true, Members: map[policy.SiteID]memberSighting{cityA: {Known: true}, cityB: {Known: true}}}
	}
	v.own = v.sightings["b"]
	v.edit(cityA, func(m *memberView) {
		m.current, m.confirmed, m.Role, m.Open, m.Waiting, m.pair.Waits, m.address = true, true, database.Primary, true, true, true, "a:1"
		m.compared = true
	})
	v.edit(cityB, func(m *memberView) { m.current, m.Role, m.Follows, m.address = true, database.Replica, "a:1", "b:1" })
	return v
}

func (v *view) edit(site policy.SiteID, change func(*memberView)) {
	m := v.members[site]
	change(&m)
	v.members[site] = m
}

func (v *view) silent(site policy.SiteID, d time.Duration, voters ...policy.NodeID) {
	for _, n := range voters {
		v.sightings[n].Members[site] = memberSighting{Silent: d}
	}
}

func (v *view) lose(site policy.SiteID) {
	v.silent(site, 2*time.Second, "a", "b", "r")
	v.edit(site, func(m *memberView) { m.current = false })
}

func (v *view) stall(d time.Duration) {
	v.inSync = d
	v.edit(cityA, func(m *memberView) { m.confirmed, m.unconfirmed = false, d })
}

func (v *view) claimFor(site policy.SiteID) {
	v.register = register.Register{State: register.Claimed, Site: site}
	v.edit(site, func(m *memberView) { m.Role, m.Open, m.pair.Waits, m.confirmed = database.Primary, true, false, false })
}

func TestDecide(t *testing.T) {
	for _, tc := range []struct {
		name   string
		change func(*view)
		want   string // actions | obstacles
	}{
		{"in sync", func(*view) {}, "|"},
		{"primary down", func(v *view) { v.lose(cityA) }, "claim city-b |"},
		{"primary down, with higher limits", func(v *view) {
			v.lose(cityA)
			v.edit(cityA, func(m *memberView) { m.Limits = database.Limits{200} })
			v.edit(cityB, func(m *memberView) { m.Limits = database.Limits{100} })
		}, "| setting"},
		{"primary down, with lower limits", func(v *view) {
			v.lose(cityA)
			v.edit(cityA, func(m *memberView) { m.Limits = database.Limits{100} })
			v.edit(cityB, func(m *memberView) { m.Limits = database.Limits{200} })
		}, "claim city-b |"},
		{"primary down, with another C library", func(v *view) {
			v.lose(cityA)
			v.edit(cityA, func(m *memberView) { m.pair.Collations = database.Collations{"2.36": "2.36"} })
			v.edit(cityB, func(m *memberView) { m.pair.Collations = database.Collations{"2.36": "2.41"} })
		}, "| setting"},
		{"primary down, after an upgrade of both hosts and with a new database", func(v *view) {
			v.lose(cityA)
			v.edit(cityA, func(m *memberView) { m.pair.Collations = database.Collations{"2.36": "2.41", "2.41": "2.41"} })
			v.edit(cityB, func(m *memberView) { m.pair.Collations = database.Collations{"2.36": "2.41"} })
		}, "claim city-b |"},
		{"silent for a minority", func(v *view) { v.silent(cityA, time.Hour, "b") }, "|"},
		{"silent too briefly", func(v *view) { v.silent(cityA, 1900*time.Millisecond, "a", "b", "r") }, "|"},
		{"silent for less than a long after", func(v *view) {
			v.failover.After = 2 * flushLimit
			for _, s := range v.sightings { // a dead primary flushes nothing either
				s.Members[cityA] = memberSighting{Silent: flushLimit, Unflushed: flushLimit}
			}
		}, "|"},
		{"majority of the fresh voters only", func(v *view) { v.lose(cityA); delete(v.sightings, "a"); delete(v.sightings, "r") }, "| few-voters"},
		{"remote voter gone", func(v *view) { delete(v.sightings, "r") }, "| few-voters"},
		{"remote voter gone, primary down", func(v *view) { v.lose(cityA); delete(v.sightings, "r") }, "claim city-b | few-voters"},
		{"voter of the primary's site gone", func(v *view) { delete(v.sightings, "a") }, "|"},
		{"just thawed", func(v *view) { v.lose(cityA); v.awake = time.Second }, "|"},
		{"held", func(v *view) { v.lose(cityA); v.held = true }, "| run"},
		{"held by a switchover", func(v *view) { v.held, v.yields, v.refences = true, true, true; v.stall(time.Minute) }, "| run"},
		{"held by a switchover, primary down", func(v *view) { v.held, v.yields, v.refences = true, true, true; v.lose(cityA) }, "claim city-b |"},
		{"observe", func(v *view) { v.stall(time.Minute); v.own.Observe = true }, "| observe"},
		{"other metro", func(v *view) { v.lose(cityA); v.recorded = remote }, "| other-metro"},
		{"too often", func(v *view) { v.lose(cityA); v.promotions = 3 }, "| max-per-hour"},
		{"too often, replica lost", func(v *view) { v.stall(2 * time.Second); v.promotions = 3 }, "claim city-a | max-per-hour"},
		{"in sync 60 s ago", func(v *view) { v.lose(cityA); v.inSync = syncExpiry }, "claim city-b |"},
		{"in sync 61 s ago", func(v *view) { v.lose(cityA); v.inSync = syncExpiry + time.Second }, "| not-in-sync"},
		{"primary not in sync for 61 s", func(v *view) { v.stall(syncExpiry + time.Second) }, "fence city-a | not-in-sync"},
		{"setting", func(v *view) {
			v.lose(cityA)
			v.edit(cityA, func(m *memberView) {
				m.pair.Obstacles = []words.Obstacle{words.NewObstacle("synchronous_commit is off", "turn it on")}
			})
		}, "| setting"},
		{"setting that another voter has read", func(v *view) {
			v.lose(cityA)
			v.sightings["r"].Members[cityA] = memberSighting{Silent: time.Minute, Unfit: true}
		}, "| setting"},
		{"replica restarted, primary down", func(v *view) { v.lose(cityA); v.register.Started = "earlier" }, "| replica-restarted"},
		{"replica restarted", func(v *view) { v.register.Started = "earlier" }, "release city-a | replica-restarted"},
		{"replica lost", func(v *view) { v.lose(cityB); v.stall(2 * time.Second) }, "claim city-a | replica-down"},
		{"replica slow", func(v *view) { v.stall(1900 * time.Millisecond) }, "|"},
		{"primary about to be down", func(v *view) { v.stall(2 * time.Second); v.silent(cityA, 1500*time.Millisecond, "a", "r") }, "|"},
		{"primary went back", func(v *view) {
			v.edit(cityA, func(m *memberView) { m.revert = &replicaset.Revert{Site: cityA} })
		}, "fence city-a record city-a |"},
		{"primary went back, and is fenced", func(v *view) {
			v.reverted = &replicaset.Revert{Site: cityA}
			v.edit(cityA, func(m *memberView) { m.ReadOnly, m.Open = true, false })
		}, "claim city-b |"},
		{"primary went back, and has acknowledged commits", func(v *view) {
			v.reverted = &replicaset.Revert{Site: cityA, Acknowledged: true}
			v.lose(cityA)
		}, "| diverged"},
		{"replica went back, primary down", func(v *view) {
			v.lose(cityA)
			v.sightings["r"].Members[cityB] = memberSighting{Known: true, Lacks: true}
		}, "| replica-incomplete"},
		{"replica ahead for another voter", func(v *view) { v.stall(2 * time.Second); v.sightings["r"].Members[cityB] = memberSighting{Ahead: true} }, "|"},
		{"replica promoted by hand, and waits", func(v *view) {
			v.stall(2 * time.Second)
			v.edit(cityB, func(m *memberView) { m.Role, m.pair.Waits = database.Primary, true })
		}, "claim city-a |"},
		{"replica promoted by hand, and does not wait", func(v *view) {
			v.stall(2 * time.Second)
			v.edit(cityB, func(m *memberView) { m.Role = database.Primary })
		}, "| runs-alone"},
		{"ran alone under an earlier token", func(v *view) {
			v.lose(cityA)
			v.register.Token.Index, v.sightings["r"].Members[cityA] = 2, memberSighting{Silent: time.Minute, Alone: true}
		}, "claim city-b |"},
		{"does not wait, and was not compared", func(v *view) {
			v.edit(cityA, func(m *memberView) { m.pair.Waits, m.compared = false, false })
			v.edit(cityB, func(m *memberView) { m.current = false })
		}, "| runs-alone"},
		{"does not wait, and the replica is down", func(v *view) {
			v.edit(cityA, func(m *memberView) { m.pair.Waits, m.compared = false, false })
			v.lose(cityB)
		}, "claim city-a | runs-alone replica-down"},
		{"replica disconnected, register free", func(v *view) { v.edit(cityB, func(m *memberView) { m.Stopped = "not connected" }) }, "|"},
		{"waiting switched off by hand", func(v *view) { v.edit(cityA, func(m *memberView) { m.pair.Waits = false }) }, "claim city-a release city-a | runs-alone"},
		{"first start", func(v *view) { v.register = register.Register{} }, "release city-a | never-in-sync"},
		{"first start, primary down", func(v *view) { v.register = register.Register{}; v.lose(cityA) }, "| never-in-sync"},
		{"replica drained", func(v *view) { v.drained = []policy.SiteID{cityB} }, "claim city-a |"},
		{"replica drained, primary claimed", func(v *view) { v.drained = []policy.SiteID{cityB}; v.claimFor(cityA) }, "| runs-alone"},
		{"replica drained, primary down", func(v *view) { v.drained = []policy.SiteID{cityB}; v.lose(cityA) }, "claim city-b |"},
		{"replica drained, never alone", func(v *view) { v.drained, v.failover.NeverAlone = []policy.SiteID{cityB}, true }, "|"},
		{"never alone, claimed", func(v *view) {
			v.failover.NeverAlone, v.register.State = true, register.Claimed
			v.lose(cityB)
			v.stall(time.Minute)
		}, "fence city-a | runs-alone replica-down"},
		{"never alone, fenced", func(v *view) {
			v.claimFor(cityB)
			v.lose(cityA)
			v.failover.NeverAlone, v.recorded, v.rebuilding = true, cityB, []policy.SiteID{cityA, remote}
			v.edit(cityB, func(m *memberView) { m.ReadOnly, m.Open, m.pair.Waits, m.confirmed = true, false, true, false })
		}, "rejoin city-a | runs-alone replica-down"},
		{"claim of a run that was rolled back", func(v *view) { v.register.State, v.register.Site = register.Claimed, cityB }, "release city-a | runs-alone"},
		{"pending promotion, and the primary has returned", func(v *view) {
			v.register = register.Register{State: register.Claimed, Site: cityB, Pending: true}
		}, "claim city-b | runs-alone"},
		{"pending promotion during a switchover", func(v *view) {
			v.register = register.Register{State: register.Claimed, Site: cityB, Pending: true}
			v.held, v.yields, v.refences = true, true, true
		}, "claim city-b | runs-alone"},
		{"promotion of a switchover", func(v *view) {
			v.register = register.Register{State: register.Claimed, Site: cityB, Pending: true}
			v.held, v.yields, v.refences, v.recorded = true, true, true, cityB
		}, "| run runs-alone"},
		{"primary went back beside the claim of its replica", func(v *view) {
			v.register = register.Register{State: register.Claimed, Site: cityB, Pending: true}
			v.edit(cityA, func(m *memberView) { m.revert = &replicaset.Revert{Site: cityA} })
			v.lose(cityB)
		}, "fence city-a record city-a | runs-alone replica-down"},
		{"primary went back during a switchover", func(v *view) {
			v.held, v.yields, v.refences = true, true, true
			v.edit(cityA, func(m *memberView) { m.revert = &replicaset.Revert{Site: cityA} })
		}, "fence city-a record city-a | run"},
		{"primary went back during the promotion in another metro", func(v *view) {
			v.held, v.refences, v.recorded = true, true, remote
			v.edit(cityA, func(m *memberView) { m.revert = &replicaset.Revert{Site: cityA} })
		}, "fence city-a | other-metro"},
		{"primary went back during a restore", func(v *view) {
			v.held = true
			v.edit(cityA, func(m *memberView) { m.revert = &replicaset.Revert{Site: cityA} })
		}, "| run"},
		{"primary down, replica follows another server", func(v *view) {
			v.edit(cityB, func(m *memberView) { m.Follows = "remote" })
			v.lose(cityA)
		}, "| setting"},
		{"unreported successor, fenced by a switchover", func(v *view) {
			v.claimFor(cityB)
			v.held, v.yields, v.refences = true, true, true
			v.edit(cityB, func(m *memberView) { m.served, m.ReadOnly, m.Open = true, true, false })
		}, "| run runs-alone"},
		{"hold of an unknown run", func(v *view) { v.held, v.yields, v.unknownRun = true, true, "p-7f3a"; v.stall(time.Minute) }, "| unknown-run"},
		{"promotion not finished", func(v *view) {
			v.register.State, v.register.Site = register.Claimed, cityB
			v.lose(cityA)
		}, "claim city-b | runs-alone replica-down"},
		{"promotion not reported", func(v *view) { v.claimFor(cityB) }, "report city-b | runs-alone"},
		{"former primary returns", func(v *view) {
			v.claimFor(cityB)
			v.recorded, v.replaced = cityB, []policy.SiteID{cityA, remote}
		}, "rejoin city-a rejoin remote | runs-alone"},
		{"one voter has found a new server in place of the primary", func(v *view) {
			v.claimFor(cityB)
			v.recorded, v.replaced = cityB, []policy.SiteID{cityA, remote}
			v.sightings["r"].Members[cityB] = memberSighting{Silent: time.Minute, Stranger: true}
		}, "| runs-alone"},
		{"rebuild interrupted", func(v *view) {
			v.claimFor(cityB)
			v.lose(cityA)
			v.recorded, v.rebuilding = cityB, []policy.SiteID{cityA}
		}, "rejoin city-a | runs-alone replica-down"},
	} {
		v := healthyView()
		tc.change(&v)
		d := decide(v)
		var got []string
		for _, a := range d.actions {
			got = append(got, fmt.Sprint(a.Verb, " ", a.Site))
		}
		got = append(got, "|")
		for _, o := range d.obstacles {
			got = append(got, string(o.Reason))
		}
		if text := strings.Join(got, " "); text != tc.want {
			t.Errorf("%s: found %q, expected %q", tc.name, text, tc.want)
		}
	}
}

func TestTurn(t *testing.T) {
	runs := func(a action) func(*view) {
		return func(v *view) { s := v.sightings["r"]; s.Action = a; v.sightings["r"] = s }
	}
	for _, tc := range []struct {
		name   string
		action action
		change func(*view)
		want   int // voters that go before city-b; -1 if it must not act
	}{
		{"own site", action{toClaim, cityB}, func(*view) {}, 0},
		{"other site", action{toClaim, cityA}, func(*view) {}, 1},
		{"its voter is gone", action{toClaim, cityA}, func(v *view) { delete(v.sightings, "a") }, 0},
		{"its voter has no leader", action{toClaim, cityA}, func(v *view) { v.sightings["a"] = sighting{Members: v.own.Members} }, 0},
		{"member unreachable", action{toClaim, cityA}, func(v *view) { v.silent(cityA, time.Hour, "b") }, -1},
		{"fence at another site", action{toFence, cityA}, func(v *view) { delete(v.sightings, "a") }, -1},
		{"open without a majority", action{toOpen, cityB}, func(v *view) { v.sightings["b"] = sighting{Members: v.own.Members} }, -1},
		{"open after its own fence", action{toOpen, cityB}, func(v *view) {
			v.sightings["b"] = sighting{Members: v.own.Members}
			v.edit(cityB, func(m *memberView) { m.ownFence = true })
		}, 0},
		{"same claim runs", action{toClaim, cityB}, runs(action{toClaim, cityB}), -1},
		{"claim during a release", action{toClaim, cityB}, runs(action{toRelease, cityA}), 0},
		{"release during a claim", action{toRelease, cityA}, runs(action{toClaim, cityA}), -1},
	} {
		v := healthyView()
		tc.change(&v)
		got, ok := v.turn(tc.action, cityA)
		if !ok {
			got = -1
		}
		if got != tc.want {
			t.Errorf("%s: found %d, expected %d", tc.name, got, tc.want)
		}
	}
}

// One voter, whatever it sends, can't have a healthy primary replaced.
func FuzzSighting(f *testing.F) {
	valid, _ := json.Marshal(healthyView().own)
	f.Add(valid)
	f.Add([]byte(`{"members":{"city-a":{"silent":9000000000000000000,"unflushed":-1},"city-b":{"ahead":true}},"action":{"verb":"x"}}`))
	f.Add([]byte(`{"in_sync":-1,"members":null}`))
	f.Fuzz(func(t *testing.T, message []byte) {
		s, err := parseSighting(message)
		if err != nil {
			return
		}
		v := healthyView()
		v.sightings["r"] = s
		if d := decide(v); len(d.actions) > 0 || s.InSync < 0 {
			t.Errorf("found %+v after %+v, expected no action", d, s)
		}
	})
}

func TestOnlyAPromotionGivesUpErrantTransactions(t *testing.T) {
	for name, tc := range map[string]struct {
		promoted       time.Time
		wroteAsReplica bool
		givenUp        bool
	}{
		"a former primary":       {time.Now(), false, true},
		"a withdrawn switchover": {time.Time{}, false, false},
		"a write as a replica":   {time.Now(), true, false},
	} {
		v := healthyView()
		v.replaced, v.promoted = []policy.SiteID{cityB}, tc.promoted
		v.edit(cityB, func(m *memberView) { m.errant, m.wroteAsReplica = "up to 0-2-9", tc.wroteAsReplica })
		if found := v.errant(cityB); (found == "") != tc.givenUp {
			t.Errorf("%s: found %q, expected that it is given up: %t", name, found, tc.givenUp)
		}
	}
}

func TestEvidenceOfARevert(t *testing.T) {
	at := func(timeline uint32, lsn uint64) database.Position { return database.WAL{Timeline: timeline, LSN: lsn} }
	for name, tc := range map[string]struct {
		unbroken       bool
		received       database.Position
		behind, forked bool
	}{
		"the replica follows":          {false, at(8, 100), false, false},
		"the replica has more":         {false, at(8, 300), true, false},
		"the replica is promoted":      {false, at(9, 100), false, true},
		"the primary was always there": {true, at(9, 300), false, false},
	} {
		var replica check
		replica.Role, replica.Received = database.Replica, tc.received
		m := watched{unbroken: tc.unbroken}
		m.Role, m.Written = database.Primary, at(8, 200)
		m.compare(cityA, replica)
		if (m.behind != nil) != tc.behind || (m.forked != nil) != tc.forked {
			t.Errorf("%s: found behind %v and forked %v", name, m.behind, m.forked)
		}
	}
}
