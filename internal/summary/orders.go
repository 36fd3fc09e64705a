package summary

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// orderProblems reports orders that end soon, have no effect, or are suspended.
func (v *view) orderProblems() []Problem {
	var list []Problem
	add := func(code policy.AlarmCode, kind policy.Kind, key, title, text string, next *policy.Order, since time.Time) {
		list = append(list, Problem{
			Code: code, Cause: policy.OrderCause(kind, key), Severity: policy.Warning, Since: since,
			Title:  title,
			Advice: text,
			next:   next,
		})
	}
	for _, o := range v.Overrides {
		if !o.Suspended && (o.Problem != "" || o.EndsSoon) {
			list = append(list, v.overrideProblem(o))
		}
	}
	for _, d := range v.Drains {
		switch {
		case d.Problem != "" && !d.Suspended:
			add(policy.AlarmOrderIneffective, policy.KindDrain, d.Key, fmt.Sprintf("The drain of %s by %s has no effect", object(d.Key), d.Author),
				words.Capital(d.Problem)+". After a rename, drain the new name. Then end this drain.", undrain(&d), d.Given)
		case len(d.Frees) > 0:
			add(policy.AlarmOrderExpiring, policy.KindDrain, d.Key, fmt.Sprintf("The drain of %s ends at %s", object(d.Key), v.minute(d.Expires)),
				fmt.Sprintf("Then %s can get traffic again.", shorten(d.Frees)), &policy.Order{Kind: policy.KindDrain, Key: d.Key, For: 4 * time.Hour}, d.Given)
		}
	}
	for _, o := range v.Stray {
		subject := either(o.Kind == policy.KindSiteLost, "declared loss of "+o.Key, fmt.Sprintf("failover of %s to %s", o.Key, o.Metro))
		ack := &policy.Order{Kind: policy.KindAck, Key: policy.OrderCause(o.Kind, o.Key)}
		add(policy.AlarmOrderIneffective, o.Kind, o.Key, fmt.Sprintf("The %s by %s has no effect", subject, o.Author),
			words.Capital(o.Why)+". After a rename, give the order again with the new name. Then acknowledge this alarm to end it.", ack, o.Given)
	}
	for _, o := range v.Suspended {
		noun := either(o.Kind == policy.KindSiteLost, "loss", string(o.Kind))
		add(policy.AlarmOrderSuspended, o.Kind, o.Key, fmt.Sprintf("The %s of %s by %s is suspended", noun, object(o.Key), o.Author),
			words.Capital(o.Why)+". Clear it, or give it again to apply it.", &policy.Order{Kind: o.Kind, Key: o.Key, Clear: true}, o.Stamp.Time())
	}
	return list
}

// overrideProblem reports an override that needs attention. It suggests an extension only if the
// override's answer works, and its end only if automation can select a healthy endpoint.
func (v *view) overrideProblem(o policy.OverrideStatus) Problem {
	var services []Service
	works, fallback := true, true
	for i, s := range v.services {
		if !slices.ContainsFunc(v.Services[i].Names, func(n policy.NameStatus) bool { return n.Override == o.Key }) {
			continue
		}
		services = append(services, s)
		works = works && !slices.ContainsFunc(s.Cells, func(c Cell) bool { return c.Answered && c.State != Up })
		fallback = fallback && v.worksWithoutOverride(s)
	}
	p := Problem{Code: policy.AlarmOrderExpiring, Cause: "order/override/" + o.Key, Severity: policy.Warning, Since: o.Given, Command: explain(services)}
	// A name without a service has no health checks.
	plain := len(services) == 0 && len(o.Names) > 0
	if plain {
		p.Command = "pharos explain " + strings.TrimSuffix(o.Names[0], ".")
	}
	subject, at := "The override of "+object(o.Key), v.minute(o.Expires)
	switch {
	case o.Problem == "":
		p.Title, p.Advice = subject+" expires at "+at, fmt.Sprintf("%s: %s.", o.Author, strings.TrimSuffix(o.Reason, "."))
	case o.Expired && plain:
		p.Title, p.Since = subject+" expired at "+at+" but stays in force", o.Expires
		p.Advice = words.Capital(o.Problem) + ". It ends once there is quorum, and the name then has the addresses of its zone file."
	case o.Expired && len(services) > 0:
		p.Title, p.Since = subject+" expired at "+at+" but stays in force", o.Expires
		p.Advice = words.Capital(o.Problem) + ". It ends once there is quorum and the automatic answer is healthy."
	default:
		p.Code = policy.AlarmOrderIneffective
		p.Title, p.Advice = fmt.Sprintf("%s by %s needs attention", subject, o.Author), words.Capital(o.Problem)+"."
		if fallback {
			p.next = &policy.Order{Kind: policy.KindOverride, Key: o.Key, Clear: true}
		}
		return p
	}
	if works {
		p.Advice = addSentence(p.Advice, "Set it again to extend it.")
		p.next = &policy.Order{Kind: policy.KindOverride, Key: o.Key, Override: &o.Override, For: 4 * time.Hour}
	}
	return p
}

// conflictProblems reports orders that were replaced by an order of another operator who did not know them, until an operator
// acknowledges it.
func (v *view) conflictProblems() []Problem {
	var list []Problem
	for _, c := range v.Conflicts {
		key := "conflict/" + string(c.Kind) + "/" + c.Key
		if ackOf(v.Status, key, c.Since) != nil {
			continue
		}
		item := Item{Cause: key, Name: "replaced", Text: c.Loser, Since: c.Since, brief: "Replaced: " + c.Loser}
		if i := slices.IndexFunc(list, func(p Problem) bool { return p.Cause == key }); i >= 0 {
			list[i].Items, list[i].Since = append(list[i].Items, item), latest(list[i].Since, c.Since)
			continue
		}
		list = append(list, Problem{
			Code: policy.AlarmOrderConflict, Cause: key, Severity: policy.Warning, Since: c.Since,
			Title:  fmt.Sprintf("Two operators gave different orders for %s", object(c.Key)),
			Advice: fmt.Sprintf("In force: %s. Give the replaced order again if it is needed.", c.Winner),
			Items:  []Item{item},
			next:   &policy.Order{Kind: policy.KindAck, Key: key},
		})
	}
	return list
}

// nodeProblems reports nodes that are isolated or run with other settings.
func (v *view) nodeProblems() []Problem {
	var list []Problem
	if !v.IsolatedSince.IsZero() && !v.allFail {
		list = append(list, Problem{
			Code: policy.AlarmNodeIsolated, Cause: "isolated/" + string(v.Node), Severity: policy.Warning, Since: v.IsolatedSince,
			Title:   fmt.Sprintf("All health checks of %s fail", v.Node),
			Advice:  "The fault is probably its own network. Its votes do not count until a check succeeds.",
			Command: explain(v.services),
		})
	}
	for _, m := range v.Members {
		if !m.Reachable || m.Node == v.Node {
			continue
		}
		if m.Isolated && !v.allFail {
			list = append(list, Problem{
				Code: policy.AlarmNodeIsolated, Cause: "isolated/" + string(m.Node), Severity: policy.Warning, Node: m.Node,
				Title:   fmt.Sprintf("All health checks of %s fail", m.Node),
				Advice:  "The fault is probably its own network. Its votes do not count until a check succeeds.",
				Command: "pharos status",
			})
		}
		for _, files := range []struct {
			key, name string
			same      bool
		}{{"configuration", "configurations", m.SameConfig}, {"zones", "zones", m.SameZones}} {
			if !files.same {
				list = append(list, Problem{
					Code: policy.AlarmFilesDiffer, Cause: "differs/" + files.key, Severity: policy.Warning,
					Title:   fmt.Sprintf("%s and %s have different %s", v.Node, m.Node, files.name),
					Advice:  "Copy the same files to every node, then reload.",
					Command: "pharos reload",
				})
			}
		}
	}
	slices.SortFunc(list, func(a, b Problem) int { return strings.Compare(a.Cause, b.Cause) })
	return slices.CompactFunc(list, func(a, b Problem) bool { return a.Cause == b.Cause })
}

// settleTime is the time in which an entry reaches all nodes that are connected, with a wide margin.
const settleTime = 30 * time.Second

// differentAnswers reports the nodes whose answers have differed from those of this node for long,
// unless another problem names the reason.
func (v *view) differentAnswers() []Problem {
	var nodes []policy.NodeID
	var since time.Time
	for _, m := range v.Members {
		lasts := !m.DiffersSince.IsZero() && v.Now.Sub(m.DiffersSince) >= settleTime
		lost := v.site(m.Site).Lost || v.site(v.ownSite).Lost // a lost site keeps its own orders
		if lasts && !lost && m.SameConfig {
			nodes, since = append(nodes, m.Node), latest(since, m.DiffersSince)
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	return []Problem{{
		Code: policy.AlarmAnswersDiffer, Cause: "differs/answers", Severity: policy.Warning, Since: since,
		Title:   fmt.Sprintf("%s gives other answers than %s", v.Node, words.And(nodes)),
		Advice:  "Compare the clocks, and the orders in 'pharos status' on these nodes. Give or clear an order again that only some of them have.",
		Command: "pharos cluster status",
	}}
}

// faultProblems reports the faults of single nodes.
func (v *view) faultProblems(reports []NodeReport) []Problem {
	var list []Problem
	for _, r := range reports {
		for _, f := range r.Faults {
			p := Problem{
				Code: f.Code, Cause: string(r.Node) + "/" + f.Cause, Severity: policy.Warning, Stage: f.Stage, Since: f.Since, Command: f.Command,
				Fault: f.Fault, dependsOn: f.DependsOn, database: f.Database, Provisional: len(f.DependsOn) > 0, Ending: f.Ending,
			}
			p.Title = fmt.Sprintf("%s: %s", r.Node, f.Title)
			if f.Severity == policy.Critical { // a report of another node may have any value
				p.Severity = policy.Critical
			}
			if f.Remedy != "" {
				p.Advice = words.Sentence(f.Remedy)
			}
			switch {
			case f.Code == policy.AlarmMessagesRejected:
				p.Cause, p.Node, p.Command = f.Cause, f.Peer, "pharos cluster key show"
				p.Fault = policy.Fault{Title: fmt.Sprintf("The other nodes reject messages of %s", f.Peer), Detail: f.Headline()}
				p.Advice = v.rejectionAdvice(f.Peer)
			case f.Shared:
				p.Cause, p.Title = f.Cause, words.Capital(f.Title)
				if f.Local && r.Node != v.Node {
					p.Node = r.Node
				}
			case r.Node != v.Node && f.Command != "":
				p.Reporter, p.Node = r.Node, r.Node
			default:
				p.Reporter = r.Node
			}
			if p.Code == policy.AlarmOrderConflict { // it reports a past event, so only an operator can end it
				if ackOf(v.Status, p.Cause, p.Since) != nil {
					continue
				}
				p.next = &policy.Order{Kind: policy.KindAck, Key: p.Cause}
			}
			v.adviseUndrain(&p)
			v.adviseEndOfOrder(&p)
			v.adviseReadmission(&p, f.Promotes)
			list = append(list, p)
		}
	}
	return oneOfEach(list)
}

// rejectionAdvice returns the next step for a node whose messages are rejected.
func (v *view) rejectionAdvice(node policy.NodeID) string {
	if !slices.ContainsFunc(v.Members, func(m policy.MemberStatus) bool { return m.Node == node }) {
		return "It is not in the configuration. If it was removed or renamed, stop it: the alarm ends 2 minutes after its last message."
	}
	return fmt.Sprintf("If its key or disk was replaced, copy its new key to nodes.%s.public_key on every node, and reload.", node)
}

// adviseUndrain sets the next step for a pair that stays out of sync because the site of its
// replica is drained.
func (v *view) adviseUndrain(p *Problem) {
	if p.Code != policy.AlarmRunsAlone || len(p.dependsOn) != 1 {
		return
	}
	if d := v.siteDrain(p.dependsOn[0]); d != nil && v.siteState(*v.site(p.dependsOn[0])) == SiteDrained {
		p.Advice = fmt.Sprintf("%s is drained by %s. %s", p.dependsOn[0], d.Author, endDrain)
		p.next = undrain(d)
	}
}

// adviseReadmission replaces a command that promotes the member at a site, if that site is declared
// lost. The run would be refused.
func (v *view) adviseReadmission(p *Problem, site policy.SiteID) {
	if !slices.ContainsFunc(v.Sites, func(s policy.SiteStatus) bool { return s.Site == site && s.Lost }) {
		return
	}
	p.Advice = addSentence(p.Advice, fmt.Sprintf("%s is declared lost: readmit it first, once it is repaired.", site))
	p.Node, p.Command = "", "pharos cluster status"
	if v.anyReachable(site) {
		p.next = &policy.Order{Kind: policy.KindSiteLost, Sites: []policy.SiteID{site}, Clear: true}
	}
}

// adviseEndOfOrder sets the next step for a plan whose run an override or a drain prevents.
func (v *view) adviseEndOfOrder(p *Problem) {
	if p.Code != policy.AlarmPlanWouldFail {
		return
	}
	for _, s := range v.services {
		plan := s.status.Plan
		if p.Cause != "plan/"+plan.Name {
			continue
		}
		target := plan.To
		if s.Metro == plan.To {
			target = plan.From
		}
		atTarget := func(site policy.SiteID) bool { return v.site(site).Metro == target }
		if s.override != "" && v.worksWithoutOverride(s) && !slices.ContainsFunc(s.Answered, atTarget) {
			p.Advice = "An override prevents the run. End it when it is no longer needed."
			p.next = &policy.Order{Kind: policy.KindOverride, Key: s.override, Clear: true}
			return
		}
		if i := slices.IndexFunc(s.Cells, func(c Cell) bool { return c.drain != nil && atTarget(c.Site) }); i >= 0 {
			p.Advice = "A drain prevents the run. End it when that work is done."
			p.next = undrain(s.Cells[i].drain)
			return
		}
	}
}

// worksWithoutOverride reports whether automation would answer a service with a healthy endpoint.
// Otherwise, its override may be all that serves customers.
func (v *view) worksWithoutOverride(s Service) bool {
	return v.decides() && v.inMetro(s, func(c Cell) bool { return c.State == Up })
}

// endOfOverride returns the order that ends the override with a key. If the service would then
// fail, obstacle says so, and next is the end of a drain that repairs this, or nil.
func (v *view) endOfOverride(s Service, key string) (next *policy.Order, obstacle string) {
	if v.worksWithoutOverride(s) {
		return &policy.Order{Kind: policy.KindOverride, Key: key, Clear: true}, ""
	}
	for _, c := range s.Cells {
		if c.drain != nil && c.healthy && v.site(c.Site).Metro == s.Metro {
			return undrain(c.drain), fmt.Sprintf("Keep the override while %s is drained. %s", c.Site, endDrain)
		}
	}
	return nil, fmt.Sprintf("Keep the override: no endpoint in metro %s is known to be up.", s.Metro)
}

const endDrain = "End the drain when that work is done."

func undrain(d *policy.DrainStatus) *policy.Order {
	return &policy.Order{Kind: policy.KindDrain, Key: d.Key, Clear: true}
}

// siteDrain returns the drain of a whole site, nil if there is none.
func (v *view) siteDrain(site policy.SiteID) *policy.DrainStatus {
	if i := slices.IndexFunc(v.Drains, func(d policy.DrainStatus) bool { return d.Key == policy.SiteScope(site).String() }); i >= 0 {
		return &v.Drains[i]
	}
	return nil
}

// ReplacedText describes an order that another order ends or replaces: "the drain of city-a by ann, without expiry: power".
func ReplacedText(e policy.Entry) string {
	end := "without expiry"
	if !e.Expires.IsZero() {
		end = "until " + e.Expires.UTC().Format("2006-01-02 15:04 UTC")
	}
	return fmt.Sprintf("the %s of %s by %s, %s: %s", e.Kind, object(e.Key), e.Author, end, e.Reason)
}
