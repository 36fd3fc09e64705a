package summary

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// lacking returns the report of a node that does not reach some sites.
func lacking(node policy.NodeID, sites ...policy.SiteID) NodeReport {
	r := NodeReport{Node: node, Unreachable: map[policy.SiteID]time.Time{}}
	for _, site := range sites {
		r.Unreachable[site] = noon.Add(-time.Minute)
	}
	return r
}

func TestMarginHoldsForEachSite(t *testing.T) {
	secondNode := func(st *policy.Status) {
		second := st.Members[0]
		second.Node = "edge-a2"
		st.Members = append(st.Members, second)
	}
	fiveSites := func(st *policy.Status) {
		for _, id := range []policy.SiteID{"x", "y"} {
			site, node := st.Sites[2], st.Members[2]
			site.Site, node.Site, node.Node = id, id, policy.NodeID(id)
			st.Sites, st.Members = append(st.Sites, site), append(st.Members, node)
		}
	}
	aLacksB, bLacksA := lacking("edge-a", "city-b"), lacking("edge-b", "city-a")
	link := aLacksB
	link.Faults = []policy.AlarmStatus{{Code: policy.AlarmLinkDown, Cause: "link/dwdm", Shared: true, Site: "city-b", Title: "link dwdm is down"}}
	const oneWay = "city-a receives no votes from city-b"
	for _, tc := range []struct {
		name    string
		change  func(*policy.Status)
		reports []NodeReport
		margin  int
		titles  []string
	}{
		{"both directions", nil, []NodeReport{aLacksB, bLacksA}, 0, []string{"city-a and city-b do not reach each other"}},
		{"one direction", nil, []NodeReport{aLacksB}, 0, []string{oneWay}},
		{"from this node", nil, []NodeReport{lacking("edge-b", "remote")}, 0, []string{"city-b receives no votes from remote"}},
		{"from all sites", nil, []NodeReport{lacking("edge-a", "city-b", "remote")}, 0, []string{oneWay, "city-a receives no votes from remote"}},
		{"five sites", fiveSites, []NodeReport{aLacksB}, 1, []string{oneWay}},
		{"a failed link is one problem", nil, []NodeReport{link, bLacksA}, 0, []string{"Link dwdm is down"}},
		{"a failed site is one problem", func(st *policy.Status) { cutOff(st, "city-b") }, []NodeReport{aLacksB, bLacksA}, 0, []string{"city-b does not respond"}},
		{"a site that has just returned", func(st *policy.Status) { st.Members[1].Since = noon.Add(-time.Second) }, []NodeReport{aLacksB}, 1, nil},
		{"another node of the site has contact", secondNode, []NodeReport{aLacksB, lacking("edge-a2")}, 1, nil},
		{"all nodes of the site", secondNode, []NodeReport{aLacksB, lacking("edge-a2", "city-b")}, 0, []string{oneWay}},
	} {
		st := threeSites(1)
		if tc.change != nil {
			tc.change(&st)
		}
		s := New(st, tc.reports)
		titles := words.Each(s.Problems, func(p Problem) string { return p.Title })
		if s.Quorum.Margin != tc.margin || !slices.Equal(titles, tc.titles) {
			t.Errorf("%s: found the margin %d and %q, expected %d and %q", tc.name, s.Quorum.Margin, titles, tc.margin, tc.titles)
		}
	}
}

// A node whose health checks all fail is suspected, by itself and by the others. If those of all nodes fail, none is.
func TestIsolatedNode(t *testing.T) {
	for name, c := range map[string]struct {
		change func(st *policy.Status)
		want   []string
	}{
		"own node":     {func(st *policy.Status) { st.Isolated, st.IsolatedSince = "all fail", noon }, []string{"All health checks of edge-r fail"}},
		"another node": {func(st *policy.Status) { st.Members[0].Isolated = true }, []string{"All health checks of edge-a fail"}},
		"all nodes": {func(st *policy.Status) {
			st.Isolated, st.IsolatedSince = "all fail", noon
			st.Members[0].Isolated = true
			st.Members[1].Isolated = true
		}, nil},
	} {
		st := threeSites(1)
		c.change(&st)
		var found []string
		for _, p := range New(st, nil).Problems {
			if strings.HasPrefix(p.Cause, "isolated/") && p.Code == policy.AlarmNodeIsolated {
				found = append(found, p.Title)
			}
		}
		if !slices.Equal(found, c.want) {
			t.Errorf("%s: found the problems %q, expected %q", name, found, c.want)
		}
	}
}
