package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (s *State) drainEntry(o policy.Order, e *policy.Entry) error {
	scope, rest, _ := strings.Cut(o.Key, "/")
	e.Key = o.Key
	switch scope {
	case "site":
		if o.Clear {
			break // also for sites that are no longer configured
		}
		site, err := s.site(policy.SiteID(rest))
		if err != nil {
			return err
		}
		if s.ix.sites[site].Role == policy.Witness {
			return fmt.Errorf("site %s is a witness and has no endpoints", rest)
		}
	case "endpoint":
		id, site, _ := strings.Cut(rest, "/")
		if o.Clear {
			break
		}
		svc, err := s.service(policy.ServiceID(id))
		if err != nil {
			return err
		}
		if err := s.checkSite(policy.SiteID(site), svc); err != nil {
			return err
		}
	case "vip":
		key, err := s.parseVIP(rest)
		if err != nil {
			return err
		}
		e.Key = "vip/" + key
	default:
		return fmt.Errorf("drain of %q: expected site/NAME, endpoint/SERVICE/SITE or vip/PREFIX", o.Key)
	}
	if o.Clear {
		return s.endOrder(e)
	}
	e.Value = encodeValue(policy.Drain{})
	return nil
}

// parseVIP returns the key of a VIP, given as an address or as a prefix with a single address.
func (s *State) parseVIP(text string) (string, error) {
	a, err := netip.ParseAddr(text)
	if err != nil {
		p, perr := netip.ParsePrefix(text)
		if perr != nil || !p.IsSingleIP() {
			return "", fmt.Errorf("vip %q: expected an address or a prefix with one address, such as 203.0.113.10/32", text)
		}
		a = p.Addr()
	}
	a = a.Unmap()
	if !s.isEndpointAddress(a, -1) {
		return "", fmt.Errorf("vip %v is not an endpoint of any service", a)
	}
	return vipKey(a), nil
}

func (o *orders) addDrain(key string) {
	scope, rest, _ := strings.Cut(key, "/")
	switch scope {
	case "site":
		o.drainedSites[policy.SiteID(rest)] = true
	case "endpoint":
		o.drainedEndpoints[rest] = true
	case "vip":
		if p, err := netip.ParsePrefix(rest); err == nil && p.IsSingleIP() {
			o.drainedVIPs[p.Addr()] = true
		}
	}
}

// drainsLast rejects a drain or loss that leaves a service without a healthy endpoint, or without any
// eligible endpoint. The second also applies while an override answers with another site, because the
// override will end.
func (s *State) drainsLast(after *State) []*policy.Refusal {
	for svc := range s.ix.services {
		had, has := s.healthyCount(svc), after.healthyCount(svc)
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

// drainWarnings is called on the state after the order.
func (s *State) drainWarnings(e policy.Entry) []string {
	var list []string
	off := span{kind: e.Kind, key: e.Key}
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		for i := range in.eps {
			ep := &in.eps[i]
			covered, free := 0, 0
			for _, at := range ep.At {
				if off.covers(in, ep, at.Site) {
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
		for n, name := range in.Names {
			if v := s.overrideFor(svc, n, nil); v != nil && v.site < 0 && s.pinsDrained(in, v, off) {
				list = append(list, fmt.Sprintf("does not apply to %s: override %s sets its address", name, v.Key))
			}
		}
	}
	return list
}

func (s *State) pinsDrained(in *serviceInfo, v *override, off span) bool {
	for _, a := range v.Addresses {
		if e := in.endpointAt(a); e >= 0 {
			for _, at := range in.eps[e].At {
				if off.covers(in, &in.eps[e], at.Site) {
					return true
				}
			}
		}
	}
	return false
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
	var vips map[string][]int
	for _, d := range o.drains {
		if d.suspended != "" || d.Expires.IsZero() || s.now.Before(expiryWarning(d.Entry)) {
			continue
		}
		a := span{kind: d.Kind, key: d.Key}
		if vips == nil && strings.HasPrefix(d.Key, "vip/") {
			vips = s.ix.byVIP()
		}
		for _, svc := range s.affectedServices(&a, vips) {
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
		if v.inEffect() && v.site >= 0 && (v.svc < 0 || v.svc == svc) {
			list = append(list, bound{override: v})
		}
	}
	return list
}

// freesEndpoint reports whether the end of drain d makes an endpoint eligible within a bound.
func (s *State) freesEndpoint(o *orders, in *serviceInfo, ep *endpointInfo, b bound, d *order) bool {
	inside, then, by := false, false, span{kind: d.Kind, key: d.Key}
	for _, at := range ep.at {
		takes, site := b.includes(s.ix, at.site), s.ix.sites[at.site].ID
		inside = inside || takes
		switch {
		case !takes && b.override == nil:
		case o.inactiveReason(in, ep, site) == "": // it is eligible already
			return false
		case by.covers(in, ep, site):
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
	keys := []string{"site/" + string(site), "endpoint/" + string(in.ID) + "/" + string(site)}
	for _, a := range ep.Addresses {
		keys = append(keys, "vip/"+vipKey(a))
	}
	return slices.ContainsFunc(keys, func(key string) bool {
		end, drained := o.drainEnds[key]
		return drained && (end.IsZero() || end.After(at))
	})
}

// logEndedDrains logs the drains that have expired since the previous orders were read.
func (st *step) logEndedDrains(before *orders) {
	for _, d := range before.drains {
		if e := st.entries[d.EntryKey()]; e.Stamp != d.Stamp || !e.Expired(st.now) {
			continue
		}
		was := "in force"
		if d.suspended != "" {
			was = "suspended"
		}
		st.logChange("drain", d.Key, was, "ended", fmt.Sprintf("expired; given by %s for %s", d.Author, words.Exact(d.Expires.Sub(d.Stamp.Time()).Round(time.Second))))
	}
}
