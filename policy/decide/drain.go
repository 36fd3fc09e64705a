package decide

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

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
