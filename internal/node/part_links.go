package node

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/probe/link"
)

const (
	linksInterval = 500 * time.Millisecond // between two checks for nodes that became unreachable
	// linksExpiry is the age from which the results of another node are unknown.
	linksExpiry = 2*reportRefresh + 2*time.Second
)

// links measures the connections of this node's site, if it is the first reachable node there with
// the role probe, and combines the results of all nodes. Without the section links, it does nothing.
type links struct {
	measurer *link.Measurer                // nil if this node never measures
	others   func() []section[linksReport] // from the reports of the other nodes
	fault    fault                         // this node can't measure

	mu        sync.Mutex // guards the fields below
	settings  *config.Settings
	blocked   []policy.SiteID
	reachable []policy.NodeID // only run changes it, and reads it without the lock
	published linksReport
	refreshed time.Time // time of the last change of published
}

// linksReport is the section of the node report.
type linksReport struct {
	Links map[string]link.Status `json:"links,omitempty"` // that the node measures
	Sites []policy.SiteID        `json:"sites,omitempty"` // that the node reaches
}

func (n *Node) linksPart(b *builder) (part, error) {
	l := &links{others: func() []section[linksReport] { return n.reports.sections[linksReport]("links") }, settings: b.settings}
	n.links = l
	p := part{
		name: "links",
		fixed: func(s *config.Settings) []setting {
			return []setting{{"whether this node measures links", MeasuresLinks(s, s.Node)}, {"whether there are links", len(s.Links) > 0}, {"cluster.stamp_port", s.Cluster.StampPort}}
		},
		apply:  infallible(func(s *config.Settings) { l.update(func() { l.settings = s }) }),
		status: func(s *api.Status) { s.Links = l.view(clock()).status() },
	}
	if len(b.settings.Links) == 0 || !b.settings.Gossips() {
		return p, nil
	}
	if MeasuresLinks(b.settings, b.settings.Node) {
		l.measurer = link.New(link.Config{Address: b.settings.Node.Listen, Port: b.settings.Cluster.StampPort}, n.log.With("part", "links"), b.reg)
	}
	p.run = func(ctx context.Context) error { return l.run(ctx, n.loop) }
	p.alarms = l.alarms
	p.report = func() any { return l.report(clock()) }
	return p, nil
}

// MeasuresLinks reports whether a node may measure links or answer the measurements of others.
func MeasuresLinks(s *config.Settings, n config.Node) bool {
	return n.Roles.Probe && s.Gossips() && slices.ContainsFunc(s.Links, func(l config.Link) bool { return slices.Contains(l.Between[:], n.Site) })
}

// setBlocked sets the sites that a drill cuts off from this node.
func (l *links) setBlocked(sites []policy.SiteID) {
	l.update(func() { l.blocked = sites })
}

// update changes the inputs of the plan, and applies the new plan.
func (l *links) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	if l.measurer != nil {
		l.measurer.Set(linkPlan(l.settings, l.reachable, l.blocked))
	}
}

// run measures until ctx ends, and follows the nodes that are reachable.
func (l *links) run(ctx context.Context, loop *loop) error {
	var measuring sync.WaitGroup
	defer measuring.Wait()
	if l.measurer != nil {
		measuring.Go(func() { _ = l.measurer.Run(ctx) }) // it ends only with ctx
	}
	return every(ctx, linksInterval, func() {
		reachable, err := loop.queryState(ctx, func(s *decide.State, _ time.Time) []policy.NodeID { return s.ReachableNodes() })
		if err == nil && !slices.Equal(reachable, l.reachable) { // it fails only while the node stops
			l.update(func() { l.reachable = reachable })
		}
		if l.measurer != nil {
			l.fault.set(l.measurer.Fault())
		}
	})
}

// linkPlan returns the measurements of this node. It answers all nodes. It measures the links of its
// site if no earlier node there is reachable.
func linkPlan(s *config.Settings, reachable []policy.NodeID, blocked []policy.SiteID) link.Plan {
	plan := link.Plan{Links: map[string]link.Target{}}
	bySite := map[policy.SiteID][]netip.Addr{}
	for _, m := range s.Nodes {
		if !m.Roles.Probe {
			continue
		}
		bySite[m.Site] = append(bySite[m.Site], m.Address)
		if !slices.Contains(blocked, m.Site) {
			plan.Nodes = append(plan.Nodes, m.Address)
		}
	}
	first := slices.IndexFunc(s.Nodes, func(m config.Node) bool {
		up := m.Name == s.Node.Name || slices.Contains(reachable, m.Name)
		return m.Site == s.Node.Site && m.Roles.Probe && up
	})
	if first < 0 || s.Nodes[first].Name != s.Node.Name {
		return plan
	}
	for i, l := range s.Links {
		far := otherEnd(l.Between, s.Node.Site)
		if active := slices.IndexFunc(s.Links, l.SameSites) == i; active && len(bySite[far]) > 0 {
			plan.Links[l.Name] = link.Target{Reflectors: bySite[far], Budget: l.Budget}
		}
	}
	return plan
}

// otherEnd returns the other end of a link, "" if the site is not at either end.
func otherEnd(between [2]policy.SiteID, site policy.SiteID) policy.SiteID {
	switch site {
	case between[0]:
		return between[1]
	case between[1]:
		return between[0]
	}
	return ""
}

// report returns the results of this node. They change all the time, so between two changes of a
// state the report stays the same for some seconds.
func (l *links) report(now time.Time) linksReport {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := l.ownReport()
	same := slices.Equal(next.Sites, l.published.Sites) && len(next.Links) == len(l.published.Links)
	for name, s := range next.Links {
		same = same && s.State == l.published.Links[name].State
	}
	if !same || now.Sub(l.refreshed) >= reportRefresh {
		l.published, l.refreshed = next, now
	}
	return l.published
}

// ownReport returns the present results. The caller holds l.mu.
func (l *links) ownReport() linksReport {
	var r linksReport
	if l.measurer != nil {
		r.Links = l.measurer.Status()
	}
	for _, m := range l.settings.Nodes {
		if slices.Contains(l.reachable, m.Name) && !slices.Contains(r.Sites, m.Site) {
			r.Sites = append(r.Sites, m.Site)
		}
	}
	return r
}

// linksView combines the results of all nodes at a point in time.
type linksView struct {
	settings  *config.Settings
	own       linksReport
	reachable []policy.NodeID
	others    func() []section[linksReport] // it decodes the reports at the first call
	now       time.Time
}

func (l *links) view(now time.Time) linksView {
	l.mu.Lock()
	defer l.mu.Unlock()
	return linksView{settings: l.settings, own: l.ownReport(), reachable: l.reachable, others: sync.OnceValue(l.others), now: now}
}

// status returns the state of all links.
func (v linksView) status() []api.LinkStatus {
	all := []api.LinkStatus{}
	for _, c := range v.settings.Links {
		all = append(all, v.link(c))
	}
	return all
}

// link returns the state of a link: as measured here, or by the node with the newest results.
func (v linksView) link(c config.Link) api.LinkStatus {
	s := api.LinkStatus{Name: c.Name, Between: c.Between, Kind: c.Kind, Budget: c.Budget, Bandwidth: c.Bandwidth}
	if active := v.settings.Links[slices.IndexFunc(v.settings.Links, c.SameSites)]; active.Name != c.Name {
		s.State, s.Reason = link.Unknown, "not measured: see "+active.Name
	} else if result, here := v.own.Links[c.Name]; here {
		setResult(&s, v.settings.Node, result, v.now)
	} else {
		v.setNewestResult(&s)
	}
	if s.State == link.Down {
		s.UpFrom = v.sitesWithBoth(c.Between)
	}
	return s
}

// setResult sets the result of a node at an end of the link.
func setResult(to *api.LinkStatus, from config.Node, result link.Status, received time.Time) {
	if from.Site == to.Between[1] {
		result = result.Reversed()
	}
	to.Status, to.Node, to.Received = result, from.Name, received
}

// setNewestResult sets the first current result of the other nodes. Without one, the state is unknown,
// with the newest results.
func (v linksView) setNewestResult(to *api.LinkStatus) {
	to.State, to.Reason = link.Unknown, "no node measures it"
	for _, m := range v.settings.Nodes {
		r := v.reportOf(m.Name)
		result, there := r.Value.Links[to.Name]
		if there && v.current(r) {
			setResult(to, m, result, r.Received)
			return
		}
		if there && r.Received.After(to.Received) {
			setResult(to, m, result, r.Received)
		}
	}
	if !to.Received.IsZero() {
		to.State, to.Since, to.Reason = link.Unknown, to.Received, fmt.Sprintf("%s is unreachable: these are its last results", to.Node)
	}
}

// current reports whether a report is recent, and its node could still send a change.
func (v linksView) current(r section[linksReport]) bool {
	return slices.Contains(v.reachable, r.Node) && v.now.Sub(r.Received) <= linksExpiry
}

// reportOf returns the report of a node, or an empty report.
func (v linksView) reportOf(node policy.NodeID) section[linksReport] {
	if node == v.settings.Node.Name {
		return section[linksReport]{node, v.now, v.own}
	}
	for _, r := range v.others() {
		if r.Node == node {
			return r
		}
	}
	return section[linksReport]{}
}

// sitesWithBoth returns the other sites that reach both ends of a link. The last report of a site
// that is unreachable itself does not count: all these sites may have failed together.
func (v linksView) sitesWithBoth(between [2]policy.SiteID) []policy.SiteID {
	var sites []policy.SiteID
	for _, m := range v.settings.Nodes {
		r := v.reportOf(m.Name)
		both := slices.Contains(r.Value.Sites, between[0]) && slices.Contains(r.Value.Sites, between[1])
		newThirdSite := !slices.Contains(between[:], m.Site) && !slices.Contains(sites, m.Site)
		if both && v.current(r) && newThirdSite {
			sites = append(sites, m.Site)
		}
	}
	return sites
}

// alarms returns the alarms of the links that this node measures.
func (l *links) alarms() []policy.AlarmStatus {
	v := l.view(clock())
	own := l.fault.alarm(policy.AlarmStatus{
		Code: policy.AlarmLinksNotMeasured, Severity: policy.Warning, Cause: "links",
		Title:  "can't measure the links of this site",
		Remedy: retryAdvice,
	})
	return append(own, link.Alarms(v.measured(), v.settings.Policy.VoteTTL, v.now)...)
}

// measured returns the links that this node measures.
func (v linksView) measured() []link.Measured {
	var list []link.Measured
	for _, c := range v.settings.Links {
		if _, here := v.own.Links[c.Name]; here {
			s, far := v.link(c), otherEnd(c.Between, v.settings.Node.Site)
			list = append(list, link.Measured{Name: c.Name, Status: s.Status, Far: far, FarReachable: slices.Contains(v.own.Sites, far), UpFrom: s.UpFrom})
		}
	}
	return list
}
