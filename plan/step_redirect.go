package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// redirectStep makes DNS answer with the target.
type redirectStep work

func (s redirectStep) condition() string {
	if len(s.plan.Services) == 0 { // services that follow a database need no order
		return "all nodes have the same answers"
	}
	return fmt.Sprintf("all nodes answer %s with %s", NameServices(s.plan.Services), s.run.To)
}

func (s redirectStep) check(ctx context.Context) Condition {
	status, err := s.cluster.State(ctx)
	if err != nil {
		return unchecked(err)
	}
	if other := s.otherAnswers(status); len(other) > 0 {
		return unmet(other, "", fmt.Sprintf("fail over to metro %s", metro(status, s.run.To)))
	}
	if other := s.describe(status, s.lacksChoice); len(other) > 0 {
		return unmet(other, "", fmt.Sprintf("choose site %s", s.run.To))
	}
	if lost := s.undeclared(status); len(lost) > 0 {
		return Condition{Text: status.Quorum, Change: "declare " + words.And(lost) + " lost"}
	}
	return s.readBack(ctx, status)
}

// undeclared returns the sites that the run must still declare lost, as its confirmation has said. Services that
// follow a database have moved without any order, and so the run does not wait long for this one.
func (s redirectStep) undeclared(status policy.Status) []policy.SiteID {
	lost := s.redirection(status, false).Lost
	confirmed := slices.ContainsFunc(s.run.Confirmed, func(c Confirmation) bool { return slices.Equal(c.Lost, lost) })
	if !confirmed || s.waited(StepRedirect, status.Now) {
		return nil
	}
	return lost
}

// readBack compares the answers of all nodes with those of this node, and names their sites.
func (s redirectStep) readBack(ctx context.Context, status policy.Status) Condition {
	var late []words.Message
	var unreachable, waiting, exposed, behind []string
	for _, m := range status.Members {
		switch {
		case !m.Reachable:
			unreachable = append(unreachable, string(m.Node))
		case m.WaitingForPeers:
			waiting = append(waiting, string(m.Node))
		case m.SameAnswers:
		case m.Exposed && s.waited(StepRedirect, status.Now):
			exposed = append(exposed, string(m.Node))
		case s.run.Database != "" && s.waited(StepRedirect, status.Now):
			behind = append(behind, string(m.Node))
		default:
			late = append(late, words.Message{Text: string(m.Node) + " still has other answers", Remedy: "see pharos cluster status"})
		}
	}
	beside := s.describe(status, s.besideTarget)
	if !s.waitedFor(s.targetTimeout(), StepRedirect, status.Now) { // the regular checks may not have found the target up yet
		late = append(late, beside...)
	}
	answered := s.agreement(status, len(status.Members)-len(unreachable)-len(waiting)-len(exposed)-len(behind))
	c := join(answered, ": ", append(s.checkEach(ctx), unmet(late, "", "")))
	c.Failed, c.Detected = outageSince(status, s.plan.Services, s.run.From)
	if c.Met {
		c.Elsewhere = s.elsewhere(status)
		overridden := words.Each(checkStep(s).overridden(status), words.Obstacle.String)
		c.Diverted = len(exposed)+len(behind)+len(overridden) > 0
		c.Partial = c.Partial || c.Diverted || len(unreachable)+len(beside) > 0
		c.Text += words.Prefix("; unreachable: ", strings.Join(unreachable, ", ")) +
			words.Prefix("; waiting for peers: ", strings.Join(waiting, ", ")) +
			words.Prefix("; still with other answers: ", strings.Join(behind, ", ")) +
			words.Prefix("; exposed, with other answers: ", strings.Join(exposed, ", ")) + words.Prefix("; ", strings.Join(overridden, "; "))
	}
	return c
}

// agreement says that a number of nodes have the answers of this node.
func (s redirectStep) agreement(status policy.Status, nodes int) string {
	all := len(status.Members)
	switch {
	case len(s.plan.Services) == 0 && all == 1:
		return s.condition()
	case len(s.plan.Services) == 0:
		return fmt.Sprintf("%d of %d nodes have the same answers", nodes, all)
	case all == 1:
		return "the only node answers " + s.answers(status)
	}
	return fmt.Sprintf("%d of %d nodes answer %s", nodes, all, s.answers(status))
}

// answers describes the answers of this node, such as "shop, pay with city-a; mail with city-b".
func (s redirectStep) answers(status policy.Status) string {
	var order []string
	services := map[string][]policy.ServiceID{}
	for _, id := range s.plan.Services {
		sites := words.And(answeredSites(service(status, id)))
		if services[sites] == nil {
			order = append(order, sites)
		}
		services[sites] = append(services[sites], id)
	}
	return strings.Join(words.Each(order, func(sites string) string { return NameServices(services[sites]) + " with " + sites }), "; ")
}

// elsewhere returns the answered sites of the services whose answers lack the target; nil if there are none.
func (s redirectStep) elsewhere(status policy.Status) (all map[policy.ServiceID][]policy.SiteID) {
	for _, id := range s.plan.Services {
		if sites := answeredSites(service(status, id)); !slices.Contains(sites, s.run.To) {
			if all == nil {
				all = map[policy.ServiceID][]policy.SiteID{}
			}
			all[id] = sites
		}
	}
	return all
}

// answeredSites returns the sites with an address in an answer of a service, sorted.
func answeredSites(v policy.ServiceStatus) (sites []policy.SiteID) {
	for _, e := range v.Endpoints {
		for _, n := range v.Names {
			if slices.ContainsFunc(slices.Concat(n.A, n.AAAA), func(a string) bool { return slices.Contains(e.Addresses, a) }) {
				sites = append(sites, e.Sites...)
			}
		}
	}
	slices.Sort(sites)
	return slices.Compact(sites)
}

// besideTarget reports whether a service can use the target, but is answered with other sites only.
func (x *execution) besideTarget(v policy.ServiceStatus) bool {
	usable := func(e policy.EndpointStatus) bool { return e.Eligible && slices.Contains(e.Sites, x.run.To) }
	return slices.ContainsFunc(v.Endpoints, usable) && !slices.Contains(answeredSites(v), x.run.To)
}

// lacksChoice reports whether a service in the metro of the target needs an order that names the target.
func (x *execution) lacksChoice(v policy.ServiceStatus) bool {
	return v.ChosenSite != x.run.To && x.besideTarget(v)
}

// describe returns the answered sites of the services that match.
func (s redirectStep) describe(status policy.Status, match func(policy.ServiceStatus) bool) (list []words.Message) {
	for _, id := range s.plan.Services {
		if v := service(status, id); match(v) {
			list = append(list, words.Plainf("%s is answered with %s", id, words.And(answeredSites(v))))
		}
	}
	return abridge(list)
}

// redirectTimeout limits the wait for exposed nodes, so that an intruder can't stop a run. It also limits
// the wait of a rescue for the last load balancers of a service. A run within a pair waits no longer for
// any node, because the voters can't repair the pair meanwhile.
const redirectTimeout = 10 * time.Second

// targetTimeout limits the wait for the target while another site of its metro serves the clients. After a restore of
// served files, that site has the former ones, and their copy follows the service as soon as this step ends.
func (x *execution) targetTimeout() time.Duration {
	if x.plan.servedFiles() != nil {
		return time.Minute
	}
	return redirectTimeout
}

func (x *execution) waited(step Step, now time.Time) bool {
	return x.waitedFor(redirectTimeout, step, now)
}

func (x *execution) waitedFor(limit time.Duration, step Step, now time.Time) bool {
	r := x.run.record(step)
	return r != nil && now.Sub(r.Started) >= limit
}

// otherAnswers describes the services that are not answered with the target, or only by an override.
func (x *execution) otherAnswers(status policy.Status) []words.Message {
	var list []words.Message
	for _, id := range x.plan.Services {
		names := answeredElsewhere(status, id, x.run.To)
		active, target := service(status, id).ActiveMetro, metro(status, x.run.To)
		if !x.run.Planned() && active == target { // a rescue only warns of overrides
			names = slices.DeleteFunc(names, func(n policy.NameStatus) bool { return n.Override != "" })
		}
		switch {
		case len(names) > 0:
			list = append(list, words.Plainf("%s is answered with %s", id, names[0].Answer))
		case active != "" && active != target: // after the override, it would leave its data
			list = append(list, words.Plainf("the active metro of %s is %s", id, active))
		}
	}
	return abridge(list)
}

// answeredElsewhere returns the names of a service that are not answered with a site's metro alone.
func answeredElsewhere(s policy.Status, id policy.ServiceID, site policy.SiteID) (names []policy.NameStatus) {
	v := service(s, id)
	var right []string
	for _, e := range v.Endpoints {
		if slices.ContainsFunc(e.Sites, func(at policy.SiteID) bool { return metro(s, at) == metro(s, site) }) {
			right = append(right, e.Addresses...)
		}
	}
	for _, n := range v.Names {
		if addresses := slices.Concat(n.A, n.AAAA); n.Fail || len(addresses) == 0 || !subset(addresses, right) {
			names = append(names, n)
		}
	}
	return names
}

func (s redirectStep) apply(ctx context.Context) error {
	status, err := s.cluster.State(ctx)
	if err == nil {
		err = s.actions.apply(ctx)
	}
	if err == nil && len(s.otherAnswers(status))+len(s.describe(status, s.lacksChoice))+len(s.undeclared(status)) > 0 {
		_, err = s.cluster.Failover(ctx, s.redirection(status, false))
	}
	return err
}

// unmoved returns the services that need the order of this step.
func (x *execution) unmoved(status policy.Status) []policy.ServiceID {
	return slices.DeleteFunc(slices.Clone(x.plan.Services), func(id policy.ServiceID) bool {
		v := service(status, id)
		return v.ActiveMetro == metro(status, x.run.To) && !x.lacksChoice(v)
	})
}

// redirection returns the order of this step. Without quorum, it declares unreachable sites lost.
func (x *execution) redirection(status policy.Status, dryRun bool) Redirection {
	r := Redirection{Services: x.plan.Services, To: x.run.To, Author: x.run.Author, Reason: x.run.Reason + " (" + x.run.ID + ")", DryRun: dryRun}
	// The order for a service that has moved already would be rejected, and hold up the others.
	if rest := x.unmoved(status); len(rest) > 0 {
		r.Services = rest
	}
	if !x.run.Planned() && !status.HasQuorum && len(r.Services) > 0 {
		r.Lost = unreachableSites(status)
	}
	return r
}
