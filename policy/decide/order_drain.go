package decide

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// drainKind takes a site, a node, the endpoints of a service at a site, or a VIP out of service.
type drainKind struct{ plainKind }

func (drainKind) entry(s *State, o policy.Order, e *policy.Entry) error {
	scope := policy.ParseScope(o.Key)
	e.Key = scope.String()
	if o.Clear { // also for objects that are no longer configured
		return s.endOrder(e, e.Key+" is not drained", "no drains are active", "active drains")
	}
	e.Value = encodeValue(policy.Drain{})
	switch scope.Type {
	case policy.ScopeSite:
		_, err := s.servingSite(scope.Site)
		return err
	case policy.ScopeNode:
		return s.checkAnnouncer(scope.Node)
	case policy.ScopeEndpoint:
		svc, err := s.service(scope.Service)
		if err != nil {
			return err
		}
		return s.checkSite(scope.Site, svc)
	case policy.ScopeVIP:
		if !scope.VIP.IsValid() {
			return fmt.Errorf("vip %q: expected an address or a prefix with one address, such as 203.0.113.10/32", scope.Name)
		}
		if !s.isEndpointAddress(scope.VIP, -1) {
			return fmt.Errorf("vip %v is not an endpoint of any service", scope.VIP)
		}
		return nil
	}
	return fmt.Errorf("drain of %q: expected site/NAME, node/NAME, endpoint/SERVICE/SITE or vip/PREFIX", o.Key)
}

func (drainKind) read(s *State, o *orders, e policy.Entry) {
	scope := policy.ParseScope(e.Key)
	o.drainStart[scope] = cmp.Or(e.Ends, e.Stamp).Time()
	switch {
	case e.Deleted:
		o.undrained[scope] = later(o.undrained[scope], e.Stamp.Time())
	case s.expired(e, s.now):
		o.undrained[scope] = later(o.undrained[scope], e.Expires)
	default:
		o.drains = append(o.drains, &order{Entry: e})
		o.wakeAtExpiry(s.now, e)
	}
}

func (drainKind) scope(e policy.Entry) policy.Scope { return policy.ParseScope(e.Key) }

// rules rejects a drain of a site that an override uses, and of the last endpoint of a service.
func (drainKind) rules(before, after *State, e policy.Entry) []*policy.Refusal {
	if e.Deleted {
		return nil
	}
	var list []*policy.Refusal
	for _, v := range before.orders.overrides {
		if v.inEffect() && offScope(e) == policy.SiteScope(v.Override.Site) {
			list = append(list, &policy.Refusal{
				Rule: policy.RuleDrainedSite, Bypassable: true,
				Text: fmt.Sprintf("override %s by %s uses site %s", v.Key, v.Author, v.Override.Site), Remedy: before.endOf(&v.order),
			})
		}
	}
	return slices.Concat(list, before.drainsLast(after))
}

func (drainKind) describe(before, after *State, e policy.Entry, p *policy.Preview) {
	if old, ok := before.standing(e.EntryKey()); ok {
		p.Replaced = append(p.Replaced, old)
	}
	if off := offScope(e); !e.Deleted && (off.Type != policy.ScopeNode || len(after.endpointsDrainedBy(off)) > 0) {
		p.Warnings = append(p.Warnings, after.drainWarnings(off)...)
	}
}

func (drainKind) text(e policy.Entry, keys string) string {
	return verb(e, "drain ", "undrain ") + keys
}

// previewSwitches adds the possible switchovers before a drain to p. It returns the entries that they
// would write, and a refusal for each other switchover.
func (s *State) previewSwitches(list []policy.Switch, p *policy.Preview) (entries []policy.Entry, refusals []*policy.Refusal) {
	for _, v := range list {
		if v.Obstacle != "" {
			text := fmt.Sprintf("database %s can't be switched away from %s: %s", v.Database, v.From, v.Obstacle)
			refusals = append(refusals, &policy.Refusal{Rule: policy.RulePrimary, Bypassable: true, Text: text})
			p.Warnings = append(p.Warnings, text)
			continue
		}
		e := s.entries[policy.EntryKey{Kind: policy.KindRoles, Key: v.Database}]
		e.Rank, e.Value = e.Rank+1, encodeValue(policy.Roles{Primary: v.To, Down: s.orders.roles[v.Database].Down})
		entries, p.Switches, p.Role = append(entries, e), append(p.Switches, v), policy.Approve // like any run
	}
	return entries, refusals
}

// drainScopes returns the scopes of all drains that would apply to an endpoint at a site.
func drainScopes(in *serviceInfo, ep *endpointInfo, site policy.SiteID) iter.Seq[policy.Scope] {
	return func(yield func(policy.Scope) bool) {
		more := yield(policy.SiteScope(site)) && yield(policy.EndpointScope(in.ID, site))
		for _, a := range ep.Addresses {
			more = more && yield(policy.VIPScope(a))
		}
	}
}

// endpointIn reports whether the scope of a drain or a loss covers an endpoint at one of its sites.
func (in *serviceInfo) endpointIn(ep *endpointInfo, off policy.Scope) bool {
	return slices.ContainsFunc(ep.sites, func(site policy.SiteID) bool { return ep.coveredBy(off, in.ID, site) })
}

// drainsLast rejects a drain or loss that leaves a service without a healthy endpoint, or without any
// eligible endpoint. The second also applies while an override answers with another site, because the
// override will end.
func (s *State) drainsLast(after *State) []*policy.Refusal {
	for svc := range s.ix.services {
		if r := after.mainBound(after.orders, svc).role; r != nil && len(r.Sites) > 0 && after.orders.drained[policy.SiteScope(r.Sites[0])] != nil {
			continue // the rule primary applies to the drain of its site
		}
		had, has := s.healthyCounts(after, svc)
		removesAll := after.eligibleCount(svc) == 0 && s.eligibleCount(svc) > 0
		text := "the order would remove the last healthy endpoint of service %s%s"
		switch {
		case has > 0 && removesAll:
			text = "the order would leave service %s without an endpoint when its override ends%s"
		case has > 0 || had == 0 && !removesAll:
			continue
		}
		return []*policy.Refusal{{
			Rule: policy.RuleLastEndpoint, Bypassable: true,
			Text: fmt.Sprintf(text, s.ix.services[svc].ID, after.otherEndpoints(svc)),
		}}
	}
	return nil
}

// drainWarnings lists the endpoints and names that keep their answers in spite of a drain. It is
// called on the state after the order.
func (s *State) drainWarnings(off policy.Scope) []string {
	var list []string
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		for i := range in.eps {
			ep := &in.eps[i]
			covered, free := 0, 0
			for _, at := range ep.At {
				if ep.coveredBy(off, in.ID, at.Site) {
					covered++
				} else if s.orders.inactiveReason(in, ep, at.Site) == "" {
					free++
				}
			}
			if covered > 0 && free > 0 {
				list = append(list, fmt.Sprintf("%s of service %s is shared by several sites: its DNS answer stays, and routing selects the site",
					in.endpointName(i), in.ID))
			}
		}
		drained := func(a netip.Addr) bool {
			e := in.endpointAt(a)
			return e >= 0 && in.endpointIn(&in.eps[e], off)
		}
		for n, name := range in.Names {
			if v := s.overrideFor(svc, n, nil); v != nil && slices.ContainsFunc(v.Addresses, drained) {
				list = append(list, fmt.Sprintf("does not apply to %s: override %s sets its address", name, v.Key))
			}
		}
	}
	return list
}

// drainedEndpoint is an endpoint that becomes eligible within a bound when a drain ends.
type drainedEndpoint struct {
	service  policy.ServiceID
	endpoint int
	override *override // nil for the active metro
}

// findEndingDrains finds the drains that end soon and make endpoints eligible. It ignores drains
// that end earlier or at the same time, because they do not prevent this.
func (s *State) findEndingDrains(o *orders) {
	vips := sync.OnceValue(s.ix.byVIP)
	for _, d := range o.drains {
		if d.suspended != "" || !expiresSoon(d.Entry, s.now) {
			continue
		}
		for _, svc := range s.affectedServices(offScope(d.Entry), vips) {
			in := &s.ix.services[svc]
			for e := range in.eps {
				free := false
				for _, b := range s.boundsOf(o, svc) {
					if s.freesEndpoint(o, in, &in.eps[e], b, d) {
						o.endingDrains[drainedEndpoint{in.ID, e, b.override}] = d.Key
						free = true
					}
				}
				if free {
					o.freedByDrain[d.Key] = append(o.freedByDrain[d.Key], fmt.Sprintf("%s of service %s", in.endpointName(e), in.ID))
				}
			}
		}
	}
}

// boundsOf returns the bounds of all choices for a service: the active metro, and the site of each
// override.
func (s *State) boundsOf(o *orders, svc int) []bound {
	list := []bound{s.mainBound(o, svc)}
	for _, v := range o.overrides {
		coversService := v.svc < 0 || v.svc == svc
		if v.inEffect() && v.site >= 0 && coversService {
			list = append(list, bound{override: v})
		}
	}
	return list
}

// freesEndpoint reports whether the end of drain d makes an endpoint eligible within a bound.
func (s *State) freesEndpoint(o *orders, in *serviceInfo, ep *endpointInfo, b bound, d *order) bool {
	inside, then, by := false, false, offScope(d.Entry)
	for _, at := range ep.at {
		takes, site := b.includes(s.ix, at.site), s.ix.sites[at.site].ID
		inside = inside || takes
		switch {
		case !takes && b.override == nil:
		case o.inactiveReason(in, ep, site) == "": // it is eligible already
			return false
		case ep.coveredBy(by, in.ID, site):
			then = then || !o.staysInactive(in, ep, site, d.Expires)
		}
	}
	return inside && then
}

// staysInactive reports whether an endpoint is still inactive at a site at a future time, by the
// current orders.
func (o *orders) staysInactive(in *serviceInfo, ep *endpointInfo, site policy.SiteID, at time.Time) bool {
	if l := o.lost[site]; l != nil && l.suspended == "" {
		return true
	}
	for scope := range drainScopes(in, ep, site) {
		if d := o.drained[scope]; d != nil && !d.Expired(at) {
			return true
		}
	}
	d := o.allDrained(ep.announcersAt(site))
	return d != nil && !d.Expired(at)
}

// logEndedDrains logs the drains that have expired since the previous orders were read.
func (st *step) logEndedDrains(before *orders) {
	for _, d := range before.drains {
		if e := st.entries[d.EntryKey()]; e.Stamp != d.Stamp || !st.expired(e, st.now) {
			continue
		}
		was := "in force"
		if d.suspended != "" {
			was = "suspended"
		}
		st.logChange("drain", d.Key, was, "ended", fmt.Sprintf("expired; given by %s for %s", d.Author, words.Exact(d.Expires.Sub(d.Stamp.Time()).Round(time.Second))))
	}
}
