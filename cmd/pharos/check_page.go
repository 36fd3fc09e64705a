package main

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/policy/words"
)

func (p *page) checked(c *checked) {
	for _, e := range c.Errors {
		p.linef("%s %s", p.paint(red, "error:"), e)
	}
	for _, w := range c.Warnings {
		p.linef("%s %s", p.paint(yellow, "warning:"), w)
	}
	if !c.Good {
		p.linef("%s %s, %s. A running node would reject it and keep its configuration.",
			p.paint(red, c.Config+" is invalid:"), words.Count(len(c.Errors), "error"), words.Count(len(c.Warnings), "warning"))
		return
	}
	s := c.settings
	valid := p.paint(green, c.Config+" is valid:")
	if c.Absent > 0 {
		valid = p.paint(yellow, fmt.Sprintf("%s is valid except for %s:", c.Config, words.Count(c.Absent, "file")))
	}
	p.linef("%s %s, %s, %s, %s%s.", valid,
		words.Count(len(s.Policy.Sites), "site"), words.Count(len(s.Policy.Services), "service"), words.Count(len(s.Zones), "zone"),
		words.Count(len(s.Targets), "health check"), words.Prefix(", ", warned(c.Warnings)))
	if len(c.Answers) > 0 {
		p.heading("ANSWERS WHILE ALL ENDPOINTS ARE UP")
		p.ifAllUp(c.Answers)
	}
	if c.Diff != nil {
		p.diff(*c.Diff)
	}
	if len(c.Delegation) > 0 {
		p.delegation(c)
	}
	if c.Absent > 0 {
		p.linef("\n%s (see the warnings). A node starts without the parts that need them.",
			p.paint(yellow, words.Count(c.Absent, "file")+" can't be used on this host"))
	}
}

func warned(all policy.Problems) string {
	if len(all) == 0 {
		return ""
	}
	return words.Count(len(all), "warning")
}

func (p *page) ifAllUp(all []ifAllUp) {
	t := newTable("  ", "NAME", "CLIENTS", "TTL", "ANSWER")
	for _, a := range all {
		t.add(c(a.Name), c(cmp.Or(words.Prefix("near ", string(a.Group)), "all")), c(a.TTL.String()), c(a.Answer))
	}
	p.table(t)
}

func (p *page) diff(d api.DiffResult) {
	p.heading("CHANGES TO THE RUNNING NODE")
	changed := slices.ContainsFunc(d.Names, func(n policy.PreviewName) bool { return n.Changed })
	if !changed && len(d.Zones)+len(d.Unjudged)+len(d.Notes)+len(d.Refused) == 0 {
		p.linef("No changes.")
		return
	}
	p.preview(d.Names)
	for _, u := range d.Unjudged {
		p.linef("service %s is decided after the first results of its %s", u.Service, words.Count(u.Targets, "new check"))
	}
	for _, z := range d.Zones {
		p.linef("%s %s%s", z.Name, zoneDiffText(z), words.Prefix("; would be rejected: ", z.Refused))
	}
	for _, n := range d.Notes {
		p.linef("%s", n)
	}
	if len(d.Refused) > 0 {
		p.linef("%s", p.paint(red, "A reload would be rejected:"))
		for _, r := range d.Refused {
			p.linef("  %s", r)
		}
		return
	}
	p.linef("%s pharos reload, or pharos reload --confirm 5m", p.paint(bold, "Next:"))
}

func (p *page) delegation(c *checked) {
	p.heading("DELEGATION")
	for _, d := range c.Delegation {
		switch {
		case d.Error != "":
			p.linef("  %s %s", p.paint(yellow, d.Zone), d.Error)
		case len(d.Findings) == 0:
			p.linef("  %s %s", d.Zone, p.paint(green, "matches "+d.Parent+" ("+strings.Join(d.Servers, ", ")+")"))
		default:
			for _, f := range d.Findings {
				p.linef("  %s %s", p.paint(red, d.Zone), f)
			}
		}
	}
}

// answersIfAllUp returns the answer of each name while all endpoints are up. Groups of clients that
// get a different answer have their own line.
func answersIfAllUp(cfg *policy.Config) []ifAllUp {
	cfg, hosts := withStandIns(cfg)
	rev := decide.IfAllUp(cfg)
	var all []ifAllUp
	for _, name := range slices.Sorted(maps.Keys(rev.Answers)) {
		answer := rev.Answers[name]
		line := ifAllUp{Name: name, Service: answer.Service, TTL: api.Duration(time.Duration(answer.TTL) * time.Second)}
		if answer.Fail || len(answer.Choices) == 0 {
			line.Answer = "SERVFAIL"
			all = append(all, line)
			continue
		}
		for i, choice := range answer.Choices {
			line.Answer = choiceWord(choice, hosts)
			if i > 0 {
				if line.Answer == choiceWord(answer.Choices[0], hosts) {
					continue
				}
				line.Group = rev.Groups[i-1].Site
			}
			all = append(all, line)
		}
	}
	return all
}

// withStandIns returns a configuration in which a multicast address stands for each host, and these hosts.
// No endpoint can have such an address.
func withStandIns(cfg *policy.Config) (*policy.Config, map[netip.Addr]string) {
	out, hosts, a := *cfg, map[netip.Addr]string{}, netip.MustParseAddr("224.0.0.0")
	out.Services = slices.Clone(cfg.Services)
	for i := range out.Services {
		s := &out.Services[i]
		s.Endpoints = slices.Clone(s.Endpoints)
		for j := range s.Endpoints {
			if e := &s.Endpoints[j]; e.Host != "" {
				a = a.Next()
				hosts[a], e.Host, e.Addresses = e.Host, "", []netip.Addr{a}
			}
		}
	}
	return &out, hosts
}

// choiceWord formats a choice: "203.0.113.10 (city-a), 2001:db8::1 (city-a)".
func choiceWord(choice policy.Choice, hosts map[netip.Addr]string) string {
	var words []string
	for _, family := range [][]policy.Member{choice.A, choice.AAAA} {
		var total uint32
		for _, m := range family {
			total += m.Weight
		}
		for _, m := range family {
			note := string(m.Site)
			if total > 0 {
				note += fmt.Sprintf(", %.4g %%", 100*float64(m.Weight)/float64(total))
			}
			for _, addr := range m.Addrs {
				word := cmp.Or(hosts[addr], addr.String())
				if note != "" {
					word += " (" + note + ")"
				}
				words = append(words, word)
			}
		}
	}
	return cmp.Or(strings.Join(words, ", "), "no address")
}
