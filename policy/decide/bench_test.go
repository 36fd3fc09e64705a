package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// bigConfig returns a configuration with n services at two sites, with ten targets each.
func bigConfig(n int) *policy.Config {
	cfg := emptyConfig()
	cfg.Sites = []policy.Site{{ID: "city-a", Metro: "city"}, {ID: "city-b", Metro: "city"}}
	for i := range n {
		sv := policy.Service{
			ID: policy.ServiceID(fmt.Sprintf("s%04d", i)), Names: []string{fmt.Sprintf("s%04d.example.", i)},
			TTL: 10 * time.Second, TTLFloor: 2 * time.Second, Return: policy.Return{Hold: time.Minute},
		}
		for e := range 10 {
			addr := netip.AddrFrom4([4]byte{10, byte(e), byte(i >> 8), byte(i)})
			site := cfg.Sites[e%2].ID
			id := policy.TargetID(addr.String())
			cfg.Targets[id] = policy.Target{ID: id, Site: site, Label: "tcp " + addr.String(), Fall: 3, Rise: 10}
			sv.Endpoints = append(sv.Endpoints, policy.Endpoint{
				ID: policy.EndpointID(addr.String()), Addresses: []netip.Addr{addr}, At: []policy.EndpointSite{{Site: site, Targets: []policy.TargetID{id}}},
			})
		}
		cfg.Services = append(cfg.Services, sv)
	}
	return &cfg
}

// upState returns a state of cfg in which all targets are up.
func upState(cfg *policy.Config) (*State, time.Time) {
	now := epochStart
	s, _ := Start(cfg, Stored{}, now)
	var all Observed
	for _, t := range s.ix.targets {
		all = append(all, policy.Observation{Target: t.ID, At: now, Reason: "connected"})
	}
	Step(s, all, now)
	return s, now
}

// withExpiredOverride returns an upState with an expired override for all services. It stays in
// force, because the last service would be unhealthy without it.
func withExpiredOverride(tb testing.TB, cfg *policy.Config) (*State, time.Time) {
	tb.Helper()
	s, now := upState(cfg)
	p, err := s.PreviewOrder(policy.Order{
		Kind: policy.KindOverride, Key: "all", Override: &policy.Override{Site: "city-b"}, Author: "ann", Reason: "bench", For: time.Second,
	}, now)
	if err != nil {
		tb.Fatal(err)
	}
	Step(s, Ordered(p.Entries), now)
	var down Observed
	for _, ep := range cfg.Services[len(cfg.Services)-1].Endpoints {
		down = append(down, policy.Observation{Target: ep.At[0].Targets[0], Outcome: policy.Refused})
	}
	for range 3 {
		Step(s, down, now)
	}
	now = now.Add(time.Minute)
	Step(s, Tick{}, now)
	if !slices.ContainsFunc(s.orders.overrides, func(v *override) bool { return v.Expired(s.now) }) {
		tb.Fatal("the override fell")
	}
	return s, now
}

// The cost of a result without an effect must not depend on expired overrides.
func TestCostWithExpiredOverride(t *testing.T) {
	cfg := bigConfig(50)
	s, now := withExpiredOverride(t, cfg)
	target := cfg.Services[0].Endpoints[0].At[0].Targets[0]
	if n := testing.AllocsPerRun(100, func() { Step(s, Observed{{Target: target, At: now}}, now) }); n > 5 {
		t.Errorf("%v allocations a success", n)
	}
}

// BenchmarkStep measures one event with 10,000 targets and 1,000 services.
func BenchmarkStep(b *testing.B) {
	cfg := bigConfig(1000)
	target := cfg.Services[500].Endpoints[0].At[0].Targets[0]
	b.Run("success", func(b *testing.B) {
		s, now := upState(cfg)
		b.ReportAllocs()
		for b.Loop() {
			now = now.Add(time.Millisecond)
			Step(s, Observed{{Target: target, At: now}}, now)
		}
	})
	b.Run("failing-and-back", func(b *testing.B) {
		s, now := upState(cfg)
		b.ReportAllocs()
		for b.Loop() {
			now = now.Add(time.Millisecond)
			Step(s, Observed{{Target: target, At: now, Outcome: policy.Refused}}, now)
			Step(s, Observed{{Target: target, At: now}}, now)
		}
	})
	b.Run("down-and-up", func(b *testing.B) {
		s, now := upState(cfg)
		b.ReportAllocs()
		for b.Loop() {
			for range 3 {
				now = now.Add(time.Second)
				Step(s, Observed{{Target: target, At: now, Outcome: policy.Refused}}, now)
			}
			for range 10 {
				now = now.Add(time.Second)
				Step(s, Observed{{Target: target, At: now}}, now)
			}
		}
	})
	b.Run("round-of-10000", func(b *testing.B) {
		s, now := upState(cfg)
		var all Observed
		for _, t := range s.ix.targets {
			all = append(all, policy.Observation{Target: t.ID})
		}
		b.ReportAllocs()
		for b.Loop() {
			now = now.Add(time.Second)
			Step(s, all, now)
		}
	})
	b.Run("success-beside-an-expired-override", func(b *testing.B) {
		s, now := withExpiredOverride(b, cfg)
		b.ReportAllocs()
		for b.Loop() {
			now = now.Add(time.Millisecond)
			Step(s, Observed{{Target: target, At: now}}, now)
		}
	})
	b.Run("override-judged", func(b *testing.B) {
		s, now := upState(cfg)
		b.ReportAllocs()
		for b.Loop() {
			_, err := s.PreviewOrder(policy.Order{
				Kind: policy.KindOverride, Key: "service/s0500", Override: &policy.Override{Site: "city-b"}, Author: "ann", Reason: "bench",
			}, now)
			if err != nil {
				b.Fatal(err)
			}
		}
	})
}

// With thousands of orders, the search for conflicts must not compare each pair.
func TestThousandsOfDrains(t *testing.T) {
	tier.System(t)
	cfg := bigConfig(1000)
	s, now := upState(cfg)
	var list Ordered
	for i := range 2000 {
		key := fmt.Sprintf("endpoint/s%04d/%s", i/2, []string{"city-a", "city-b"}[i%2])
		at := policy.Stamp{Wall: now.UnixMilli() + int64(i), Node: "other"}
		list = append(list, policy.Entry{Kind: policy.KindDrain, Key: key, Stamp: at.Next("other"), Deleted: true, Ends: at})
		if i%4 == 0 {
			at.Wall += 5000
			list = append(list, policy.Entry{Kind: policy.KindDrain, Key: key, Stamp: at})
		}
	}
	began := time.Now()
	Step(s, list, now.Add(time.Minute))
	testkit.InTime(t, "the step", began, time.Since(began), 5*time.Second)
	if n := len(s.orders.drains); n != 500 {
		t.Errorf("%d drains", n)
	}
}

// threeSites returns cfg for a cluster of three sites with one node each.
func threeSites(cfg *policy.Config) *policy.Config {
	cfg.Sites = append(cfg.Sites, policy.Site{ID: "remote", Metro: "far", Role: policy.Standby})
	cfg.Nodes = append(cfg.Nodes, policy.Node{ID: "edge-b", Site: "city-b", Probes: true}, policy.Node{ID: "edge-r", Site: "remote", Probes: true})
	return cfg
}

// receiveFromPeers applies votes of all peers with the same states.
func receiveFromPeers(s *State, counter uint64, now time.Time, change func(States)) Effects {
	var votes VotesReceived
	for _, id := range []policy.NodeID{"edge-b", "edge-r"} {
		v := Vote{Node: id, Incarnation: 1, Counter: counter, TargetList: s.ix.targetListDigest, States: newStates(len(s.ix.targets)), MakesMoves: true}
		for i := range s.ix.targets {
			v.States.set(i, policy.Up)
		}
		change(v.States)
		votes = append(votes, v)
	}
	return Step(s, votes, now)
}

// BenchmarkVote measures one vote of a peer with 10,000 targets and 1,000 services.
func BenchmarkVote(b *testing.B) {
	cfg := threeSites(bigConfig(1000))
	same := func(States) {}
	b.Run("refresh", func(b *testing.B) {
		s, now := upState(cfg)
		receiveFromPeers(s, 1, now, same)
		data := EncodeVote(Vote{TargetList: s.ix.targetListDigest, States: s.peers[1].states, MakesMoves: true})
		counter := uint64(1)
		b.ReportAllocs()
		for b.Loop() {
			now = now.Add(time.Millisecond)
			counter++
			v, err := DecodeVote(data)
			if err != nil {
				b.Fatal(err)
			}
			v.Node, v.Incarnation, v.Counter = "edge-b", 1, counter
			if fx := Step(s, VotesReceived{v}, now); fx.Revision != nil {
				b.Fatal("a refresh changed something")
			}
		}
	})
	b.Run("1000-changed", func(b *testing.B) {
		s, now := upState(cfg)
		receiveFromPeers(s, 1, now, same)
		down := slices.Clone(s.peers[1].states)
		for i := range 1000 {
			down.set(i*10, policy.Down)
		}
		counter, states := uint64(1), [2]States{down, s.peers[1].states}
		b.ReportAllocs()
		for b.Loop() {
			now = now.Add(time.Millisecond)
			counter++
			Step(s, VotesReceived{{Node: "edge-b", Incarnation: 1, Counter: counter, TargetList: s.ix.targetListDigest, States: states[counter%2], MakesMoves: true}}, now)
		}
	})
	b.Run("1000-services-move", func(b *testing.B) {
		s, now := upState(cfg)
		receiveFromPeers(s, 1, now, same)
		counter := uint64(1)
		for b.Loop() { // the endpoints of all services at city-a fail and recover
			now, counter = now.Add(time.Second), counter+1
			receiveFromPeers(s, counter, now, func(st States) {
				for i, t := range s.ix.targets {
					if counter%2 == 0 && t.Site == "city-a" {
						st.set(i, policy.Down)
					}
				}
			})
		}
	})
}

// An unchanged vote must cost next to nothing, however many targets it has.
func TestCostOfUnchangedVote(t *testing.T) {
	s, now := upState(threeSites(bigConfig(50)))
	receiveFromPeers(s, 1, now, func(States) {})
	v := Vote{Node: "edge-b", Incarnation: 1, TargetList: s.ix.targetListDigest, States: s.peers[1].states, MakesMoves: true}
	counter := uint64(1)
	if n := testing.AllocsPerRun(100, func() {
		counter++
		v.Counter = counter
		Step(s, VotesReceived{v}, now)
	}); n > 5 {
		t.Errorf("%v allocations a refresh", n)
	}
}
