package decide

import (
	"cmp"
	"encoding/json"
	"iter"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// orders has the operator orders in force at a moment. It is immutable and is replaced when an
// order arrives or expires.
type orders struct {
	overrides     []*override           // in force, suspended or without effect; by stamp
	overrideOn    map[nameRef]*override // the overrides in effect, by their scope
	drains        []*order              // in force or suspended; by stamp
	lost          map[policy.SiteID]*order
	drained       map[policy.Scope]*order           // the drains in force
	undrained     map[policy.Scope]time.Time        // end of the last drain
	drainStart    map[policy.Scope]time.Time        // start of the present or the last drain
	readmitted    map[policy.SiteID]time.Time       // end of the last loss
	pastLoss      map[policy.SiteID]*span           // the last loss, if it has ended and was not suspended
	losses        map[policy.SiteID]policy.SiteLost // the values of present and past losses
	endingDrains  map[drainedEndpoint]string        // key of the drain whose end makes the endpoint eligible soon
	freedByDrain  map[string][]string               // these endpoints, as text, by the key of the drain
	metros        map[policy.ServiceID]epoch
	returns       map[policy.ServiceID]returnOrder
	gates         map[string]bool             // true if open
	runs          map[policy.ServiceID]string // runs of plans that lower the TTL of a service
	roles         map[string]policy.Roles     // by database
	blocks        []policy.Entry              // by key
	suspended     []*order
	texts         []text                    // the newest first
	records       map[string]policy.Records // of plain names and of texts; nil if there are none
	recordsDigest []byte
	nextChange    time.Time // next expiry, or notice of an expiry; zero if there is none
}

// order is an operator order, with the reason if it is suspended.
type order struct {
	policy.Entry
	suspended string
}

type override struct {
	order
	policy.Override
	nameRef     // svc is -1 if it is for all services, and name is -1 if it is for all names
	site    int // -1 if it names addresses
	// plain is its name if that belongs to no service, otherwise "". nameRef has no meaning then.
	plain string
	// unmatched is the reason why an override matches no configured object, or "". It stays stored
	// and applies again when the object is back in the configuration.
	unmatched string
}

// inEffect reports whether an override can determine answers.
func (v *override) inEffect() bool { return v.suspended == "" && v.unmatched == "" }

type epoch struct {
	stamp policy.Stamp
	metro policy.MetroID
	site  policy.SiteID // see policy.ActiveMetro
}

type returnOrder struct {
	to    policy.SiteID
	stamp policy.Stamp
}

// expiryNotice is the time before an expiry at which an alarm announces it.
const expiryNotice = 15 * time.Minute

// expiryWarning returns when to warn of an order's expiry: 15 minutes before it, but not in the
// first half of the order's time, so that a short order does not start with a warning.
func expiryWarning(e policy.Entry) time.Time {
	half := e.Expires.Add(-e.Expires.Sub(e.Stamp.Time()) / 2)
	return later(half, e.Expires.Add(-expiryNotice))
}

// expiresSoon reports whether now is between the warning of an order's expiry and the expiry.
func expiresSoon(e policy.Entry, now time.Time) bool {
	return !e.Expires.IsZero() && !now.Before(expiryWarning(e)) && !e.Expired(now)
}

func (o *orders) wakeAt(now time.Time, times ...time.Time) {
	for _, at := range times {
		if at.After(now) {
			o.nextChange = sooner(o.nextChange, at)
		}
	}
}

// wakeAtExpiry adds the expiry of an order, if any, and the warning before it.
func (o *orders) wakeAtExpiry(now time.Time, e policy.Entry) {
	if !e.Expires.IsZero() {
		o.wakeAt(now, expiryWarning(e), e.Expires)
	}
}

// readOrders returns the orders in force at s.now.
func (s *State) readOrders() *orders {
	o := &orders{
		overrideOn: map[nameRef]*override{}, lost: map[policy.SiteID]*order{}, readmitted: map[policy.SiteID]time.Time{},
		drained: map[policy.Scope]*order{}, undrained: map[policy.Scope]time.Time{}, drainStart: map[policy.Scope]time.Time{},
		endingDrains: map[drainedEndpoint]string{}, freedByDrain: map[string][]string{},
		metros: map[policy.ServiceID]epoch{}, returns: map[policy.ServiceID]returnOrder{}, gates: map[string]bool{}, runs: map[policy.ServiceID]string{},
		roles: map[string]policy.Roles{}, pastLoss: map[policy.SiteID]*span{}, losses: map[policy.SiteID]policy.SiteLost{},
	}
	for _, r := range s.ix.gates {
		o.gates[r.Name] = r.GateOpen
	}
	for _, e := range s.entries {
		s.readOrder(o, e)
	}
	byStamp := func(a, b policy.Entry) int { return cmp.Or(a.Stamp.Compare(b.Stamp), cmp.Compare(a.Key, b.Key)) }
	slices.SortFunc(o.overrides, func(a, b *override) int { return byStamp(a.Entry, b.Entry) })
	slices.SortFunc(o.blocks, func(a, b policy.Entry) int { return cmp.Compare(a.Key, b.Key) })
	slices.SortFunc(o.drains, func(a, b *order) int { return byStamp(a.Entry, b.Entry) })
	s.suspendConflicting(o)
	for _, v := range o.overrides {
		if v.inEffect() && v.plain == "" {
			o.overrideOn[v.nameRef] = v
		}
	}
	for _, d := range o.drains {
		if d.suspended == "" {
			o.drained[policy.ParseScope(d.Key)] = d
		}
	}
	s.findEndingDrains(o)
	o.records = s.collectRecords(o)
	o.recordsDigest = digestRecords(o.records)
	return o
}

// readOrder adds an order, the effect of a run, the roles of a database or a TXT value to o. It ignores
// all other entries.
func (s *State) readOrder(o *orders, e policy.Entry) {
	switch kind, isOrder := orderKinds[e.Kind]; {
	case isOrder:
		kind.read(s, o, e)
	case e.Kind == policy.KindRoles:
		o.readRoles(e)
	case e.Kind == policy.KindText:
		s.readText(o, e)
	case e.Kind == policy.KindRun:
		for _, id := range loweredServices(e) {
			o.runs[id] = e.Key
		}
	}
}

// withOnlyItsEffect shortens the record of a run. All runs stay stored, and each change of an order decodes them again.
func withOnlyItsEffect(e policy.Entry) policy.Entry {
	if e.Kind != policy.KindRun {
		return e
	}
	services := loweredServices(e)
	e.Value = nil
	if len(services) > 0 {
		e.Value, _ = json.Marshal(policy.RunEffect{Services: services, LowTTL: true}) // plain fields
	}
	return e
}

// loweredServices returns the services that the record of a run answers with ttl_floor.
func loweredServices(run policy.Entry) []policy.ServiceID {
	if v, ok := decodeValue[policy.RunEffect](run); ok && v.LowTTL {
		return v.Services
	}
	return nil
}

// overrideFor returns the most specific override for a name, or nil. With below, it returns the
// next less specific override after that.
func (s *State) overrideFor(svc, name int, below *override) *override {
	on := s.orders.overrideOn
	list := []*override{on[nameRef{svc, name}], on[nameRef{svc, -1}], on[nameRef{-1, -1}]}
	if below != nil {
		list = list[slices.Index(list, below)+1:]
	}
	for _, v := range list {
		if v != nil && s.overrideApplies(v, svc) {
			return v
		}
	}
	return nil
}

// servicesInScope returns the services that the key of an override names, with their indexes.
func (s *State) servicesInScope(v *override) iter.Seq2[int, *serviceInfo] {
	first, end := 0, len(s.ix.services)
	switch {
	case v.plain != "":
		end = 0
	case v.svc >= 0:
		first, end = v.svc, min(v.svc+1, end)
	}
	return func(yield func(int, *serviceInfo) bool) {
		for svc := first; svc < end; svc++ {
			if !yield(svc, &s.ix.services[svc]) {
				return
			}
		}
	}
}

// overrideApplies reports whether an override has an answer for a service in its scope.
func (s *State) overrideApplies(v *override, svc int) bool {
	in := &s.ix.services[svc]
	if v.svc >= 0 && v.svc != svc {
		return false
	}
	anyAddress := v.site < 0 && (v.svc >= 0 || v.Unlisted)
	return anyAddress || slices.ContainsFunc(in.eps, func(ep endpointInfo) bool { return v.answersWith(&ep) })
}

// endpointAt returns the endpoint with an address, or -1.
func (in *serviceInfo) endpointAt(a netip.Addr) int {
	return slices.IndexFunc(in.eps, func(ep endpointInfo) bool { return slices.Contains(ep.Addresses, a) })
}

// inactiveAt returns the loss or the drain that makes an endpoint inactive at one of its sites, or
// nil if the endpoint is active there.
func (o *orders) inactiveAt(in *serviceInfo, ep *endpointInfo, site policy.SiteID) *order {
	if l := o.lost[site]; l != nil && l.suspended == "" {
		return l
	}
	if len(o.drained) == 0 {
		return nil
	}
	for scope := range drainScopes(in, ep, site) {
		if d := o.drained[scope]; d != nil {
			return d
		}
	}
	return o.allDrained(ep.announcersAt(site))
}

// inactiveReason returns why an endpoint is inactive at one of its sites, or "" if it is active there.
func (o *orders) inactiveReason(in *serviceInfo, ep *endpointInfo, site policy.SiteID) string {
	by := o.inactiveAt(in, ep, site)
	if by == nil {
		return ""
	}
	switch scope := policy.ParseScope(by.Key); {
	case by == o.lost[site]:
		return "site " + string(site) + " is declared lost"
	case scope.Type == policy.ScopeSite:
		return "site " + string(site) + " is drained"
	case scope.Type == policy.ScopeNode:
		return "all bgp nodes of " + string(site) + " are drained"
	case scope.Type == policy.ScopeVIP:
		return "VIP " + scope.VIP.String() + " is drained"
	}
	return "drained in " + string(site)
}

// inactiveBy returns the order that makes an endpoint inactive at its first site, or nil if the
// endpoint is active at any of its sites.
func (o *orders) inactiveBy(in *serviceInfo, ep *endpointInfo) *order {
	var first *order
	for _, at := range ep.At {
		by := o.inactiveAt(in, ep, at.Site)
		if by == nil {
			return nil
		}
		first = cmp.Or(first, by)
	}
	return first
}

// undrainedAt returns the end of the last drain of an endpoint, and the scope of that drain.
func (o *orders) undrainedAt(in *serviceInfo, ep *endpointInfo) (last time.Time, drain policy.Scope) {
	if len(o.undrained) == 0 {
		return last, drain
	}
	for _, at := range ep.At {
		for scope := range drainScopes(in, ep, at.Site) {
			if t := o.undrained[scope]; t.After(last) {
				last, drain = t, scope
			}
		}
		if t, scope := o.allDrainedUntil(ep.announcersAt(at.Site)); t.After(last) {
			last, drain = t, scope
		}
	}
	return last, drain
}

// readmittedAt returns when the last of an endpoint's lost sites was readmitted.
func (o *orders) readmittedAt(ep *endpointInfo) time.Time {
	var last time.Time
	for _, at := range ep.At {
		last = later(last, o.readmitted[at.Site])
	}
	return last
}
