package decide

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// returnKind returns the endpoints of a service at a site to service.
type returnKind struct{ plainKind }

func (returnKind) split(s *State, o policy.Order) (keys, notes []string, err error) {
	if o.Key != policy.AllServices || o.Clear {
		return []string{o.Key}, nil, nil
	}
	if _, err := s.site(o.ReturnTo); err != nil && o.ReturnTo != "" {
		return nil, nil, err
	}
	for svc, in := range s.ix.services {
		if _, err := s.returnSite(svc, o); err == nil {
			keys = append(keys, string(in.ID))
		}
	}
	if len(keys) == 0 {
		return nil, nil, s.suggestFailback(o, errors.New("no service has an endpoint that waits for its return"))
	}
	return keys, nil, nil
}

func (returnKind) entry(s *State, o policy.Order, e *policy.Entry) error {
	if o.Clear {
		return errors.New("a return can't be cleared; drain the endpoint instead")
	}
	svc, err := s.service(policy.ServiceID(o.Key))
	if err != nil {
		return err
	}
	to, err := s.returnSite(svc, o)
	if err != nil {
		return s.suggestFailback(o, err)
	}
	e.Value = encodeValue(policy.ReturnOrder{To: to})
	e.Stamp.Wall = s.lastExit(svc, s.ix.siteOf[to]).UnixMilli() + 1 // later than the exit, even if the clock was ahead then
	return nil
}

func (returnKind) read(_ *State, o *orders, e policy.Entry) {
	if v, ok := decodeValue[policy.ReturnOrder](e); ok && !e.Deleted {
		o.returns[policy.ServiceID(e.Key)] = returnOrder{v.To, e.Stamp}
	}
}

func (returnKind) scope(e policy.Entry) policy.Scope {
	return policy.ServiceScope(policy.ServiceID(e.Key))
}

func (returnKind) describe(_, after *State, e policy.Entry, p *policy.Preview) {
	p.Warnings = append(p.Warnings, after.returnWarnings(e)...)
}

func (returnKind) text(e policy.Entry, keys string) string {
	v, _ := decodeValue[policy.ReturnOrder](e)
	return "return " + keys + words.Prefix(" to ", string(v.To))
}

func (returnKind) choice(e policy.Entry) string {
	v, _ := decodeValue[policy.ReturnOrder](e)
	return "return to " + string(v.To)
}

// returnSite returns the site to which a service can return: that of the order, or else the first site that waits.
func (s *State) returnSite(svc int, o policy.Order) (policy.SiteID, error) {
	in, to := &s.ix.services[svc], o.ReturnTo
	for _, c := range o.Copied {
		if slices.Contains(in.Needs.Datasets, c.Dataset) {
			if to = c.To; s.servingSiteOf(svc) == to {
				return to, nil // it has returned by itself, because of that copy
			}
		}
	}
	views := s.viewEndpoints(svc, s.mainBound(s.orders, svc), s.svcs[svc].main)
	if to == "" {
		first := slices.IndexFunc(in.preference, func(e int) bool { return returnObstacle(views[e]) == "" })
		if first < 0 {
			return "", fmt.Errorf("service %s has no endpoint that waits for its return%s", in.ID, s.otherEndpoints(svc))
		}
		to = in.eps[in.preference[first]].At[0].Site
	}
	err := s.checkSite(to, svc)
	if err != nil {
		return "", err
	}
	for e := range in.eps {
		if !in.eps[e].inSite(s.ix.siteOf[to]) {
			continue
		}
		why := returnObstacle(views[e])
		if why == "" {
			return to, nil
		}
		err = fmt.Errorf("%s %s", in.endpointName(e), why)
	}
	return "", err
}

// returnObstacle returns why an endpoint can't return to service, or "". The text follows its name.
func returnObstacle(v endpointView) string {
	switch {
	case v.inSet && v.eligible:
		return "is already in service"
	case v.inactiveReason != "":
		return "can't return: " + v.inactiveReason
	case !v.eligible:
		return "can't return: it is outside the active metro"
	case v.health != policy.Up:
		return "can't return: it is " + v.healthText()
	case !v.preferred:
		return "does not wait for its return: a preferred endpoint is in service"
	}
	return ""
}

// lastExit returns when the endpoints of a service at a site last left the answer, or their site was
// readmitted.
func (s *State) lastExit(svc, site int) time.Time {
	var last time.Time
	for i := range s.ix.services[svc].eps {
		if ep := &s.ix.services[svc].eps[i]; ep.inSite(site) {
			last = later(last, later(s.svcs[svc].main.history(ep.ID).Left, s.orders.readmittedAt(ep)))
		}
	}
	return last
}

// suggestFailback adds to the error of a return the failover to the metro that the services came from. A return never leaves
// the active metro. It returns err alone if all services are in their first metro, or a service would have no healthy endpoint after the failover.
func (s *State) suggestFailback(o policy.Order, err error) error {
	failback := policy.Order{Kind: policy.KindActiveMetro, Key: policy.AllServices}
	if o.Key != policy.AllServices {
		failback.Key = policy.ServiceScope(policy.ServiceID(o.Key)).String()
	}
	away := false
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		if o.Key != policy.AllServices && o.Key != string(in.ID) || in.Follows.Database != "" {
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
			if len(in.Needs.Databases) > 0 { // a failover would leave them behind
				return fmt.Errorf("%w; only the failback of a plan takes %s back to metro %s together with %s", err, in.ID, in.metro, words.And(in.Needs.Databases))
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
	for e, v := range s.viewEndpoints(svc, bound{metro: in.metro}, chain{}) {
		if v.eligible && v.health == policy.Up && slices.ContainsFunc(in.eps[e].at, func(at endpointAtSite) bool {
			return s.ix.sites[at.site].Metro == in.metro && (!s.votingSites[at.site] || s.siteReachable(at.site))
		}) {
			return true
		}
	}
	return false
}

// returnWarnings lists the names of the service of an entry whose answers an override determines.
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
