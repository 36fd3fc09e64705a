package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// service prints the answers of the service's names, then its endpoints. An asterisk marks the
// endpoints that are in the answers.
func (p *page) service(s policy.ServiceStatus, now time.Time) {
	head := p.paint(bold, "SERVICE "+string(s.Service))
	if s.Follows != nil {
		p.linef("\n%s · %s", head, s.Follows)
	} else {
		p.linef("\n%s · %s%s", head, s.Steer, words.Prefix(" · active metro ", string(s.ActiveMetro)))
	}
	names := newTable("  ")
	for _, n := range s.Names {
		answer := c(n.Answer)
		if n.Fail || s.NoneUp {
			answer.style = red
		}
		names.add(cs(bold, n.Name), c("→"), answer, cf("ttl %ds", n.TTL), cs(dim, n.Rule))
	}
	p.table(names)
	t := newTable("  ", " ", "ENDPOINT", "SITE", "HEALTH", "SINCE", "")
	for _, e := range s.Endpoints {
		mark := c(" ")
		if answered(s.Names, e.Addresses) {
			mark = cs(green, "*")
		}
		t.add(mark, c(e.Label()), c(words.Join(e.Sites, "+")), endpointHealthCell(e), c(since(now, e.Since)), c(endpointNotes(e)))
	}
	p.table(t)
	for _, w := range s.Waiting {
		until := ""
		if !w.Until.IsZero() {
			until = ", returns in " + words.Duration(w.Until.Sub(now))
		}
		p.linef("  %s waits to return: %s%s", p.paint(yellow, string(w.Site)), w.Why, until)
	}
}

func endpointNotes(e policy.EndpointStatus) string {
	var notes []string
	if e.Why != "" {
		notes = append(notes, e.Why)
	}
	if e.Percent > 0 && e.Percent < 100 {
		notes = append(notes, fmt.Sprintf("ramp at %d %%", e.Percent))
	}
	switch {
	case e.Detail == "" || e.Detail == e.Health.String():
	case e.Detail == policy.Up.String() || e.Detail == policy.Down.String(): // what this node alone sees
		notes = append(notes, e.Detail+" for this node")
	default:
		notes = append(notes, e.Detail)
	}
	return strings.Join(notes, " · ")
}

// answered reports whether a name is answered with any of the addresses now.
func answered(names []policy.NameStatus, addresses []string) bool {
	return slices.ContainsFunc(addresses, func(a string) bool {
		return slices.ContainsFunc(names, func(n policy.NameStatus) bool {
			return slices.Contains(n.A, a) || slices.Contains(n.AAAA, a)
		})
	})
}
