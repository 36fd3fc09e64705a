package summary

import (
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// A node that is only cut off keeps its routes, and may drop its share of the clients of a VIP.
// The card of its site warns of that, or else the verdict.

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
