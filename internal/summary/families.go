package summary

import (
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// The state of an endpoint with both families is that over IPv4, which most clients need. So its
// failure has the usual problems, and that of IPv6 has a problem of its own.

var cellStates = map[policy.HealthState]CellState{policy.Up: Up, policy.Down: Down, policy.Unknown: Unknown}

// addIPv6 sets the state of a cell over IPv6, if it differs from that over IPv4.
func (v *view) addIPv6(c *Cell, at policy.EndpointSiteStatus) {
	status := at.IPv6
	if t := decisiveTargetOver(policy.IPv6, at); !v.decides() && t.Family == policy.IPv6 {
		status = &policy.FamilyStatus{Health: localHealth(t), Since: t.OwnSince, Reason: t.Reason}
	}
	inUse := c.State == Up || c.State == Down || c.State == Unknown
	if status != nil && inUse && cellStates[status.Health] != c.State {
		c.IPv6, c.ipv6 = cellStates[status.Health], *status
	}
}

// StateText returns the state of the endpoint, with both families if they differ.
func (c Cell) StateText() string {
	if c.IPv6 == "" {
		return string(c.State)
	}
	return fmt.Sprintf("%s over IPv4, %s over IPv6", c.State, c.IPv6)
}

// worksOverIPv6 reports whether an answered endpoint is up over IPv6, but not over IPv4.
func (s Service) worksOverIPv6() bool {
	return slices.ContainsFunc(s.Cells, func(c Cell) bool { return c.Answered && c.IPv6 == Up })
}

// lacksIPv6 reports whether all answered endpoints are down over IPv6, but not over IPv4.
func (s Service) lacksIPv6() bool {
	return len(s.Answered) > 0 && !slices.ContainsFunc(s.Cells, func(c Cell) bool { return c.Answered && c.IPv6 != Down })
}

// withoutIPv6 returns the services for which lacksIPv6 is true.
func (v *view) withoutIPv6() (list []string) {
	for _, s := range v.services {
		if s.lacksIPv6() {
			list = append(list, string(s.Service))
		}
	}
	return list
}

// ipv6Problem reports the endpoints whose health is worse over IPv6 than over IPv4. It lasts
// while that health is unknown, as it is during a recovery.
func (v *view) ipv6Problem() []Problem {
	p := Problem{Code: policy.AlarmFamilyDown, Cause: "ipv6", Severity: policy.Warning, Provisional: true}
	var affected []Service
	var sites []policy.SiteID
	state := Unknown
	for _, s := range v.services {
		item := Item{Cause: "ipv6/" + string(s.Service), Name: string(s.Service)}
		for _, c := range s.Cells {
			if c.IPv6 == "" || c.IPv6 == Up || c.State == Down {
				continue
			}
			if c.IPv6 == Down {
				state = Down
			}
			text := fmt.Sprintf("IPv6 is %s at %s%s", c.IPv6, c.Site, words.Prefix(": ", c.ipv6.Reason))
			item.Text, item.Since = after("", item.Text, "; ")+text, latest(item.Since, c.ipv6.Since)
			sites = append(sites, c.Site)
		}
		if item.Text != "" {
			affected, p.Items, p.Since = append(affected, s), append(p.Items, item), latest(p.Since, item.Since)
		}
	}
	if len(affected) == 0 {
		return nil
	}
	subject := either(len(affected) == 1, p.Items[0].Name, words.Count(len(affected), "service"))
	p.Title = fmt.Sprintf("IPv6 is %s for %s at %s", state, subject, words.And(words.Unique(sites)))
	p.Advice = "Endpoints that work over IPv4 can still be answered."
	if cut := v.withoutIPv6(); len(cut) > 0 {
		p.Stage, p.Advice = 1, addSentence("The checks reach no answered endpoint of "+shorten(cut)+" over IPv6.", p.Advice)
	}
	p.Command = explain(affected)
	return []Problem{p}
}
