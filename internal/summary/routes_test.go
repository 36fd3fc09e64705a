package summary

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// A site whose only announcer has stopped is not down: its load balancers respond. With and without
// quorum, the missing route is the reason.
func TestMissingRouteIsNoLossOfTheSite(t *testing.T) {
	const why = "no route to 10.1.0.0: edge-a has stopped"
	for _, quorum := range []bool{true, false} {
		st := threeSites(1)
		st.HasQuorum = quorum
		cutOff(&st, "city-a")
		answerWith(&st, 1)
		ep := &st.Services[0].Endpoints[0]
		ep.Health, ep.NoRoute = policy.Down, why
		s := New(st, nil)
		if c := s.Services[0].Cells[0]; c.State != Down || c.Reason != why {
			t.Errorf("quorum %v: found %+v", quorum, c)
		}
		named := false
		for _, p := range s.Problems {
			if p.Code == policy.AlarmSiteDown {
				t.Errorf("quorum %v: found %+v", quorum, p)
			}
			for _, item := range p.Items {
				named = named || strings.Contains(item.Text, why)
			}
		}
		if !named {
			t.Errorf("quorum %v: no problem names the route: %+v", quorum, s.Problems)
		}
	}
}

// A node that is only cut off keeps its routes, also after its site is declared lost.
func TestUnreachableNodeMayKeepItsRoutes(t *testing.T) {
	const want = "edge-a may still announce shared VIPs"
	for _, c := range []struct{ shares, lost bool }{{true, false}, {true, true}, {false, false}} {
		st := threeSites(1)
		cutOff(&st, "city-a")
		st.Members[0].MayShareVIP = c.shares
		if c.lost {
			st.Sites[0].Lost, st.Sites[0].LostBy = true, policy.OrderOrigin{Given: noon}
		}
		var lines []string
		for _, card := range New(st, nil).Cards {
			lines = append(lines, card.Lines...)
		}
		if found := strings.Count(strings.Join(lines, " "), want) == 1; found != c.shares {
			t.Errorf("%+v: found %q", c, lines)
		}
	}
}

// The warning needs no problem of a site. Without quorum it blames no node: this one may be cut off.
func TestKeptRoutesWithoutAProblemOfTheSite(t *testing.T) {
	sibling := threeSites(1)
	sibling.Members = append(sibling.Members, policy.MemberStatus{Node: "edge-a2", Site: "city-a", MayShareVIP: true})
	alone := threeSites(1)
	cutOff(&alone, "city-a")
	cutOff(&alone, "city-b")
	alone.HasQuorum, alone.Members[0].MayShareVIP = false, true
	for want, st := range map[string]policy.Status{
		"edge-a2 may still announce shared VIPs":        sibling,
		"Nodes that are cut off, perhaps this one, may": alone,
	} {
		s := New(st, nil)
		if first := s.Cards[0]; first.Level != policy.Warning || !strings.Contains(strings.Join(first.Lines, " "), want) {
			t.Errorf("found %+v, expected a warning with %q", s.Cards, want)
		}
	}
}

// Receivers get only problems, so a node that may keep its routes needs one while its site responds.
func TestKeptRoutesAreAProblem(t *testing.T) {
	drain := func(key string, ago time.Duration) func(*policy.Status) {
		return func(st *policy.Status) { st.Drains = []policy.DrainStatus{{Key: key, Given: noon.Add(-ago)}} }
	}
	for name, c := range map[string]struct {
		change func(*policy.Status)
		want   bool
	}{
		"its site responds":       {func(*policy.Status) {}, true},
		"its site does not vote":  {func(st *policy.Status) { st.Sites[0].Voting, st.Sites[0].Reachable = false, false }, true},
		"drained too late":        {drain("node/edge-a2", time.Second), true},
		"another node is drained": {drain("node/edge-a", time.Hour), true},
		"drained in time":         {drain("node/edge-a2", time.Hour), false},
		"it only sends": {func(st *policy.Status) {
			drain("node/edge-a2", time.Hour)(st)
			st.Members[3].Reachable = true
		}, true},
		"its site is drained":     {drain("site/city-a", time.Hour), false},
		"it shares no VIP":        {func(st *policy.Status) { st.Members[3].MayShareVIP = false }, false},
		"its site is unreachable": {func(st *policy.Status) { cutOff(st, "city-a") }, false},
		"its site is lost":        {func(st *policy.Status) { st.Sites[0].Lost = true }, false},
		"no quorum":               {func(st *policy.Status) { st.HasQuorum = false }, false},
	} {
		st := threeSites(1)
		st.Members = append(st.Members, policy.MemberStatus{Node: "edge-a2", Site: "city-a", MayShareVIP: true, Age: time.Minute})
		c.change(&st)
		list := New(st, nil).Problems
		if found := slices.ContainsFunc(list, func(p Problem) bool { return p.Cause == "unreachable/edge-a2" }); found != c.want {
			t.Errorf("%s: found %+v, expected the problem: %t", name, list, c.want)
		}
	}
}

func TestMisroutedClientsAreAProblem(t *testing.T) {
	st := threeSites(1)
	st.Misrouted = []policy.Misrouted{{Service: "shop", VIP: netip.MustParseAddr("203.0.113.30"), Node: "edge-a", Reason: "drained in city-a"}}
	list := New(st, nil).Problems
	if len(list) != 1 || list[0].Title != "clients of shop can still reach edge-a" || list[0].Reason != "drained in city-a" {
		t.Errorf("found %+v", list)
	}
}
