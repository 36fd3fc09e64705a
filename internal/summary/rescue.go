package summary

import (
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
)

// rescueFailover returns the failover that makes the most services reachable again, nil if there
// is none. A failover that helps only some services must not move a service that has a healthy
// endpoint nearby.
func (v *view) rescueFailover(down []Service) *policy.Order {
	healthyInMetro := func(s Service) bool {
		return v.inMetro(s, func(c Cell) bool { return c.healthy && c.State != Lost })
	}
	var best *policy.Order
	most := 0
	for _, metro := range v.metros() {
		movable := slices.DeleteFunc(slices.Clone(down), func(s Service) bool { return s.follows != nil || !v.canFailOver(s, metro) })
		if len(movable) > most && (len(movable) == len(down) || !slices.ContainsFunc(movable, healthyInMetro)) {
			best, most = v.failover(movable, metro), len(movable)
		}
	}
	return best
}

// overrideOutlastsMove reports whether a service has an override that stays in force after a
// failover. A failover without quorum declares unreachable sites lost, which suspends their
// overrides.
func (v *view) overrideOutlastsMove(s Service) bool {
	return slices.ContainsFunc(v.Overrides, func(o policy.OverrideStatus) bool {
		site := o.Override.Site
		suspended := site != "" && !v.HasQuorum && v.isUnreachable(site)
		return o.Key == s.override && !suspended
	})
}

// drainedStandby returns an endpoint in another metro that is healthy and reachable, but drained; nil
// if the service has none.
func (v *view) drainedStandby(s Service) *Cell {
	for _, c := range s.Cells {
		if site := v.site(c.Site); c.drain != nil && c.healthy && site.Metro != s.Metro && v.siteState(*site) != Unreachable {
			return &c
		}
	}
	return nil
}

// canFailOver reports whether a service has a healthy, reachable endpoint in another metro, or a plan creates it.
func (v *view) canFailOver(s Service, metro policy.MetroID) bool {
	return s.Metro != metro && slices.ContainsFunc(s.Cells, func(c Cell) bool {
		site := v.site(c.Site)
		return site.Metro == metro && (c.State == Up || c.State == Absent) && v.siteState(*site) != Unreachable
	})
}

// planEffect describes how the services of a plan differ from those that are down, and names those
// that would not work in the new metro. It is "" if there are no such services.
func (v *view) planEffect(plan string, to policy.MetroID) string {
	var healthy, omitted, stranded []string
	for i, s := range v.services {
		planned := v.Services[i].Plan.Name == plan || v.Services[i].Plan.Group == plan
		switch {
		case planned && s.Level != policy.Critical && slices.ContainsFunc(s.Cells, func(c Cell) bool { return c.Answered && c.healthy }):
			healthy = append(healthy, string(s.Service))
		case !planned && s.Level == policy.Critical:
			omitted = append(omitted, string(s.Service))
		}
		// The endpoint of a database's name works only after the promotion.
		unknown := s.follows != nil || slices.ContainsFunc(s.Cells, func(c Cell) bool { return c.State == Unknown && v.site(c.Site).Metro == to })
		if planned && s.Metro != to && !unknown && !v.canFailOver(s, to) {
			stranded = append(stranded, string(s.Service))
		}
	}
	text := after("The plan also moves services that are up: ", shorten(healthy), ".")
	text = addSentence(text, after("The plan does not include ", shorten(omitted), "."))
	return addSentence(text, after(fmt.Sprintf("No endpoint in %s is healthy for ", to), shorten(stranded), "."))
}

// orderEffect describes the services that stay down after an order, or that its plan moves although
// they are up; "" if there are none.
func (v *view) orderEffect(o policy.Order, down []Service) string {
	if run := Planned(v.Services, o.Key, o.Metro); run != nil {
		return v.planEffect(run.Plan, o.Metro)
	}
	var stranded []string
	for _, s := range down {
		if o.Kind == policy.KindActiveMetro && !v.canFailOver(s, o.Metro) {
			stranded = append(stranded, string(s.Service))
		}
	}
	text := after("", shorten(stranded), fmt.Sprintf(" can't fail over: no healthy endpoint in %s.", o.Metro))
	service := policy.ParseScope(o.Key).Service
	switch {
	case service == "" || len(down)-len(stranded) == 1:
		return text
	case len(stranded) > 0:
		return addSentence(text, fmt.Sprintf("The command is for %s alone. Repeat it for each service that is up in %s.", service, o.Metro))
	}
	return fmt.Sprintf("The command is for %s alone, because other services are up. Repeat it for each service that is down.", service)
}
