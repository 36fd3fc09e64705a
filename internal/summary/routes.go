package summary

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// A node that is only cut off keeps its routes, and may drop its share of the clients of a VIP.
// The card of its site warns of that, or else the verdict. Receivers get only problems, so the node
// has its own unless its site is unreachable or lost.

// keptRoutes reports the nodes that are cut off, and may keep their routes while their site works.
func (v *view) keptRoutes() (list []Problem) {
	if !v.HasQuorum { // the unreachable nodes may be those that work
		return nil
	}
	for _, m := range v.Members {
		if !m.MayShareVIP {
			continue
		}
		siteHasProblem := v.isUnreachable(m.Site) || v.site(m.Site).Lost
		if siteHasProblem || v.drainedInTime(m) {
			continue
		}
		state, since := "is unreachable", m.Since
		if m.Reachable {
			state, since = "has no quorum", time.Time{}
		}
		list = append(list, Problem{
			Code: policy.AlarmNodeIsolated, Cause: "unreachable/" + string(m.Node), Severity: policy.Warning, Since: since,
			Title:       fmt.Sprintf("%s %s, and may keep its routes", m.Node, state),
			Advice:      "It can then drop clients of shared VIPs. If the routers still use it, drain it on that node, or shut down its BGP sessions on the routers.",
			Command:     "pharos cluster status",
			Provisional: true, // the other nodes of its site may follow
		})
	}
	return list
}

// drainedInTime reports whether a node or its site was drained before the last vote of the node,
// as for maintenance. A later drain has not reached it.
func (v *view) drainedInTime(m policy.MemberStatus) bool {
	if m.Age == 0 { // no vote has arrived since the start of this node
		return false
	}
	if m.Reachable { // its votes do not show that it receives anything
		return false
	}
	lastVote := v.Now.Add(-m.Age)
	return slices.ContainsFunc(v.Drains, func(d policy.DrainStatus) bool {
		scope := policy.ParseScope(d.Key)
		covers := scope.Node == m.Node || scope == policy.SiteScope(m.Site)
		return covers && !d.Suspended && d.Given.Before(lastVote)
	})
}

// warnOfRoutes ends the advice of a problem with the warning for its sites.
func (v *view) warnOfRoutes(p *Problem) {
	if !v.HasQuorum { // the verdict has one warning for all sites
		return
	}
	p.routes = v.routesWarning(func(site policy.SiteID) bool { return slices.Contains(p.sites, site) })
	p.Advice = addSentence(p.Advice, p.routes)
}

// otherRoutesWarning returns the warning for the sites that have none on a card, or "".
func (v *view) otherRoutesWarning(problems []Problem) string {
	return v.routesWarning(func(site policy.SiteID) bool {
		return !slices.ContainsFunc(problems, func(p Problem) bool {
			return p.Follows == "" && p.routes != "" && slices.Contains(p.sites, site)
		})
	})
}

// routesWarning returns the warning for the nodes at some sites, or "".
func (v *view) routesWarning(at func(policy.SiteID) bool) string {
	var nodes []policy.NodeID
	for _, m := range v.Members {
		if m.MayShareVIP && at(m.Site) {
			nodes = append(nodes, m.Node)
		}
	}
	switch {
	case len(nodes) == 0:
		return ""
	case !v.HasQuorum: // the unreachable nodes may be those that work
		return "Nodes that are cut off, perhaps this one, may announce shared VIPs: if clients fail, check the routers."
	}
	return fmt.Sprintf("%s may still announce shared VIPs: if clients fail, check the routers.", words.And(nodes))
}

// misrouted reports the services whose clients follow the route of other services to the wrong node.
func (v *view) misrouted() (list []Problem) {
	for _, m := range v.Misrouted {
		list = append(list, Problem{
			Code: policy.AlarmVIPLowPreference, Cause: fmt.Sprintf("misrouted/%s/%s/%s", m.Service, m.Node, m.VIP), Severity: policy.Warning,
			Title: fmt.Sprintf("clients of %s can still reach %s", m.Service, m.Node), Reason: m.Reason,
			Advice:      fmt.Sprintf("All services of %s use the same route. Drain that node once another serves them all, or give %s a VIP of its own.", m.VIP, m.Service),
			Command:     "pharos bgp",
			Node:        m.Node,
			Provisional: true, // the other services of its site may follow
		})
	}
	return list
}
