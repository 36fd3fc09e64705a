package summary

import (
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
)

// rescueFailover returns the failover that makes the most services reachable again, nil if there
// is none. A failover that helps only some must not move one that has a healthy endpoint nearby.
func (v *view) rescueFailover(down []Service) *policy.Order {
	healthyInMetro := func(s Service) bool {
		return slices.ContainsFunc(s.Cells, func(c Cell) bool { return v.site(c.Site).Metro == s.Metro && c.healthy && c.State != Lost })
	}
	var best *policy.Order
	most := 0
	for _, metro := range v.metros() {
		movable := slices.DeleteFunc(slices.Clone(down), func(s Service) bool { return !v.canFailOver(s, metro) })
		if len(movable) > most && (len(movable) == len(down) || !slices.ContainsFunc(movable, healthyInMetro)) {
			best, most = v.failover(movable, metro), len(movable)
		}
	}
	return best
}

// canFailOver reports whether a service has a healthy, reachable endpoint in another metro.
func (v *view) canFailOver(s Service, metro policy.MetroID) bool {
	return s.Metro != metro && slices.ContainsFunc(s.Cells, func(c Cell) bool {
		site := v.site(c.Site)
		return site.Metro == metro && c.State == Up && v.siteState(*site) != Unreachable
	})
}

// omissions describes the services that stay down after an order, "" if there are none.
func (v *view) omissions(o policy.Order, down []Service) string {
	var stranded []string
	for _, s := range down {
		if o.Kind == policy.KindActiveMetro && !v.canFailOver(s, o.Metro) {
			stranded = append(stranded, string(s.Service))
		}
	}
	text := after("", shorten(stranded), fmt.Sprintf(" can't fail over: no healthy endpoint in %s.", o.Metro))
	service, one := strings.CutPrefix(o.Key, "service/")
	switch {
	case !one || len(down)-len(stranded) == 1:
		return text
	case len(stranded) > 0:
		return sentence(text, fmt.Sprintf("The command is for %s alone. Repeat it for each service that is up in %s.", service, o.Metro))
	}
	return fmt.Sprintf("The command is for %s alone, because other services are up. Repeat it for each service below.", service)
}
