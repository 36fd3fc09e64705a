package decide

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// siteLostKind declares sites lost, or readmits them.
type siteLostKind struct{ plainKind }

func (siteLostKind) split(_ *State, o policy.Order) (keys, notes []string, err error) {
	if len(o.Sites) == 0 {
		return []string{o.Key}, nil, nil
	}
	if o.Key != "" {
		return nil, nil, errors.New("site lost: name the sites either in key or in sites, not in both")
	}
	for _, id := range o.Sites {
		if slices.Contains(keys, string(id)) {
			return nil, nil, fmt.Errorf("site %s is given twice", id)
		}
		keys = append(keys, string(id))
	}
	return keys, nil, nil
}

func (siteLostKind) entry(s *State, o policy.Order, e *policy.Entry) error {
	if o.Clear {
		return s.endLoss(e)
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
	e.Value = s.lossValue(policy.SiteID(o.Key))
	return nil
}

// maxEarlierLosses limits policy.SiteLost.Earlier.
const maxEarlierLosses = 4

// lossValue returns the value of a new declaration that a site is lost; nil if it is empty.
func (s *State) lossValue(site policy.SiteID) policy.Value {
	v := s.orders.losses[site]
	if past := s.orders.pastLoss[site]; past != nil {
		all := append(slices.Clone(v.Earlier), policy.PastLoss{From: past.from, Until: past.until})
		v.Earlier = all[max(0, len(all)-maxEarlierLosses):]
	}
	for _, e := range s.entries {
		ahead := e.Stamp.Time().After(s.now)
		if ahead && s.siteOfAuthor(e) == site && e.Stamp.Compare(v.Known) > 0 {
			v.Known = e.Stamp
		}
	}
	if len(v.Earlier) == 0 && v.Known == (policy.Stamp{}) {
		return nil
	}
	return encodeValue(v)
}

// siteOfAuthor returns the site of the node that has written an entry; "" if it is unknown.
func (s *State) siteOfAuthor(e policy.Entry) policy.SiteID {
	n, ok := s.ix.nodeOf[e.Stamp.Node]
	if !ok || s.ix.nodes[n].site < 0 {
		return ""
	}
	return s.ix.sites[s.ix.nodes[n].site].ID
}

// VoidEntries returns the orders and moves from lost sites that this node has accepted before it
// had the declaration, sorted by stamp. The other nodes reject them. Records of runs and databases
// stay, because they describe servers.
func (s *State) VoidEntries() (list []policy.Entry) {
	if s.ix.self < 0 {
		return nil
	}
	own := s.ix.nodes[s.ix.self].Site
	if !s.HasCurrentEntries(own) {
		return nil // the readmission sets them aside
	}
	for _, e := range s.entries {
		steers := e.Kind.Info().Order || e.Kind == policy.KindMove || e.Kind == policy.KindOverrideEnd
		if steers && s.siteOfAuthor(e) != own && s.WrittenWhileLost(e) {
			list = append(list, e)
		}
	}
	slices.SortFunc(list, func(a, b policy.Entry) int { return a.Stamp.Compare(b.Stamp) })
	return list
}

// endLoss completes the tombstone of a declared loss. It returns an error if there is none.
func (s *State) endLoss(e *policy.Entry) error {
	if err := s.endOrder(e, "site "+e.Key+" is not declared lost", "no sites are declared lost", "lost sites"); err != nil {
		return err
	}
	if l := s.orders.lost[policy.SiteID(e.Key)]; l != nil && l.suspended != "" {
		// It was never in force. A later loss of another site replaces the orders that prove this.
		e.Ends = policy.Stamp{}
	}
	return nil
}

func (siteLostKind) read(_ *State, o *orders, e policy.Entry) {
	o.losses[policy.SiteID(e.Key)], _ = decodeValue[policy.SiteLost](e) // a loss counts without its value
	if e.Deleted {
		o.readmitted[policy.SiteID(e.Key)] = e.Stamp.Time()
	} else {
		o.lost[policy.SiteID(e.Key)] = &order{Entry: e}
	}
}

func (siteLostKind) scope(e policy.Entry) policy.Scope { return policy.SiteScope(policy.SiteID(e.Key)) }

// rules rejects the loss of the last voting site, and of a site with a reachable node. The rules for
// a drain apply to a reachable site too, because its endpoints may have traffic.
func (siteLostKind) rules(before, after *State, e policy.Entry) []*policy.Refusal {
	site := policy.SiteID(e.Key)
	if l := after.orders.lost[site]; l != nil && l.suspended != "" {
		return []*policy.Refusal{{Rule: policy.RuleLastVotingSite, Text: "without site " + e.Key + ", there would be no voting site"}}
	}
	if e.Deleted || !before.siteReachable(before.ix.siteOf[site]) {
		return nil
	}
	reachable := []*policy.Refusal{{
		Rule: policy.RuleReachableSite, Bypassable: true,
		Text:   fmt.Sprintf("site %s has a reachable node, so it is not lost; a drain takes its traffic away", site),
		Remedy: &policy.Order{Kind: policy.KindDrain, Key: policy.SiteScope(site).String()},
	}}
	return slices.Concat(reachable, before.drainsLast(after))
}

func (siteLostKind) describe(before, _ *State, e policy.Entry, p *policy.Preview) {
	if !e.Deleted && !before.quorum {
		p.Warnings = append(p.Warnings, fmt.Sprintf(
			"this node reaches only %d of %d sites: if the other side declares this site lost too, the earlier order wins when they reconnect",
			before.countSites(before.siteReachable), before.votingSiteCount))
	}
}

func (siteLostKind) text(e policy.Entry, keys string) string {
	return verb(e, "site lost ", "site readmit ") + keys
}
