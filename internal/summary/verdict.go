package summary

import (
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// verdict answers whether all services are up. If a problem is critical, the verdict has its text.
func (v *view) verdict(s Summary) Verdict {
	if i := slices.IndexFunc(s.Problems, func(p Problem) bool { return p.Severity == policy.Critical }); i >= 0 {
		p := s.Problems[i]
		return Verdict{
			Cause: p.Cause, Level: policy.Critical, Title: p.Title, Explanation: p.WithoutError().Explanation(), Error: p.Error,
			Text: p.Advice, Check: p.Check, Command: p.Command, Since: p.Since,
		}
	}
	if blocked, found := v.blockedWrites(); found {
		return blocked
	}
	out := Verdict{Level: policy.OK, Title: v.allUp(), Up: len(v.services) > 0, Text: v.answeredFrom()}
	if v.quorum.Of > 1 && v.decides() {
		out.Text = addSentence(out.Text, fmt.Sprintf("Quorum: %d of %d sites; %d more can fail.", v.quorum.Have, v.quorum.Of, v.quorum.Margin))
	}
	bare, unknown := 0, []string{}
	var unchecked []Service
	for _, svc := range v.services {
		if svc.bare {
			bare++
		}
		if svc.Unchecked != "" {
			unchecked = append(unchecked, svc)
		} else if svc.Unknown() {
			unknown = append(unknown, string(svc.Service))
		}
	}
	switch {
	case len(unchecked) > 0:
		out = v.uncheckedOverride(unchecked, unknown)
	case len(unknown) > 0:
		out.Level, out.Up, out.Title = policy.Warning, false, fmt.Sprintf("The health of %s is unknown", shorten(unknown))
		if i := slices.IndexFunc(v.services, func(s Service) bool { return len(s.Unmeasured) > 0 }); i >= 0 {
			name := v.services[i].Unmeasured[0]
			out.Text, out.Command = addSentence(fmt.Sprintf("No reachable node can measure whether %s accepts writes.", name), out.Text), "pharos databases "+name
		}
	case len(v.withoutIPv6()) == len(v.services) && out.Up:
		out.Title += ", but not over IPv6"
	case len(v.withoutIPv6()) > 0:
		out.Title += fmt.Sprintf(", %d not over IPv6", len(v.withoutIPv6()))
	case bare > 0 && bare == len(v.services) && v.lastSite():
		out.Title += ", with no site left to fail over to"
	case bare > 0 && bare == len(v.services):
		out.Title += ", without redundancy"
	case bare > 0:
		out.Title += fmt.Sprintf(", %d without redundancy", bare)
	case len(v.runs) == 0: // with one production site, no lack of redundancy leads to the failback
		var failback Problem
		v.adviseFailback(&failback, v.services, s.Problems)
		v.addCommand(&failback)
		out.Text, out.Command = addSentence(out.Text, failback.Advice), failback.Command
		out.next = failback.Next()
	}
	routes := v.otherRoutesWarning(s.Problems)
	out.Text = addSentence(out.Text, routes)
	if len(s.Problems) > 0 || routes != "" {
		out.Level = policy.Warning
	}
	return out
}

// uncheckedOverride returns the verdict while no health check covers an override. That is no
// alarm: an operator has given the order. unknown are the other services of unknown health.
func (v *view) uncheckedOverride(list []Service, unknown []string) Verdict {
	var names []string
	for _, s := range list {
		if len(s.uncheckedNames) < len(s.Names) {
			names = append(names, s.uncheckedNames...)
		} else {
			names = append(names, string(s.Service))
		}
	}
	first := list[0]
	var text string
	switch {
	case len(first.Unlisted) > 0:
		text = fmt.Sprintf("No health check covers %s.", shorten(first.Unlisted))
	case first.follows != nil:
		text = fmt.Sprintf("%s %s, but is answered with another member.", first.Service, first.follows)
	default:
		text = fmt.Sprintf("%s is answered from another metro than its database, and no check covers its writes there.", first.Service)
	}
	next, obstacle := v.endOfOverride(first, first.Unchecked)
	advice := "Test it yourself, and end the override when it is no longer needed."
	if obstacle != "" {
		advice = "Test it yourself. " + obstacle
	}
	out := Verdict{
		Level:   policy.Warning,
		Title:   fmt.Sprintf("%s %s overridden, not checked", shorten(names), words.Plural(len(names), "is", "are")),
		Text:    words.Clauses(" ", text, advice, after("The health of ", shorten(unknown), " is unknown.")),
		Command: explain(list),
		next:    next,
	}
	if next != nil {
		out.Command = Describe(*next).Command
	}
	return out
}

// blockedWrites returns the verdict while a run blocks the writes of services. That is no
// problem, so nobody is notified; the run raises an alarm if it lasts.
func (v *view) blockedWrites() (_ Verdict, found bool) {
	var run string
	var services []string
	for _, s := range v.services {
		if s.BlockedBy != "" && (run == "" || run == s.BlockedBy) {
			run, services = s.BlockedBy, append(services, string(s.Service))
		}
	}
	title := fmt.Sprintf("Run %s blocks the writes of %s", run, shorten(services))
	return Verdict{Level: policy.Critical, Title: title, Text: v.answeredFrom()}, run != ""
}

func (v *view) allUp() string {
	switch n := len(v.services); n {
	case 0:
		return "No services are configured"
	case 1:
		return string(v.services[0].Service) + " is up"
	default:
		return fmt.Sprintf("All %d services are up", n)
	}
}

// lastSite reports whether the active metros have no other endpoint at all, as after a failover to a metro with one site.
func (v *view) lastSite() bool {
	return !slices.ContainsFunc(v.services, func(s Service) bool { return v.outage(s) != "" })
}

// answeredFrom names the sites that services are answered with.
func (v *view) answeredFrom() string {
	var only policy.SiteID
	var parts []string
	for _, s := range v.sites {
		if s.Answers > 0 {
			only, parts = s.Site, append(parts, fmt.Sprintf("%s (%d)", s.Site, s.Answers))
		}
	}
	switch len(parts) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("Answered from %s.", only)
	}
	return "Answered from " + words.And(parts) + "."
}

// movesTraffic reports whether the next command sends traffic to other sites.
func (p Problem) movesTraffic() bool {
	return p.next != nil && !p.next.Clear && (p.next.Kind == policy.KindActiveMetro || p.next.Kind == policy.KindOverride)
}

// check returns the question to settle first about an outage while other sites are unreachable, or
// "".
func (v *view) check() string {
	if sites := v.cutOffSites(); len(sites) > 0 {
		return fmt.Sprintf("Look at %s first: if only the links failed, %s users.", words.And(sites), words.Plural(len(sites), "it still serves", "they still serve"))
	}
	if sites, _ := v.unreachableSites(); len(sites) > 0 && !v.decides() {
		return fmt.Sprintf("Look at %s first: if only the links failed, %s taken over.", words.And(sites), words.Plural(len(sites), "it may have", "they may have"))
	}
	return ""
}
