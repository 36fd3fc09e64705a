package decide

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// overrideKind answers a name, a service or all services with a site or with given addresses.
type overrideKind struct{ plainKind }

func (overrideKind) entry(s *State, o policy.Order, e *policy.Entry) error {
	scope := policy.ParseScope(o.Key)
	if _, exact := s.standing(e.EntryKey()); !exact && scope.Type == policy.ScopeName {
		scope.Name = canonical(scope.Name)
	}
	e.Key = scope.String()
	svc, err := s.overriddenService(scope)
	if _, stands := s.standing(e.EntryKey()); o.Clear && (err == nil || stands) { // also for objects that are no longer configured
		return s.endOrder(e, "no override is set for "+e.Key, "no overrides are active", "active overrides")
	}
	if i, ok := s.ix.svcOf[policy.ServiceID(scope.Object())]; ok && err != nil {
		o.Key = policy.ServiceScope(s.ix.services[i].ID).String()
		return &policy.InvalidOrder{Text: err.Error(), Meant: o}
	}
	v := *cmp.Or(o.Override, &policy.Override{})
	v.Addresses = slices.Clone(v.Addresses)
	v.Plain = false
	switch {
	case err != nil:
		return err
	case v.Site != "" && len(v.Addresses) > 0:
		return errors.New("an override takes either addresses or a site, not both")
	case v.Site == "" && len(v.Addresses) == 0:
		return errors.New("an override needs addresses or a site")
	case v.TTL < 0 || v.TTL > 0 && v.TTL < time.Second || v.TTL > maxTTL:
		return fmt.Errorf("found a TTL of %v, expected 1s to %s", v.TTL, words.Exact(maxTTL))
	case v.TTL%time.Second != 0:
		return fmt.Errorf("found a TTL of %v, expected whole seconds", v.TTL)
	case s.isPlain(scope):
		err = s.checkPlain(scope.Name, &v)
	case v.Site != "" && (v.KeepOther || v.Unlisted):
		return errors.New("the options keep-other and unlisted apply only to addresses, not to a site")
	case v.Site != "":
		err = s.checkSite(v.Site, svc)
	default:
		err = s.checkAddresses(&v, svc)
	}
	e.Value = encodeValue(v)
	return err
}

const maxTTL = 24 * time.Hour

// read adds an override even after its expiry, until an entry records its end.
func (overrideKind) read(s *State, o *orders, e policy.Entry) {
	v, ok := decodeValue[policy.Override](e)
	if _, stands := s.standing(e.EntryKey()); !stands || !ok || !v.Valid() {
		return
	}
	ov := &override{Entry: e, Override: v, site: -1}
	scope := policy.ParseScope(e.Key)
	ref, configured := s.ix.resolve(scope)
	site, hasSite := s.ix.siteOf[v.Site]
	ov.nameRef = ref
	switch {
	case !configured && v.Plain && v.Site == "" && scope.Type == policy.ScopeName:
		ov.nameRef, ov.plain = nameRef{-1, -1}, scope.Name
	case !configured:
		ov.unmatched = scope.Join(" ") + " is not configured"
	case v.Site == "":
	case hasSite:
		ov.site = site
	default:
		ov.unmatched = "site " + string(v.Site) + " is not configured"
	}
	o.overrides = append(o.overrides, ov)
	o.wakeAtExpiry(s.now, e)
}

// resolve returns the service and the name in the scope of an override, with -1 for all of them. It
// reports false if they are not configured.
func (x *index) resolve(scope policy.Scope) (nameRef, bool) {
	switch scope.Type {
	case policy.ScopeService:
		svc, ok := x.svcOf[scope.Service]
		return nameRef{svc, -1}, ok
	case policy.ScopeName:
		ref, ok := x.nameOf[scope.Name]
		return ref, ok
	}
	return nameRef{-1, -1}, scope.Type == policy.ScopeAll
}

func (overrideKind) scope(e policy.Entry) policy.Scope { return policy.ParseScope(e.Key) }

func (overrideKind) rules(before, after *State, e policy.Entry) []*policy.Refusal {
	return slices.Concat(before.overrideToInactiveSite(e), after.overrideToInactive(e))
}

func (overrideKind) describe(before, after *State, e policy.Entry, p *policy.Preview) {
	if old, ok := before.standing(e.EntryKey()); ok {
		p.Replaced = append(p.Replaced, old)
	}
	if scope := policy.ParseScope(e.Key); before.isPlain(scope) {
		before.describePlain(after, scope.Name, p)
		return
	}
	p.Warnings = append(p.Warnings, before.datasetWarnings(after)...)
	v := after.overrideOf(e)
	if v == nil {
		return
	}
	p.Warnings = append(p.Warnings, after.overrideExceptions(v)...)
	for svc, in := range after.servicesInScope(v) {
		if after.overrideApplies(v, svc) {
			p.Warnings = append(p.Warnings, slices.Concat(after.answerWarnings(in, v), after.roleWarnings(svc, v), after.familyWarnings(svc, v))...)
		}
	}
}

func (overrideKind) text(e policy.Entry, keys string) string {
	scope := policy.ParseScope(keys)
	object := cmp.Or(scope.Name, scope.Join(" "))
	if e.Deleted {
		return "override clear " + object
	}
	v, _ := decodeValue[policy.Override](e)
	return "override set " + object + words.Prefix(" ", v.Text())
}

func (overrideKind) choice(e policy.Entry) string {
	v, _ := decodeValue[policy.Override](e)
	return cmp.Or(words.Prefix("site ", string(v.Site)), fmt.Sprintf("addresses %v", v.Addresses))
}

// overriddenService returns the service in the scope of an override, or -1 for all services and
// for a plain name.
func (s *State) overriddenService(scope policy.Scope) (int, error) {
	switch scope.Type {
	case policy.ScopeAll:
		return -1, nil
	case policy.ScopeService:
		return s.service(scope.Service)
	case policy.ScopeName:
		if ref, ok := s.ix.nameOf[scope.Name]; ok {
			return ref.svc, nil
		}
		if s.isPlain(scope) {
			return -1, nil
		}
		return 0, s.withoutAddresses(scope.Name)
	}
	return 0, fmt.Errorf("override of %q: expected name/NAME, service/SERVICE or all", scope)
}

// checkAddresses returns an error if there are too many addresses for an answer or, to detect
// typing errors, if an address belongs to no endpoint.
func (s *State) checkAddresses(v *policy.Override, svc int) error {
	if v4, v6 := splitFamilies(v.Addresses); max(len(v4), len(v6)) > policy.MaxAddresses {
		return fmt.Errorf("found %d IPv4 and %d IPv6 addresses, expected at most %d per family, so that they fit into an answer",
			len(v4), len(v6), policy.MaxAddresses)
	}
	for i, a := range v.Addresses {
		if !a.IsValid() || a.Zone() != "" || a.IsUnspecified() || a.IsMulticast() {
			return fmt.Errorf("address %v can't be used in an answer", a)
		}
		a = a.Unmap()
		if slices.Contains(v.Addresses[:i], a) {
			return fmt.Errorf("address %v is given twice", a)
		}
		v.Addresses[i] = a
		if !v.Unlisted && !s.isEndpointAddress(a, svc) {
			return s.notEndpointError(a, svc)
		}
	}
	if v4, v6 := splitFamilies(v.Addresses); v.KeepOther && len(v4) > 0 && len(v6) > 0 {
		return errors.New("keep-other needs addresses of one family, found IPv4 and IPv6")
	}
	return nil
}

func (s *State) notEndpointError(a netip.Addr, svc int) error {
	for i := range s.ix.services {
		if in := &s.ix.services[i]; (svc < 0 || svc == i) && in.endpointAt(a) >= 0 {
			ep := in.eps[in.endpointAt(a)]
			return fmt.Errorf("address %v belongs to %s only for now; override to site %s to follow its addresses, or use the option unlisted", a, ep.Host, ep.where())
		}
	}
	if svc < 0 {
		return fmt.Errorf("address %v is not an endpoint of any service; use the option unlisted to answer with it anyway", a)
	}
	var have []string
	for _, ep := range s.ix.services[svc].eps {
		if ep.Host != "" {
			have = append(have, ep.Host)
		} else {
			have = append(have, ep.addressTexts...)
		}
	}
	return fmt.Errorf("address %v is not an endpoint of service %s, which has %s; use the option unlisted to answer with it anyway",
		a, s.ix.services[svc].ID, strings.Join(have, ", "))
}

// overrideToInactiveSite rejects an override to a drained or lost site. A drain or loss counts even
// if it is suspended: if it is given again, it would suspend the override.
func (s *State) overrideToInactiveSite(e policy.Entry) []*policy.Refusal {
	v, _ := decodeValue[policy.Override](e)
	if e.Deleted || v.Site == "" {
		return nil
	}
	if l := s.orders.lost[v.Site]; l != nil {
		text := fmt.Sprintf("site %s was declared lost by %s (%s)", v.Site, l.Author, l.Reason)
		return []*policy.Refusal{{Rule: policy.RuleLostSite, Text: text, Remedy: s.endOf(l)}}
	}
	for _, d := range s.orders.drains {
		if offScope(d.Entry) == policy.SiteScope(v.Site) {
			return []*policy.Refusal{{Rule: policy.RuleDrainedSite, Bypassable: true, Text: fmt.Sprintf("site %s is drained", v.Site), Remedy: s.endOf(d)}}
		}
	}
	return nil
}

// overrideToInactive rejects an override if its endpoints are drained or lost for all of its
// services. If this applies only to some services, there is a warning instead. It is called on the
// state after the order.
func (s *State) overrideToInactive(e policy.Entry) []*policy.Refusal {
	v := s.overrideOf(e)
	if v == nil || s.IsLost(v.Override.Site) || s.orders.drained[policy.SiteScope(v.Override.Site)] != nil {
		return nil // overrideToInactiveSite has the rules for whole sites
	}
	var list []*policy.Refusal
	for svc, in := range s.servicesInScope(v) {
		if !s.overrideApplies(v, svc) {
			continue
		}
		ep, by := s.inactiveEndpoint(in, v)
		if by == nil {
			return nil
		}
		text := fmt.Sprintf("%s of service %s receives no traffic: %s, by %s (%s)", in.endpointName(ep), in.ID, s.inactiveReason(in, ep), by.Author, by.Reason)
		list = append(list, &policy.Refusal{Rule: siteRule(by.Kind), Bypassable: true, Text: text, Remedy: s.endOf(by)})
	}
	return list[:min(1, len(list))]
}

// answersWith reports whether an endpoint is at the site of an override, or has any of its addresses.
func (v *override) answersWith(ep *endpointInfo) bool {
	return v.site >= 0 && ep.inSite(v.site) || slices.ContainsFunc(ep.Addresses, func(a netip.Addr) bool { return slices.Contains(v.Addresses, a) })
}

// overrideOf returns the override that an entry sets, or nil if it is not in effect.
func (s *State) overrideOf(e policy.Entry) *override {
	for _, v := range s.orders.overrides {
		if v.Stamp == e.Stamp && v.Key == e.Key && v.inEffect() {
			return v
		}
	}
	return nil
}

// inactiveEndpoint returns an endpoint in the answer of an override that is drained or lost, and
// the order responsible for it. For an override to a site, all endpoints there must be inactive.
// The order is nil if there is no such endpoint.
func (s *State) inactiveEndpoint(in *serviceInfo, v *override) (int, *order) {
	first, why := 0, (*order)(nil)
	for e := range in.eps {
		if !v.answersWith(&in.eps[e]) {
			continue
		}
		by := s.orders.inactiveBy(in, &in.eps[e])
		if by == nil && v.site >= 0 {
			return 0, nil
		}
		if why == nil {
			first, why = e, by
		}
	}
	return first, why
}

// overrideExceptions lists the services and names in the scope of an override that it does not
// determine, with the reason.
func (s *State) overrideExceptions(v *override) []string {
	var list []string
	for svc, in := range s.servicesInScope(v) {
		if !s.overrideApplies(v, svc) {
			lack := "has none of its addresses"
			if v.site >= 0 {
				lack = "has no endpoint at site " + string(v.Override.Site)
			}
			list = append(list, fmt.Sprintf("does not apply to service %s: it %s", in.ID, lack))
			continue
		}
		for n, name := range in.Names {
			if v.name >= 0 && v.name != n {
				continue
			}
			switch w := s.overrideFor(svc, n, nil); {
			case w == nil || w == v:
			case s.overrideDecides(svc, n, v):
				list = append(list, fmt.Sprintf("applies only to one address family of %s: override %s determines the other", name, w.Key))
			default:
				list = append(list, fmt.Sprintf("does not apply to %s: override %s is more specific", name, w.Key))
			}
		}
	}
	return list
}

// answerWarnings lists endpoints in the answer that are not healthy, or for which routing selects
// the site.
func (s *State) answerWarnings(in *serviceInfo, v *override) []string {
	var list []string
	for e := range in.eps {
		ep := &in.eps[e]
		if !v.answersWith(ep) {
			continue
		}
		if health, _ := s.bestHealth(ep); health != policy.Up {
			list = append(list, fmt.Sprintf("%s of service %s is %s", in.endpointName(e), in.ID, s.bestHealthText(ep)))
		}
		if s.orders.inactiveBy(in, ep) != nil {
			list = append(list, fmt.Sprintf("%s of service %s receives no traffic: %s", in.endpointName(e), in.ID, s.inactiveReason(in, e)))
		}
		if v.site >= 0 && len(ep.at) > 1 {
			list = append(list, fmt.Sprintf("%s of service %s is shared by several sites: its DNS answer stays, and routing selects the site",
				in.endpointName(e), in.ID))
		}
	}
	return list
}

// familyWarnings lists names that lose all addresses of a family.
func (s *State) familyWarnings(svc int, v *override) []string {
	var list []string
	in := &s.ix.services[svc]
	have4, have6 := false, false
	for _, ep := range in.eps {
		v4, v6 := splitFamilies(ep.Addresses)
		have4, have6 = have4 || len(v4) > 0, have6 || len(v6) > 0
	}
	for n, name := range in.Names {
		if s.overrideFor(svc, n, nil) != v || s.svcs[svc].answers[n].Fail {
			continue
		}
		a4, a6 := addresses(s.svcs[svc].answers[n].Choices[0])
		if have4 && len(a4) == 0 {
			list = append(list, name+" will have no A records (NODATA)")
		}
		if have6 && len(a6) == 0 {
			list = append(list, name+" will have no AAAA records (NODATA)")
		}
	}
	return list
}
