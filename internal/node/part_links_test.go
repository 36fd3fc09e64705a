package node

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe/link"
)

// linkSettings returns the settings of one node of three sites. city-a and city-b have two nodes
// each, and two links.
func linkSettings(self policy.NodeID) *config.Settings {
	s := &config.Settings{Policy: &policy.Config{VoteTTL: 3 * time.Second}}
	for i, m := range []struct {
		name  policy.NodeID
		site  policy.SiteID
		probe bool
	}{{"a0", "city-a", false}, {"a1", "city-a", true}, {"a2", "city-a", true}, {"b1", "city-b", true}, {"b2", "city-b", true}, {"r1", "remote", true}} {
		n := config.Node{Name: m.name, Site: m.site, Address: netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), Roles: config.Roles{Probe: m.probe}}
		s.Nodes = append(s.Nodes, n)
		if m.name == self {
			s.Node = n
		}
	}
	s.Links = []config.Link{
		{Name: "dwdm", Between: [2]policy.SiteID{"city-a", "city-b"}},
		{Name: "spare", Between: [2]policy.SiteID{"city-b", "city-a"}},
		{Name: "lease", Between: [2]policy.SiteID{"remote", "city-a"}},
	}
	return s
}

// TestLinkPlan checks that one node of each site measures its links, and which nodes it answers.
func TestLinkPlan(t *testing.T) {
	for _, tc := range []struct {
		node      policy.NodeID
		reachable string
		blocked   string
		links     string
		answered  int
	}{
		{"a1", "", "", "dwdm lease", 5},
		{"a1", "a2 b1", "", "dwdm lease", 5},
		{"a2", "a1 a2", "", "", 5},
		{"a2", "a0 a2 b1", "", "dwdm lease", 5}, // a0 does not have the role probe
		{"b1", "", "city-a", "dwdm", 3},
		{"r1", "", "", "lease", 5},
	} {
		var reachable []policy.NodeID
		for _, name := range strings.Fields(tc.reachable) {
			reachable = append(reachable, policy.NodeID(name))
		}
		plan := linkPlan(linkSettings(tc.node), reachable, []policy.SiteID{policy.SiteID(tc.blocked)})
		links := strings.Join(slices.Sorted(maps.Keys(plan.Links)), " ")
		if links != tc.links || len(plan.Nodes) != tc.answered {
			t.Errorf("%s with %q reachable measures %q and answers %d nodes, want %q and %d", tc.node, tc.reachable, links, len(plan.Nodes), tc.links, tc.answered)
		}
	}
}

// TestLinkViews compares the states and alarms that nodes derive from the same results.
func TestLinkViews(t *testing.T) {
	now := time.Now()
	down := link.Status{State: link.Down, Since: now.Add(-5 * time.Second), Reason: "no reply"}
	lossy := link.Status{State: link.OK, Last1m: link.Window{Replies: 1, LossOut: 0.01}}
	report := func(node policy.NodeID, age time.Duration, sites string, links map[string]link.Status) section[linksReport] {
		r := section[linksReport]{Node: node, Received: now.Add(-age), Value: linksReport{Links: links}}
		for _, s := range strings.Fields(sites) {
			r.Value.Sites = append(r.Value.Sites, policy.SiteID(s))
		}
		return r
	}
	for _, tc := range []struct {
		name    string
		self    section[linksReport]
		others  []section[linksReport]
		want    []string
		problem string // of dwdm
		stage   int
	}{
		{
			"the link is degraded", report("a1", 0, "city-a city-b remote", map[string]link.Status{"dwdm": {State: link.Degraded, Reason: "loss 1 %"}}), nil,
			[]string{"dwdm degraded from a1", "spare unknown", "lease unknown"},
			"link dwdm is degraded: loss 1 %", 0,
		},
		{
			"the link is cut", report("a1", 0, "city-a remote", map[string]link.Status{"dwdm": down, "lease": lossy}),
			[]section[linksReport]{report("r1", time.Second, "city-a city-b remote", nil)},
			[]string{"dwdm down from a1, up from remote", "spare unknown", "lease ok from a1, loss 0 1 %"},
			"link dwdm is down: city-b is up, reachable from remote", 2,
		},
		{
			"the site has failed", report("a1", 0, "city-a remote", map[string]link.Status{"dwdm": down}),
			[]section[linksReport]{report("r1", time.Second, "city-a remote", map[string]link.Status{"lease": lossy})},
			[]string{"dwdm down from a1", "spare unknown", "lease ok from r1, loss 1 0 %"},
			"", 0,
		},
		{
			"two sites have failed together", report("a1", 0, "city-a", map[string]link.Status{"dwdm": down}),
			[]section[linksReport]{report("r1", 4500*time.Millisecond, "city-a city-b remote", nil)},
			[]string{"dwdm down from a1", "spare unknown", "lease unknown"},
			"", 0,
		},
		{
			"a firewall", report("a1", 0, "city-a city-b", map[string]link.Status{"dwdm": down}), nil,
			[]string{"dwdm down from a1", "spare unknown", "lease unknown"},
			"link dwdm: no reply to STAMP packets from city-b", 1,
		},
		{
			"old results", report("r1", 0, "city-b remote", nil),
			[]section[linksReport]{report("a1", time.Minute, "", map[string]link.Status{"dwdm": down}), report("b1", time.Second, "", map[string]link.Status{"dwdm": lossy})},
			[]string{"dwdm ok from b1, loss 0 1 %", "spare unknown", "lease unknown"},
			"", 0,
		},
		{
			"both ends have just failed", report("r1", 0, "remote", nil),
			[]section[linksReport]{report("a1", 4*time.Second, "", map[string]link.Status{"dwdm": lossy})},
			[]string{"dwdm unknown from a1, loss 1 0 %", "spare unknown", "lease unknown"},
			"", 0,
		},
		{
			"one end has just failed", report("r1", 0, "city-b remote", nil),
			[]section[linksReport]{report("a1", 4*time.Second, "", map[string]link.Status{"dwdm": lossy}), report("b1", 0, "", map[string]link.Status{"dwdm": down})},
			[]string{"dwdm down from b1", "spare unknown", "lease unknown"},
			"", 0,
		},
		{
			"only old results", report("r1", 0, "remote", nil),
			[]section[linksReport]{report("a1", time.Minute, "", map[string]link.Status{"dwdm": lossy})},
			[]string{"dwdm unknown from a1, loss 1 0 %", "spare unknown", "lease unknown"},
			"", 0,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			v := linksView{settings: linkSettings(tc.self.Node), own: tc.self.Value, others: func() []section[linksReport] { return tc.others }, now: now}
			for _, m := range v.settings.Nodes {
				if slices.Contains(v.own.Sites, m.Site) {
					v.reachable = append(v.reachable, m.Name)
				}
			}
			var got []string
			for _, s := range v.status() {
				text := s.Name + " " + string(s.State)
				if s.Node != "" {
					text += " from " + string(s.Node)
				}
				if s.Last1m.Replies > 0 {
					text += ", loss " + strings.TrimSuffix(link.Percent(s.Last1m.LossOut), " %") + " " + link.Percent(s.Last1m.LossIn)
				}
				if len(s.UpFrom) > 0 {
					text += ", up from " + string(s.UpFrom[0])
				}
				got = append(got, text)
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			var alarm policy.AlarmStatus // of dwdm
			for _, a := range link.Alarms(v.measured(), v.settings.Policy.VoteTTL, now) {
				if a.Cause == "link/dwdm" {
					alarm = a
				}
			}
			if !strings.HasPrefix(alarm.Headline(), tc.problem) || (alarm.Headline() == "") != (tc.problem == "") || alarm.Stage != tc.stage {
				t.Errorf("found the alarm %q of stage %d, expected %q of stage %d", alarm.Headline(), alarm.Stage, tc.problem, tc.stage)
			}
		})
	}
}
