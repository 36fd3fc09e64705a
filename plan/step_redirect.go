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
	return fmt.Sprintf("all nodes answer %s with %s", words.Join(s.plan.Services, ", "), s.run.To)
}

func (s redirectStep) check(ctx context.Context) Condition {
	status, err := s.cluster.State(ctx)
	if err != nil {
		return unchecked(err)
	}
	if other := s.otherAnswers(status); len(other) > 0 {
		return unmet(other, "", fmt.Sprintf("fail over to metro %s", metro(status, s.run.To)))
	}
	var late, unreachable, exposed []string
	for _, m := range status.Members {
		switch {
		case !m.Reachable:
			unreachable = append(unreachable, string(m.Node))
		case m.SameAnswers, m.WaitingForPeers:
		case m.Exposed && s.waitedForExposed(status.Now):
			exposed = append(exposed, string(m.Node))
		default:
			late = append(late, fmt.Sprintf("%s still has other answers", m.Node))
		}
	}
	answered := fmt.Sprintf("%d of %d nodes answer %s with %s", len(status.Members)-len(unreachable)-len(exposed), len(status.Members), words.Join(s.plan.Services, ", "), s.run.To)
	c := join(answered, ": ", append(s.checkEach(ctx), unmet(late, "", "")))
	c.Failed, c.Detected = failedSince(status, s.plan.Services, s.run.From)
	if c.Met && len(unreachable) > 0 {
		c.Partial = true
		c.Text += "; unreachable: " + strings.Join(unreachable, ", ")
	}
	if c.Met && len(exposed) > 0 {
		c.Partial = true
		c.Text += "; exposed, with other answers: " + strings.Join(exposed, ", ")
	}
	return c
}

// exposedPatience limits the wait for exposed nodes, so that an intruder can't stop a run.
const exposedPatience = 10 * time.Second

func (s redirectStep) waitedForExposed(now time.Time) bool {
	r := s.run.record(StepRedirect)
	return r != nil && now.Sub(r.Started) >= exposedPatience
}

// otherAnswers describes the services that are not answered with the target.
func (x *execution) otherAnswers(status policy.Status) []string {
	var list []string
	for _, id := range x.plan.Services {
		if names := answeredElsewhere(status, id, x.run.To); len(names) > 0 {
			list = append(list, string(id)+" is answered with "+names[0].Answer)
		}
	}
	return list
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
	if err == nil && len(s.otherAnswers(status)) > 0 {
		_, err = s.cluster.Failover(ctx, s.redirection(status, false))
	}
	return err
}

// redirection returns the order of this step. Without quorum, it declares unreachable sites lost.
func (x *execution) redirection(status policy.Status, dryRun bool) Redirection {
	r := Redirection{Services: x.plan.Services, To: x.run.To, Author: x.run.Author, Reason: x.run.Reason + " (" + x.run.ID + ")", DryRun: dryRun}
	// The order for a service that has moved already would be rejected, and hold up the others.
	moved := func(id policy.ServiceID) bool { return service(status, id).ActiveMetro == metro(status, x.run.To) }
	if rest := slices.DeleteFunc(slices.Clone(r.Services), moved); len(rest) > 0 {
		r.Services = rest
	}
	if !x.run.Planned() && !status.HasQuorum {
		r.Lost = unreachableSites(status)
	}
	return r
}
