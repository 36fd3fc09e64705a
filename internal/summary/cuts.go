package summary

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// cutAfter is the time for which nodes may differ about a site that has just returned.
const cutAfter = 10 * time.Second

// SiteCut is a voting site that receives no votes from another, although this node reaches both.
type SiteCut struct {
	Site        policy.SiteID `json:"site"`
	Unreachable policy.SiteID `json:"unreachable"`
	Since       time.Time     `json:"since"`
}

// Text returns the cut as a clause.
func (c SiteCut) Text() string {
	return fmt.Sprintf("%s receives no votes from %s", c.Site, c.Unreachable)
}

// ClusterQuorum is like NewQuorum, but its margin is that of the site that reaches the fewest
// others. So it holds for whichever sites fail.
func ClusterQuorum(st policy.Status, reports []NodeReport) Quorum {
	q := NewQuorum(st.Sites)
	own := q.Margin
	steady := steadySites(st)
	for _, site := range steady {
		margin := own
		for _, other := range steady {
			since, cut := cutSince(st, reports, site.Site, other.Site)
			if !cut {
				continue
			}
			q.Cuts = append(q.Cuts, SiteCut{site.Site, other.Site, since})
			if !other.Isolated { // else Have lacks it already
				margin--
			}
		}
		// A negative margin would say that this node has lost its quorum.
		q.Margin = min(q.Margin, max(margin, 0))
	}
	return q
}

// steadySites returns the voting sites that this node has reached for cutAfter.
func steadySites(st policy.Status) []policy.SiteStatus {
	return slices.DeleteFunc(slices.Clone(st.Sites), func(s policy.SiteStatus) bool {
		steady := func(m policy.MemberStatus) bool { return votesAt(m, s.Site) && st.Now.Sub(m.Since) >= cutAfter }
		return !s.Voting || !slices.ContainsFunc(st.Members, steady)
	})
}

// votesAt reports whether a node is a reachable voter of a site.
func votesAt(m policy.MemberStatus, site policy.SiteID) bool {
	return m.Site == site && m.Probes && m.Reachable
}

// cutSince reports whether all reachable voters of a site report another site as unreachable, and
// since when.
func cutSince(st policy.Status, reports []NodeReport, site, other policy.SiteID) (since time.Time, cut bool) {
	for _, m := range st.Members {
		if !votesAt(m, site) {
			continue
		}
		i := slices.IndexFunc(reports, func(r NodeReport) bool { return r.Node == m.Node })
		if i < 0 || reports[i].Unreachable[other].IsZero() {
			return time.Time{}, false
		}
		since = latest(since, reports[i].Unreachable[other])
	}
	return since, site != other
}

// cutProblems reports each pair of sites with a cut, unless a fault of a node reports it already.
func (v *view) cutProblems(reports []NodeReport) (list []Problem) {
	for _, c := range v.quorum.Cuts {
		first, second := min(c.Site, c.Unreachable), max(c.Site, c.Unreachable)
		cause := fmt.Sprintf("gossip/%s/%s", first, second) // like that of a partly blocked path
		if i := slices.IndexFunc(list, func(p Problem) bool { return p.Cause == cause }); i >= 0 {
			list[i].Title = fmt.Sprintf("%s and %s do not reach each other", first, second)
			continue
		}
		if v.reportsCut(reports, cause, first, second) {
			continue
		}
		p := Problem{
			Code: policy.AlarmGossipFailing, Severity: policy.Warning, Cause: cause, Since: c.Since,
			Title:   c.Text(),
			Advice:  "Check the link and the firewalls between them.",
			Command: "pharos cluster status",
		}
		if v.quorum.Margin == 0 {
			p.Advice = addSentence("Quorum at risk: if one more site fails, automatic failover can stop.", p.Advice)
		}
		list = append(list, p)
	}
	return list
}

// reportsCut reports whether a fault has the given cause, or is a failed link between two sites.
func (v *view) reportsCut(reports []NodeReport, cause string, first, second policy.SiteID) bool {
	for _, r := range reports {
		at := func(site policy.SiteID) bool {
			return slices.ContainsFunc(v.Members, func(m policy.MemberStatus) bool { return m.Node == r.Node && m.Site == site })
		}
		for _, f := range r.Faults {
			if f.Cause == cause || f.Site == first && at(second) || f.Site == second && at(first) {
				return true
			}
		}
	}
	return false
}
