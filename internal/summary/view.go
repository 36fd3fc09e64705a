package summary

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// view is a status with the state of each service and site that follows from it.
type view struct {
	policy.Status
	downtime
	ownSite     policy.SiteID
	quorum      Quorum
	services    []Service
	sites       []Site
	allFail     bool            // all health checks of all reachable nodes fail
	rejected    []policy.NodeID // nodes that run, but whose messages are rejected
	keyInvalid  bool            // this node reports that its own key is invalid
	failingOver []string        // see NodeReport
	databases   []policy.DatabaseStatus
	datasets    []policy.DatasetStatus
	copies      []Copy
	runs        []ActiveRun
	stopped     []string // causes of the runs that no node continues
}

func newView(st policy.Status, reports []NodeReport) *view {
	v := &view{Status: st, quorum: ClusterQuorum(st, reports), allFail: st.Isolated != ""}
	for _, r := range reports {
		v.failingOver = append(v.failingOver, r.FailingOver...)
		for _, f := range r.Faults {
			switch {
			case f.Code == policy.AlarmRunAbandoned:
				v.stopped = append(v.stopped, f.Cause)
			case r.Node != st.Node:
			case f.Code == policy.AlarmMessagesRejected:
				v.rejected = append(v.rejected, f.Peer)
			case f.Code == policy.AlarmKeyInvalid:
				v.keyInvalid = true
			}
		}
	}
	for _, m := range st.Members {
		if m.Node == st.Node {
			v.ownSite = m.Site
		}
		votingPeer := m.Reachable && m.Probes && m.Node != st.Node
		v.allFail = v.allFail && (m.Isolated || !votingPeer)
	}
	for _, r := range reports {
		v.databases = append(v.databases, words.Each(r.Databases, v.judged)...)
		v.datasets, v.copies, v.runs = append(v.datasets, r.Datasets...), append(v.copies, r.Copies...), append(v.runs, r.Runs...)
	}
	v.services = slices.Grow(v.services, len(st.Services))
	for i := range st.Services {
		v.services = append(v.services, v.service(&st.Services[i]))
	}
	v.sites, v.downtime = v.siteList(), v.findDowntime()
	return v
}

// decides reports whether the health of endpoints rests on a quorum. A single node decides alone.
func (v *view) decides() bool { return v.HasQuorum || len(v.Members) < 2 }

func (v *view) site(id policy.SiteID) *policy.SiteStatus {
	for i := range v.Sites {
		if v.Sites[i].Site == id {
			return &v.Sites[i]
		}
	}
	return &policy.SiteStatus{Site: id}
}

func (v *view) siteState(s policy.SiteStatus) SiteState {
	switch {
	case s.Lost:
		return SiteLost
	case s.Voting && !s.Reachable:
		return Unreachable
	case s.Health == policy.Down:
		return SiteDown
	case s.Drained:
		return SiteDrained
	case !s.Voting:
		return NoNodes
	}
	return Reachable
}

// isUnreachable reports whether no node of a voting site is reachable, and the site is not lost.
func (v *view) isUnreachable(site policy.SiteID) bool {
	return v.siteState(*v.site(site)) == Unreachable
}

func (v *view) siteList() []Site {
	list := make([]Site, 0, len(v.Sites))
	for _, s := range v.Sites {
		site := Site{Site: s.Site, Metro: s.Metro, Role: s.Role, State: v.siteState(s), Since: s.UnreachableSince, Self: s.Site == v.ownSite, Nodes: []policy.NodeID{}}
		for _, m := range v.Members {
			if m.Site == s.Site {
				site.Nodes = append(site.Nodes, m.Node)
			}
		}
		for _, svc := range v.services {
			if slices.Contains(svc.Answered, s.Site) {
				site.Answers++
			}
			for _, c := range svc.Cells {
				if c.Site != s.Site || c.State == Absent {
					continue
				}
				site.Endpoints++
				if c.healthy {
					site.Up++
				}
			}
		}
		list = append(list, site)
	}
	return list
}

func (v *view) nodeList(reports []NodeReport) []Node {
	list := make([]Node, 0, len(v.Members))
	for _, m := range v.Members {
		n := Node{Node: m.Node, Site: m.Site, Reachable: m.Reachable || m.Node == v.Node, Since: m.Since, Waiting: m.WaitingForPeers, Isolated: m.Isolated, Self: m.Node == v.Node}
		if i := slices.IndexFunc(reports, func(r NodeReport) bool { return r.Node == m.Node }); i >= 0 {
			n.Version = reports[i].Version
		}
		for _, d := range []struct {
			subject string
			same    bool
		}{{"answers", m.SameAnswers}, {"configuration", m.SameConfig}, {"zones", m.SameZones}} {
			if n.Reachable && !d.same {
				n.Differs = append(n.Differs, d.subject)
			}
		}
		list = append(list, n)
	}
	return list
}

func (v *view) service(s *policy.ServiceStatus) Service {
	out := Service{Service: s.Service, Metro: s.ActiveMetro, Level: policy.OK, Answered: []policy.SiteID{}, failedOver: s.MovedBy.Given, follows: s.Follows, status: s}
	out.Cells = make([]Cell, 0, len(s.Endpoints))
	for e := range s.Endpoints {
		ep := &s.Endpoints[e]
		for _, site := range ep.Sites {
			out.Cells = append(out.Cells, v.cell(s, ep, site))
		}
	}
	failed, unhealthy := false, false
	steered := false // a name has no override
	for i, n := range s.Names {
		out.Names = append(out.Names, strings.TrimSuffix(n.Name, "."))
		if i == 0 {
			out.TTL = n.TTL
		}
		failed = failed || n.Fail
		steered = steered || n.Override == ""
		down := v.markAnswered(&out, s, n)
		unhealthy = unhealthy || down
		if out.override == "" || down || n.Fail { // of several overrides, the failing one must end
			out.override = cmp.Or(n.Override, out.override)
		}
		v.addUnchecked(&out, n)
	}
	redundant, designed := v.redundancy(out)
	degraded := s.Follows == nil && designed && !redundant
	switch {
	case failed:
		out.Level, out.Note = policy.Critical, "SERVFAIL"
	case unhealthy:
		out.Level, out.Note = policy.Critical, "down"+either(out.worksOverIPv6(), " over IPv4", "")
	case out.Unchecked != "":
		out.Level, out.Note = policy.Warning, "overridden, not checked"
		out.bare = degraded
	case out.override != "":
		out.Note = v.overrideNote(out.override)
		if degraded { // the service needs its endpoints again when the override ends
			out.Level, out.bare = policy.Warning, true
		}
	case s.Follows != nil: // the alarms of the database report its redundancy
		out.Note = s.Follows.String()
	case degraded:
		out.Level, out.Note, out.bare = policy.Warning, "no redundancy", true
	case len(s.Waiting) > 0 && !s.Waiting[0].Until.IsZero():
		out.Note = "returns to " + string(s.Waiting[0].Site) + " at " + v.minute(s.Waiting[0].Until)
	case len(s.Waiting) > 0 && len(s.Waiting[0].Datasets) > 0:
		out.Note = string(s.Waiting[0].Site) + " waits for a copy of " + words.And(s.Waiting[0].Datasets)
	case len(s.Waiting) > 0:
		out.Note = string(s.Waiting[0].Site) + " waits for 'pharos return'"
	}
	out.redundant = redundant && out.Level == policy.OK && (steered || out.override == "") && s.Follows == nil
	if out.Level != policy.Critical && out.lacksIPv6() {
		out.Level, out.Note = policy.Warning, "IPv6 is down"+words.Prefix("; ", out.Note)
	}
	v.addWrites(&out, s)
	out.cutOff = v.cutOff(out)
	if out.Unreachable() {
		out.Note = "unreachable from here"
	}
	return out
}

// cutOff returns the unreachable sites at which a service that fails for this node may still work.
// It is nil if this node has evidence of the failure from a site that it reaches.
func (v *view) cutOff(s Service) (sites []policy.SiteID) {
	reachable := func(site policy.SiteID) bool { return !v.isUnreachable(site) }
	measured := func(d *policy.DatabaseStatus) bool {
		// Without quorum, the other sites may have replaced the primary that this node measures.
		return v.decides() && (len(d.Writes.Sites) == 0 || slices.ContainsFunc(d.Writes.Sites, reachable))
	}
	if !s.down() || len(s.Answered) == 0 || slices.ContainsFunc(s.Answered, reachable) || slices.ContainsFunc(s.unwritable, measured) {
		return nil
	}
	for _, c := range s.Cells {
		mayServe := c.Answered || v.site(c.Site).Metro == s.Metro // after a failover that this node has missed
		if mayServe && !reachable(c.Site) {
			sites = append(sites, c.Site)
		}
	}
	return words.Unique(sites)
}

// addUnchecked notes the override of a name if no health check covers its addresses.
func (v *view) addUnchecked(s *Service, n policy.NameStatus) {
	if n.Override == "" {
		return
	}
	needsDatabase := slices.ContainsFunc(v.databases, func(d policy.DatabaseStatus) bool { return slices.Contains(d.NeededBy, s.Service) })
	inMetro := func(site policy.SiteID) bool { return v.site(site).Metro == s.Metro }
	endpoints := s.status.Endpoints
	unchecked := false
	for _, address := range slices.Concat(n.A, n.AAAA) {
		switch i := endpointWith(s.status, address); {
		case i < 0:
			unchecked = true
			s.Unlisted = words.Unique(append(s.Unlisted, address))
		case s.follows != nil && !slices.ContainsFunc(endpoints[i].Sites, s.hasRole): // its check ignores the role of the member
			unchecked = true
		case needsDatabase && !slices.ContainsFunc(endpoints[i].Sites, inMetro): // it may not reach the primary from there
			unchecked = true
		}
	}
	if unchecked {
		s.Unchecked = n.Override
		s.uncheckedNames = append(s.uncheckedNames, strings.TrimSuffix(n.Name, "."))
	}
}

func (v *view) clock(t time.Time) string  { return words.Clock(t, v.Now) }
func (v *view) minute(t time.Time) string { return words.Minute(t, v.Now) }

// markAnswered marks the endpoints that a name is answered with, and reports whether all its
// addresses are known to be down.
func (v *view) markAnswered(out *Service, s *policy.ServiceStatus, n policy.NameStatus) bool {
	answered, bad, cell := 0, 0, 0
	for e := range s.Endpoints {
		ep := &s.Endpoints[e]
		is := hasAddressOf(n, ep)
		// The routers send the traffic of a shared address to the sites where it is up.
		// If the service follows a database, they prefer the sites with its role.
		anyUp := slices.ContainsFunc(out.Cells[cell:cell+len(ep.Sites)], func(c Cell) bool { return c.State == Up })
		byRole := slices.ContainsFunc(ep.Sites, out.hasRole)
		for _, site := range ep.Sites {
			c := &out.Cells[cell]
			cell++
			if !is || byRole && !out.hasRole(site) || !byRole && anyUp && c.State != Up && c.State != Unknown {
				continue
			}
			answered++
			c.Answered = true
			if c.failed {
				bad++
			}
			if !slices.Contains(out.Answered, site) {
				out.Answered = append(out.Answered, site)
			}
		}
	}
	unlisted := func(address string) bool { return n.Override != "" && endpointWith(s, address) < 0 }
	return answered > 0 && bad == answered && !slices.ContainsFunc(n.A, unlisted)
}

// endpointWith returns the index of the endpoint with an address, or -1.
func endpointWith(s *policy.ServiceStatus, address string) int {
	return slices.IndexFunc(s.Endpoints, func(ep policy.EndpointStatus) bool { return slices.Contains(ep.Addresses, address) })
}

// cell returns the state of an endpoint at one of its sites.
func (v *view) cell(s *policy.ServiceStatus, ep *policy.EndpointStatus, site policy.SiteID) Cell {
	at := ep.At(site)
	c := Cell{Site: site, Host: ep.Host.Name, Since: at.Since, eligible: ep.Eligible}
	if len(ep.Addresses) > 0 {
		c.Address = ep.Addresses[0]
	}
	health := at.Health
	for _, t := range at.Targets {
		if t.Health != policy.Up && t.Family.Includes(policy.IPv4) {
			c.Reason = t.Reason
		}
	}
	// Without quorum, the published state of a member is frozen, but its measurements continue.
	working := !v.decides() && v.writableAt(s.Follows, site)
	unchecked := len(at.Targets) == 0
	switch {
	case working && unchecked:
		health, c.Own = policy.Up, true
	case s.Follows != nil && health == policy.Down && !working: // the member can be down although the checks succeed
		c.Reason = cmp.Or(c.Reason, ep.Detail)
	case !v.decides():
		t := decisiveTarget(at)
		health, c.Own, c.Since, c.Reason = localHealth(t), true, cmp.Or(t.OwnSince, at.Since), cmp.Or(t.Reason, c.Reason)
	}
	if at.NoRoute != "" && localHealth(decisiveTarget(at)) != policy.Down { // a failed check says more
		health, c.Own, c.Since, c.Reason, c.noRoute = policy.Down, false, at.Since, at.NoRoute, true
	}
	// The failed checks of other endpoints say nothing about an unchecked endpoint at a reachable site.
	if health == policy.Unknown && v.allFail && !(unchecked && v.anyReachable(site)) {
		health = policy.Down
	}
	c.healthy, c.failed = health == policy.Up, health == policy.Down
	drain := v.drain(s.Service, ep, site)
	switch {
	case v.site(site).Lost:
		c.State, c.Since = Lost, v.site(site).LostBy.Given
		c.healthy = c.healthy && (v.anyReachable(site) || localHealth(decisiveTarget(at)) == policy.Up) // the last votes can be old
		if t := decisiveTarget(at); t.Own == policy.Down && !t.OwnSince.IsZero() && t.OwnSince.Before(c.Since) {
			c.Since = t.OwnSince // the outage began before the order
		}
	case drain != nil:
		c.State, c.Since, c.Reason, c.drain = Drained, drain.Given, "", drain
	case ep.Host.Missing && ep.Host.OnDemand && !ep.Eligible && !c.healthy && !answeredWith(s, ep):
		c.State, c.Reason = Absent, "a plan creates "+ep.Host.Name
	case c.healthy:
		c.State, c.Reason = Up, ""
	case c.failed:
		c.State = Down
	default:
		c.State = Unknown
	}
	v.addIPv6(&c, at)
	return c
}

// answeredWith reports whether an override answers a name with an endpoint, or fails for lack of its addresses.
func answeredWith(s *policy.ServiceStatus, ep *policy.EndpointStatus) bool {
	return slices.ContainsFunc(s.Names, func(n policy.NameStatus) bool { return n.Override != "" && (n.Fail || hasAddressOf(n, ep)) })
}

func hasAddressOf(n policy.NameStatus, ep *policy.EndpointStatus) bool {
	return slices.ContainsFunc(ep.Addresses, func(a string) bool { return slices.Contains(n.A, a) || slices.Contains(n.AAAA, a) })
}

// localHealth returns the health of a target as seen from this node, or else from its site.
func localHealth(t policy.TargetStatus) policy.HealthState { return cmp.Or(t.Own, t.Local) }

// decisiveTarget returns the target that determines the health of an endpoint without quorum: the
// worst target, or with AnyUp the best. It is the zero value if no target has a result.
// Of two families, it describes IPv4.
func decisiveTarget(at policy.EndpointSiteStatus) policy.TargetStatus {
	return decisiveTargetOver(policy.IPv4, at)
}

func decisiveTargetOver(f policy.Family, at policy.EndpointSiteStatus) (decisive policy.TargetStatus) {
	sufficient := policy.Down
	if at.AnyUp {
		sufficient = policy.Up
	}
	for _, t := range at.Targets {
		if !t.Family.Includes(f) {
			continue
		}
		switch localHealth(t) {
		case policy.Unknown:
		case sufficient:
			return t
		default:
			decisive = t
		}
	}
	return decisive
}

// drain returns the drain of an endpoint at a site, nil if there is none.
func (v *view) drain(service policy.ServiceID, ep *policy.EndpointStatus, site policy.SiteID) *policy.DrainStatus {
	for i, d := range v.Drains {
		scope := policy.ParseScope(d.Key)
		covers := scope.Covers(service, site, nil) || scope.VIP.IsValid() && slices.Contains(ep.Addresses, scope.VIP.String())
		covers = covers || len(d.Endpoints) > 0 && slices.Contains(d.Endpoints, policy.EndpointScope(service, site).String())
		if covers && !d.Suspended {
			return &v.Drains[i]
		}
	}
	return nil
}

// redundancy reports whether automation could fail a service over to another healthy endpoint, and whether the configuration
// has such an endpoint at all.
func (v *view) redundancy(s Service) (redundant, designed bool) {
	healthy, metros := 0, make([]policy.MetroID, 0, 8)
	for _, c := range s.Cells {
		if c.State == Absent {
			continue
		}
		site := v.site(c.Site)
		designed = designed || slices.Contains(metros, site.Metro)
		metros = append(metros, site.Metro)
		if site.Metro == s.Metro && c.State == Up {
			healthy++
		}
	}
	return healthy > 1, designed
}

func (v *view) overrideNote(key string) string {
	for _, o := range v.Overrides {
		if o.Key != key {
			continue
		}
		note := "override by " + o.Author
		if !o.Expires.IsZero() {
			note += " until " + v.minute(o.Expires)
		}
		return note
	}
	return "override"
}

// latest returns the later of two times.
func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
