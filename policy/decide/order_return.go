package decide

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

func (s *State) returnEntry(o policy.Order, e *policy.Entry) error {
	if o.Clear {
		return errors.New("a return can't be cleared; drain the endpoint instead")
	}
	svc, err := s.service(policy.ServiceID(o.Key))
	if err != nil {
		return err
	}
	e.Key = o.Key
	in := &s.ix.services[svc]
	c := s.svcs[svc].main
	views := s.viewEndpoints(svc, s.mainBound(s.orders, svc), c)
	to := o.ReturnTo
	if to == "" {
		for _, n := range in.preference {
			if v := &views[n]; v.eligible && !v.inSet && v.health == policy.Up && v.preferred {
				to = in.eps[n].At[0].Site
				break
			}
		}
		if to == "" {
			return fmt.Errorf("service %s has no endpoint that waits for its return%s", in.ID, s.otherEndpoints(svc))
		}
	}
	if err := s.checkSite(to, svc); err != nil {
		return err
	}
	e.Value = encodeValue(policy.ReturnOrder{To: to})
	return s.checkReturn(in, s.ix.siteOf[to], views)
}

// lastExit returns when the endpoints of a return order last left the answer or their site was
// readmitted.
func (s *State) lastExit(e policy.Entry) time.Time {
	var last time.Time
	v, _ := decodeValue[policy.ReturnOrder](e)
	svc, site := s.ix.svcOf[policy.ServiceID(e.Key)], s.ix.siteOf[v.To]
	in := &s.ix.services[svc]
	for i := range in.eps {
		ep := &in.eps[i]
		if !ep.inSite(site) {
			continue
		}
		for _, at := range []time.Time{s.svcs[svc].main.history(ep.ID).Left, s.orders.readmittedAt(ep)} {
			if at.After(last) {
				last = at
			}
		}
	}
	return last
}

// checkReturn returns an error if no endpoint at the site can return to service.
func (s *State) checkReturn(in *serviceInfo, site int, views []endpointView) error {
	var why error
	for e := range in.eps {
		v := &views[e]
		if !in.eps[e].inSite(site) {
			continue
		}
		name := in.endpointName(e)
		switch {
		case v.inSet && v.eligible:
			why = fmt.Errorf("%s is already in service", name)
		case v.inactiveReason != "":
			why = fmt.Errorf("%s can't return: %s", name, v.inactiveReason)
		case !v.eligible:
			why = fmt.Errorf("%s can't return: it is outside the active metro", name)
		case v.health != policy.Up:
			why = fmt.Errorf("%s can't return: it is %s", name, v.health)
		case !v.preferred:
			why = fmt.Errorf("%s does not wait for its return: a preferred endpoint is in service", name)
		default:
			return nil
		}
	}
	return why
}

// suggestFailback adds to the error of a return the failover to the metro that the services came from. A return never leaves
// the active metro. It returns err alone if no service is away, or one would have no healthy endpoint after the failover.
func (s *State) suggestFailback(o policy.Order, err error) error {
	failback := policy.Order{Kind: policy.KindActiveMetro, Key: "all"}
	if o.Key != "all" {
		failback.Key = "service/" + o.Key
	}
	away := false
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		if o.Key != "all" && o.Key != string(in.ID) {
			continue
		}
		if failback.Metro != "" && failback.Metro != in.metro {
			return err // one order for all would move services that never left
		}
		failback.Metro = in.metro
		if s.mainBound(s.orders, svc).metro != in.metro {
			away = true
			if !s.worksAtHome(svc) {
				return err
			}
		}
	}
	if !away || o.ReturnTo != "" && s.ix.sites[s.ix.siteOf[o.ReturnTo]].Metro != failback.Metro {
		return err
	}
	return &policy.InvalidOrder{Text: fmt.Sprintf("%s; to go back to metro %s, use a failover", err, failback.Metro), Meant: failback}
}

// worksAtHome reports whether a service has a healthy endpoint at a reachable site of the metro that it was in before the
// first failover.
func (s *State) worksAtHome(svc int) bool {
	in := &s.ix.services[svc]
	for e, v := range s.viewEndpoints(svc, bound{epoch: epoch{metro: in.metro}}, chain{}) {
		if v.eligible && v.health == policy.Up && slices.ContainsFunc(in.eps[e].at, func(at endpointAtSite) bool {
			return s.ix.sites[at.site].Metro == in.metro && (!s.votingSites[at.site] || s.siteReachable(at.site))
		}) {
			return true
		}
	}
	return false
}

func (s *State) returnWarnings(e policy.Entry) []string {
	svc, ok := s.ix.svcOf[policy.ServiceID(e.Key)]
	if !ok {
		return nil
	}
	var list []string
	for n, name := range s.ix.services[svc].Names {
		if v := s.overrideFor(svc, n, nil); v != nil {
			list = append(list, fmt.Sprintf("does not apply to %s: override %s determines its answer", name, v.Key))
		}
	}
	return list
}
