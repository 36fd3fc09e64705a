package summary

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (v *view) problems(reports []NodeReport) []Problem {
	failed := v.failedSites()
	sites := v.siteProblems(failed, reports)
	faults := slices.DeleteFunc(v.faultProblems(reports), func(f Problem) bool {
		return slices.ContainsFunc(sites, func(s Problem) bool { return s.Cause == f.Cause })
	})
	list := slices.Concat(
		v.waitingNodes(), v.downServices(), v.lostQuorum(), v.lostSites(), sites, v.redundancyProblem(failed, faults), v.standbyProblem(failed), v.manualReturns(),
		v.returnsAfterCopies(), v.ipv6Problem(), v.cutProblems(reports),
		v.orderProblems(), v.conflictProblems(), v.nodeProblems(), v.keptRoutes(), v.misrouted(), v.differentAnswers(), faults,
	)
	for i := range list {
		v.addCommand(&list[i])
		v.adviseDryRun(&list[i], faults)
	}
	slices.SortStableFunc(list, func(a, b Problem) int { return cmp.Compare(rank(a), rank(b)) })
	return v.group(list)
}

func rank(p Problem) int {
	switch {
	case p.Code == policy.AlarmKeyInvalid, p.Code == policy.AlarmMessagesRejected: // most other problems are consequences
		return 0
	case p.Severity == policy.Critical:
		return 1
	}
	return 2
}

// siteFailure is the reason why all endpoints of a site are unavailable.
type siteFailure struct {
	title, text string
	since       time.Time
}

// failedSites returns the sites that fail as a whole: their services are not separate problems.
func (v *view) failedSites() map[policy.SiteID]siteFailure {
	failed := map[policy.SiteID]siteFailure{}
	for _, s := range v.Sites {
		down, all, reason, since := 0, 0, "", time.Time{}
		for _, svc := range v.services {
			for _, c := range svc.Cells {
				if c.Site != s.Site || c.State == Drained || c.State == Lost || c.State == Absent {
					continue
				}
				all++
				if c.State == Down && !c.noRoute && c.IPv6 != Up {
					down, reason, since = down+1, c.Reason, latest(since, c.Since)
				}
			}
		}
		switch v.siteState(s) {
		case SiteDown:
			var parts []string
			for _, r := range s.Requires {
				if r.Target.Health == policy.Down {
					parts, since = append(parts, r.Name), latest(since, r.Target.Since)
				}
			}
			failed[s.Site] = siteFailure{fmt.Sprintf("%s is down", s.Site), fmt.Sprintf("Its requirement %s fails.", words.And(parts)), since}
		case Unreachable:
			if all > 0 && down == all {
				// It may only be cut off.
				failed[s.Site] = siteFailure{fmt.Sprintf("%s is unreachable", s.Site), "Neither its nodes nor its endpoints respond.", latest(since, s.UnreachableSince)}
			}
		default:
			if all > 1 && down == all {
				failed[s.Site] = siteFailure{fmt.Sprintf("All %d endpoints in %s are down", all, s.Site), after("", reason, "."), since}
			}
		}
	}
	return failed
}

// explained reports whether failed sites are the only reason for the state of a service.
func (v *view) explained(s Service, failed map[policy.SiteID]siteFailure) bool {
	some := false
	for _, c := range s.Cells {
		if v.site(c.Site).Metro != s.Metro || c.State == Up {
			continue
		}
		if _, is := failed[c.Site]; !is {
			return false
		}
		some = true
	}
	return some
}

// lostSites reports all sites that are declared lost. Its command readmits only reachable sites, because the others would
// count for the quorum without a vote.
func (v *view) lostSites() []Problem {
	p := Problem{Code: policy.AlarmSiteLost, Cause: "lost", Severity: policy.Warning, Command: "pharos cluster status"}
	var lost, back []policy.SiteID
	for _, s := range v.Sites {
		if !s.Lost {
			continue
		}
		state := "unreachable"
		if v.anyReachable(s.Site) {
			state, back = "reachable", append(back, s.Site)
		}
		lost, p.Since = append(lost, s.Site), latest(p.Since, s.LostBy.Given)
		p.Items = append(p.Items, Item{
			Cause: "lost/" + string(s.Site), Name: string(s.Site), Since: s.LostBy.Given,
			Text: fmt.Sprintf("%s, declared lost by %s: %s", state, s.LostBy.Author, s.LostBy.Reason),
		})
	}
	if len(lost) == 0 {
		return nil
	}
	p.explains, p.sites = lost, lost
	p.Title = fmt.Sprintf("%s %s declared lost", words.And(lost), words.Plural(len(lost), "is", "are"))
	p.Advice = fmt.Sprintf("No votes from there count and no endpoint there gets traffic until you readmit %s.", words.Plural(len(lost), "it", "them"))
	if len(back) > 0 {
		p.next = &policy.Order{Kind: policy.KindSiteLost, Sites: back, Clear: true}
		p.caveat = fmt.Sprintf("%s %s reachable again. Readmit %s once repaired: that moves no traffic.", words.And(back), words.Plural(len(back), "is", "are"), words.Plural(len(back), "it", "them"))
	} else {
		p.caveat = fmt.Sprintf("Readmit %s reachable and repaired.", words.Plural(len(lost), "it once it is", "them once they are"))
		p.Advice = addSentence(p.Advice, fmt.Sprintf("Do so once %s reachable and repaired.", words.Plural(len(lost), "it is", "they are")))
	}
	v.warnOfRoutes(&p)
	return []Problem{p}
}

func (v *view) siteProblems(failed map[policy.SiteID]siteFailure, reports []NodeReport) []Problem {
	var list []Problem
	for _, s := range v.sites {
		p := Problem{Code: policy.AlarmSiteUnreachable, Cause: "site/" + string(s.Site), Severity: policy.Warning, Site: s.Site, sites: []policy.SiteID{s.Site}}
		failure, is := failed[s.Site]
		switch {
		case s.State == SiteLost: // see lostSites
			continue
		case is && !(s.State == Unreachable && !v.HasQuorum): // lostQuorum has the others
			p.Title, p.Advice, p.Since, p.Command = failure.title, failure.text, failure.since, v.explainAt(s.Site)
			p.Code, p.Stage = policy.AlarmSiteDown, 1 // worse than a site that only does not respond
			if s.State == Unreachable {
				p.Stage = 2
			}
			p.Effects = v.siteEffects(s.Site, p.Since, v.affected(s.Site, failed))
		case s.State == Unreachable && v.rejectsAll(s.Site): // that is a problem of its own
			continue
		case s.State == Unreachable && v.HasQuorum:
			p.Title, p.Since = fmt.Sprintf("%s does not respond", s.Site), s.Since
			p.Advice, p.Command = fmt.Sprintf("No vote from %s.", words.And(s.Nodes)), "pharos cluster status"
			if f, found := isolatingFault(reports, s.Site); found { // only the link has failed
				p.Code, p.Cause, p.Stage, p.Command, p.Site = f.Code, f.Cause, f.Stage, f.Command, ""
				p.Fault = f.Fault
				p.Title = words.Capital(f.Title)
			}
			if s.Endpoints > 0 && s.Up == s.Endpoints {
				p.caveat = "Its endpoints are up, so no traffic moves."
				p.Advice = addSentence(p.Advice, p.caveat)
			}
		default:
			continue
		}
		if s.State == Unreachable && v.HasQuorum && v.quorum.Margin == 0 {
			const atRisk = "Quorum at risk: if one more site fails, automatic failover stops."
			p.Advice, p.caveat = addSentence(p.Advice, atRisk), addSentence(p.caveat, atRisk)
			p.brief = atRisk
		}
		v.warnOfRoutes(&p)
		p.Provisional = p.Site != "" && p.Stage < 2
		// While an endpoint or a node of a site works, the faults of its databases and stores have other causes.
		if p.Site != "" && (s.State == SiteDown || s.State == Unreachable && (is || s.Up == 0)) {
			p.explains = []policy.SiteID{s.Site}
		}
		list = append(list, p)
	}
	return list
}

// isolatingFault returns the fault that makes a site unreachable although it is up.
func isolatingFault(reports []NodeReport, site policy.SiteID) (policy.AlarmStatus, bool) {
	for _, r := range reports {
		for _, f := range r.Faults {
			if f.Site == site {
				return f, true
			}
		}
	}
	return policy.AlarmStatus{}, false
}

// explainAt returns the command that explains a service with a failed endpoint at a site.
func (v *view) explainAt(site policy.SiteID) string {
	return explain(slices.DeleteFunc(slices.Clone(v.services), func(s Service) bool {
		return !slices.ContainsFunc(s.Cells, func(c Cell) bool { return c.Site == site && c.State != Up })
	}))
}

// rejectsAll reports whether all nodes of a site run, but their messages are rejected.
func (v *view) rejectsAll(site policy.SiteID) bool {
	return !slices.ContainsFunc(v.Members, func(m policy.MemberStatus) bool { return m.Site == site && !slices.Contains(v.rejected, m.Node) })
}

func (v *view) anyReachable(site policy.SiteID) bool {
	return slices.ContainsFunc(v.Members, func(m policy.MemberStatus) bool { return m.Site == site && m.Reachable })
}

// affected returns the services that are up, and lack redundancy only because of failed sites, including the given site.
func (v *view) affected(site policy.SiteID, failed map[policy.SiteID]siteFailure) (list []Service) {
	for _, s := range v.services {
		at := slices.ContainsFunc(s.Cells, func(c Cell) bool { return c.Site == site && c.State != Up && v.site(site).Metro == s.Metro })
		if s.bare && s.Level != policy.Critical && !s.Unknown() && at && v.explained(s, failed) {
			list = append(list, s)
		}
	}
	return list
}

// unreachableSites returns the voting sites without a reachable node.
func (v *view) unreachableSites() (list []policy.SiteID, since time.Time) {
	for _, s := range v.sites {
		if s.State == Unreachable {
			list, since = append(list, s.Site), latest(since, s.Since)
		}
	}
	return list, since
}

func (v *view) lostQuorum() []Problem {
	if v.decides() || v.quorum.Of == 0 || v.quorum.Margin >= 0 && v.site(v.ownSite).Lost { // only the others decide
		return nil
	}
	gone, since := v.unreachableSites()
	p := Problem{
		Code: policy.AlarmQuorumLost, Cause: "quorum", Severity: policy.Warning, Since: since, sites: gone,
		Title:   "Quorum lost",
		Reason:  fmt.Sprintf("%d of %d sites reachable", v.quorum.Have, v.quorum.Of),
		Advice:  "Automatic failover is off and answers are frozen. Your orders work as usual.",
		Command: "pharos cluster status",
	}
	var working []policy.SiteID // their endpoints respond
	for _, s := range v.sites {
		if s.State == Unreachable && s.Up > 0 {
			working = append(working, s.Site)
		} else if s.State == Unreachable {
			p.explains = append(p.explains, s.Site)
		}
	}
	critical := slices.ContainsFunc(v.services, func(s Service) bool { return s.unanswered })
	switch {
	case v.keyInvalid, len(v.rejected) > 0, v.WaitingForPeers != "", !v.IsolatedSince.IsZero(), v.quorum.Have == 0, len(gone) == 0:
		// Such a node can't judge whether the others are lost. It has a problem of its own, with the next step.
	case len(working) > 0:
		p.Advice = addSentence(p.Advice, fmt.Sprintf("The endpoints in %s respond: start the nodes there, or repair the links to them.", words.And(working)))
		p.brief = fmt.Sprintf("Automatic failover is off. Start the nodes in %s, or repair the links to them.", words.And(working))
	case !critical:
		caution := fmt.Sprintf("Declare %s lost only if %s will stay down.", words.And(gone), words.Plural(len(gone), "it", "they"))
		p.Advice = addSentence("Automatic failover is off until another site is reachable.", caution)
		p.brief = addSentence("Automatic failover is off.", caution)
		p.next = &policy.Order{Kind: policy.KindSiteLost, Sites: gone}
	}
	return []Problem{p}
}

// waitingNodes reports the nodes that do not answer steered names yet.
func (v *view) waitingNodes() []Problem {
	var list []Problem
	for _, m := range v.Members {
		if !m.WaitingForPeers || m.Node != v.Node && !m.Reachable {
			continue
		}
		p := Problem{
			Code: policy.AlarmNodeWaiting, Cause: "waiting/" + string(m.Node), Severity: policy.Warning, Since: m.Since, Node: m.Node,
			Title:   fmt.Sprintf("%s waits for peers and answers steered names with SERVFAIL", m.Node),
			Command: "pharos status",
		}
		if m.Node == v.Node {
			p.Severity, p.Node, p.Command = policy.Critical, "", "pharos cluster status"
			p.Advice = fmt.Sprintf("Reason: %s. It may have missed a failover, so it must first exchange entries with %s.", v.WaitingForPeers, words.And(v.WaitsFor))
			if !v.keyInvalid {
				p.Advice = addSentence(p.Advice, "Start the nodes there, or repair the links to them.")
			}
		}
		list = append(list, p)
	}
	return list
}

// downServices reports all services that are answered only with endpoints that are down or with SERVFAIL, or
// whose database accepts no writes.
func (v *view) downServices() []Problem {
	if v.WaitingForPeers != "" {
		return nil // this node answers SERVFAIL, the others do not
	}
	p := Problem{Code: policy.AlarmServiceDown, Cause: "down", Severity: policy.Critical}
	down := v.down
	for _, s := range down {
		item := v.downItem(s)
		p.Items, p.Since = append(p.Items, item), latest(p.Since, item.Since)
	}
	if len(down) == 0 {
		return nil
	}
	p.Provisional = !slices.ContainsFunc(down, func(s Service) bool { return !v.awaitsFailover(s) })
	unanswered := slices.DeleteFunc(slices.Clone(down), func(s Service) bool { return !s.unanswered })
	p.Title, p.Advice, p.Check = v.outageTitle(), v.noResponse(v.cutOffSites()), v.check()
	if len(unanswered) > 0 {
		v.adviseAnswers(&p, unanswered)
	} else {
		v.adviseWrites(&p, down)
	}
	return []Problem{p}
}

// adviseAnswers sets the next step for services whose answers do not work.
func (v *view) adviseAnswers(p *Problem, down []Service) {
	p.Command = explain(down) // New replaces the command if there is an order
	// No order for its answers helps a service whose database is down.
	if rest := slices.DeleteFunc(slices.Clone(down), func(s Service) bool { return s.follows != nil && s.override == "" }); len(rest) > 0 {
		down, p.next = rest, v.rescue(rest)
	} else {
		p.Command = "pharos databases " + down[0].follows.Database
	}
	if len(v.failingOver) > 0 && (p.next == nil || p.next.Kind == policy.KindActiveMetro) { // another metro would lose data
		p.next, p.Command = nil, "pharos databases"
		p.caveat = addSentence(p.caveat, fmt.Sprintf("An automatic failover of %s is under way: wait a few seconds.", shorten(v.failingOver)))
	} else if c := v.drainedStandby(down[0]); c != nil && down[0].follows == nil && p.next == nil && len(v.rejected) == 0 {
		p.next = undrain(c.drain)
		p.caveat = addSentence(p.caveat, fmt.Sprintf("The standby is healthy, but %s. End the drain, then fail over.", strings.TrimSuffix(v.cellText(*c), ".")))
	}
	if i := slices.IndexFunc(down, v.overrideOutlastsMove); i >= 0 && p.next != nil && p.next.Kind == policy.KindActiveMetro {
		p.next = &policy.Order{Kind: policy.KindOverride, Key: down[i].override, Clear: true}
		p.caveat = addSentence(p.caveat, "The override would outlast a move to another metro. End it first.")
	}
	if len(v.rejected) > 0 {
		p.caveat = addSentence(p.caveat, fmt.Sprintf("%s runs, but its messages are rejected: repair that first.", words.And(v.rejected)))
	}
	if v.allFail {
		p.caveat = addSentence(p.caveat, "All health checks fail, so the network of the nodes may be the cause.")
	}
	if p.movesTraffic() {
		p.caveat = addSentence(p.caveat, v.orderEffect(*p.next, down))
	}
	p.Advice = addSentence(addSentence(p.Advice, "The last answers stay in DNS."), p.caveat)
	if p.next != nil && p.next.Kind == policy.KindActiveMetro {
		p.Advice = addSentence(p.Advice, "Pharos never moves traffic to another metro by itself.")
	}
}

// outage returns the reason why a service is down.
func (v *view) outage(s Service) string {
	var parts []string
	for _, c := range s.Cells {
		if v.site(c.Site).Metro == s.Metro && c.State != Up {
			parts = append(parts, v.cellText(c))
		}
	}
	return strings.Join(parts, "; ")
}

func (v *view) cellText(c Cell) string {
	if c.drain != nil && len(c.drain.Endpoints) > 0 {
		return fmt.Sprintf("all bgp nodes of %s are drained, %s by %s: %s", c.Site, object(c.drain.Key), c.drain.Author, c.drain.Reason)
	} else if c.drain != nil {
		return fmt.Sprintf("%s is drained by %s: %s", c.Site, c.drain.Author, c.drain.Reason)
	}
	text := fmt.Sprintf("%s is %s%s", c.Site, c.StateText(), words.Prefix(": ", c.Reason))
	if c.Own {
		text += fmt.Sprintf(" (seen from %s)", v.ownSite)
	}
	return text
}

// cellBrief is like cellText, but can't be mistaken for the state of the whole site.
func (v *view) cellBrief(c Cell) string {
	if c.drain != nil {
		return v.cellText(c)
	}
	return "The endpoint at " + v.cellText(c)
}

// rescue returns an order that makes services reachable again, nil if there is none. The least change comes first: an
// order that keeps healthy endpoints out of service, then another site of the metro, then another metro.
func (v *view) rescue(down []Service) *policy.Order {
	all := func(does func(s Service) bool) bool {
		return !slices.ContainsFunc(down, func(s Service) bool { return !does(s) })
	}
	first := down[0]
	if len(v.rejected) > 0 {
		return nil // these nodes know whether their site works
	}
	if all(func(s Service) bool {
		return s.override != "" && v.inMetro(s, func(c Cell) bool { return c.State == Up })
	}) {
		return &policy.Order{Kind: policy.KindOverride, Key: first.override, Clear: true}
	}
	for _, drained := range first.Cells {
		if drained.drain != nil && all(func(s Service) bool {
			return v.inMetro(s, func(c Cell) bool { return c.drain == drained.drain && c.healthy })
		}) {
			return undrain(drained.drain)
		}
	}
	for _, up := range first.Cells {
		if !v.decides() && up.State == Up && all(func(s Service) bool {
			return len(s.unwritable) == 0 && v.inMetro(s, func(c Cell) bool { return c.Site == up.Site && c.State == Up })
		}) {
			return &policy.Order{Kind: policy.KindOverride, Key: v.scope(down, func(s Service) bool { return hasSite(s, up.Site) }), Override: &policy.Override{Site: up.Site}}
		}
	}
	return v.rescueFailover(down)
}

// inMetro reports whether a service has a matching endpoint in its active metro.
func (v *view) inMetro(s Service, matches func(c Cell) bool) bool {
	return slices.ContainsFunc(s.Cells, func(c Cell) bool {
		return v.site(c.Site).Metro == s.Metro && matches(c) && (s.follows == nil || s.hasRole(c.Site))
	})
}

func hasSite(s Service, site policy.SiteID) bool {
	return slices.ContainsFunc(s.Cells, func(c Cell) bool { return c.Site == site })
}

// failover returns the order that sends services to another metro.
func (v *view) failover(services []Service, metro policy.MetroID) *policy.Order {
	key := v.scope(services, func(s Service) bool { // a failover of all services skips the others
		return s.follows == nil && s.Metro != metro && slices.ContainsFunc(s.Cells, func(c Cell) bool { return v.site(c.Site).Metro == metro })
	})
	return &policy.Order{Kind: policy.KindActiveMetro, Key: key, Metro: metro}
}

// scope returns the key of an order for services: all, if an order for all services changes no others, else the first service.
func (v *view) scope(services []Service, changes func(s Service) bool) string {
	n := 0
	for _, s := range v.services {
		if changes(s) {
			n++
		}
	}
	if n > len(services) {
		return policy.ServiceScope(services[0].Service).String()
	}
	return policy.AllServices
}

func (v *view) metros() []policy.MetroID {
	var list []policy.MetroID
	for _, s := range v.Sites {
		if !slices.Contains(list, s.Metro) {
			list = append(list, s.Metro)
		}
	}
	return list
}

// standbyProblem reports endpoints in other metros that are down: an operator could not fail over to them.
func (v *view) standbyProblem(failed map[policy.SiteID]siteFailure) []Problem {
	p := Problem{Code: policy.AlarmStandbyDown, Cause: "standby", Severity: policy.Warning, Provisional: true}
	var affected []Service
	var site policy.SiteID
	for _, s := range v.services {
		for _, c := range s.Cells {
			_, siteFails := failed[c.Site]
			explained := siteFails || c.Answered || c.Own && v.isUnreachable(c.Site)
			if explained || s.follows != nil || c.State != Down || v.site(c.Site).Metro == s.Metro {
				continue
			}
			affected, site = append(affected, s), c.Site
			p.Items = append(p.Items, Item{Cause: fmt.Sprintf("standby/%s/%s", s.Service, c.Site), Name: string(s.Service), Text: v.cellText(c), brief: v.cellBrief(c), Since: c.Since})
			p.Since = latest(p.Since, c.Since)
		}
	}
	if len(p.Items) == 0 {
		return nil
	}
	p.Title = fmt.Sprintf("%d endpoints in other metros are down", len(p.Items))
	if len(p.Items) == 1 {
		p.Title = fmt.Sprintf("The standby of %s at %s is down", p.Items[0].Name, site)
	}
	p.Advice = "A failover there would wait for it."
	p.Command = explain(affected)
	return []Problem{p}
}

// manualReturns reports endpoints that are up and wait for a return order, by site.
func (v *view) manualReturns() []Problem {
	bySite := map[policy.SiteID][]string{}
	for _, s := range v.Services {
		for _, w := range s.Waiting {
			if w.Until.IsZero() && w.Gate == "" && len(w.Datasets) == 0 {
				bySite[w.Site] = append(bySite[w.Site], string(s.Service))
			}
		}
	}
	var list []Problem
	for _, site := range v.Sites {
		services := bySite[site.Site]
		if len(services) == 0 {
			continue
		}
		p := Problem{
			Code: policy.AlarmReturnWaiting, Cause: "return/" + string(site.Site), Severity: policy.Warning,
			Title:  fmt.Sprintf("%s %s for your order to return to %s", words.Count(len(services), "service"), words.Plural(len(services), "waits", "wait"), site.Site),
			Advice: "The endpoints are up again. They get no traffic until you return them.",
			next:   &policy.Order{Kind: policy.KindReturn, Key: policy.AllServices, ReturnTo: site.Site},
		}
		if len(services) == 1 {
			p.Title = fmt.Sprintf("%s waits for your order to return to %s", services[0], site.Site)
			p.next.Key = services[0]
		}
		list = append(list, p)
	}
	return list
}
