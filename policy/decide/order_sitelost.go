package decide

import (
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// siteLostEntry validates an order that declares a site lost or readmits it.
func (s *State) siteLostEntry(o policy.Order, e *policy.Entry) error {
	e.Key = o.Key
	if o.Clear {
		return s.endOrder(e)
	}
	site, err := s.site(policy.SiteID(o.Key))
	if err != nil {
		return err
	}
	if site == s.ix.ownSite() {
		return fmt.Errorf("site %s is this node's own site; declare it lost on a node at another site", o.Key)
	}
	if l := s.orders.lost[policy.SiteID(o.Key)]; l != nil && l.suspended == "" {
		return fmt.Errorf("site %s was already declared lost by %s at %s (%s)", o.Key, l.Author, l.Stamp.Time().Format(time.DateTime), l.Reason)
	}
	return nil
}

// reachableSite rejects the loss of a site with a reachable node. The rules for a drain then apply
// too, because its endpoints may have traffic.
func (s *State) reachableSite(e policy.Entry) []*policy.Refusal {
	if e.Kind != policy.KindSiteLost || e.Deleted || !s.siteReachable(s.ix.siteOf[policy.SiteID(e.Key)]) {
		return nil
	}
	return []*policy.Refusal{{
		Rule: policy.RuleReachableSite, Bypassable: true,
		Text:   fmt.Sprintf("site %s has a reachable node, so it is not lost; a drain takes its traffic away", e.Key),
		Remedy: &policy.Order{Kind: policy.KindDrain, Key: "site/" + e.Key},
	}}
}

// lostWarnings is called on the state before the order.
func (s *State) lostWarnings() []string {
	if s.quorum {
		return nil
	}
	return []string{fmt.Sprintf("this node reaches only %d of %d sites: if the other side declares this site lost too, the earlier order wins when they reconnect",
		s.reachableSiteCount(), s.votingSiteCount)}
}
