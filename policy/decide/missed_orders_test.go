package decide

import (
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

// A node that sends its votes, but receives nothing, is reachable. No order withdraws its routes.
func TestAnnouncerWithoutQuorumMayKeepItsRoutes(t *testing.T) {
	for _, o := range []policy.Order{
		{Kind: policy.KindDrain, Key: "node/edge-a"},
		{Kind: policy.KindDrain, Key: "site/city-a"},
		{Kind: policy.KindDrain, Key: "endpoint/shop/city-a"},
		{Kind: policy.KindSiteLost, Key: "city-a"},
	} {
		for _, hasQuorum := range []bool{true, false} {
			s := newTale(t)
			s.run(`site city-a city
site city-b city
site remote far standby
node edge-a city-a bgp
node edge-b city-b bgp
node edge-r remote
service shop active-active
endpoint city-a+city-b 203.0.113.30 check=a,b
vip 203.0.113.30
start
routed edge-a 203.0.113.30
routed edge-b 203.0.113.30
+15s`)
			b := s.m.nodes["edge-b"].s
			a := b.ix.nodeOf["edge-a"]
			b.peers[a].vote.MakesMoves = hasQuorum
			if b.mayShareVIP(a) {
				t.Errorf("quorum %t: found a warning without an order", hasQuorum)
			}
			o.Author, o.Reason, o.BreakGlass = "ann", "test", policy.BuiltinRules()
			p, err := b.PreviewOrder(o, s.m.now)
			if err != nil {
				t.Fatal(err)
			}
			warns := slices.ContainsFunc(p.Warnings, func(w string) bool { return strings.HasPrefix(w, "edge-a has no quorum") })
			Step(b, Ordered(p.Entries), s.m.now)
			// The nodes of a lost site never have quorum, so their votes show no fault.
			wantShares := !hasQuorum && o.Kind != policy.KindSiteLost
			if shares := b.mayShareVIP(a); warns == hasQuorum || shares != wantShares {
				t.Errorf("%s, quorum %t: found the warnings %q, and may share a VIP: %t", o.Key, hasQuorum, p.Warnings, shares)
			}
		}
	}
}

// The warning advises to shut down the BGP sessions. The vote of the node shows that they are gone.
func TestAnnouncerWithoutQuorumReportsNoRoute(t *testing.T) {
	s := newTale(t)
	s.run(`site city-a city
site city-b city
site remote far standby
node edge-a city-a bgp
node edge-b city-b bgp
node edge-r remote
service shop active-active
endpoint city-a+city-b 203.0.113.30 check=a,b
vip 203.0.113.30
start
routed edge-a 203.0.113.30
routed edge-b 203.0.113.30
+15s`)
	b := s.m.nodes["edge-b"].s
	drain := policy.Order{Kind: policy.KindDrain, Key: "node/edge-a", Author: "ann", Reason: "test"}
	p, err := b.PreviewOrder(drain, s.m.now)
	if err != nil {
		t.Fatal(err)
	}
	Step(b, Ordered(p.Entries), s.m.now)
	a := b.ix.nodeOf["edge-a"]
	b.peers[a].vote.MakesMoves = false
	for vote, want := range map[policy.HealthState]bool{policy.Up: true, checkFails: true, policy.Unknown: true, policy.Down: false} {
		for _, r := range b.ix.routes {
			if r.site == b.ix.nodes[a].site {
				b.peers[a].states.set(r.own, vote)
			}
		}
		if shares := b.mayShareVIP(a); shares != want {
			t.Errorf("vote %d: found may share a VIP: %t, expected %t", vote, shares, want)
		}
	}
}
