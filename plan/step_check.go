package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// checkStep finds everything that would stop the run later. It changes nothing.
type checkStep work

func (s checkStep) condition() string {
	if s.run.Planned() {
		return "both sides are ready"
	}
	return fmt.Sprintf("%s is ready", s.run.To)
}

func (s checkStep) check(ctx context.Context) Condition {
	status, err := s.cluster.State(ctx)
	if err != nil {
		return unchecked(err)
	}
	found, err := s.assess(ctx, status)
	if err != nil {
		return unchecked(err)
	}
	obstacles := s.obstacles(ctx, status, found)
	if !found.elsewhere && !s.unprotected(ctx) {
		obstacles = []string{fmt.Sprintf("%s already runs at %s: to return, run pharos %s %s", words.Join(s.plan.Services, ", "), s.run.To, s.run.opposite(), s.run.Plan)}
	}
	if len(obstacles) > 0 {
		return Condition{Text: strings.Join(obstacles, "; "), Obstacles: obstacles, Warnings: found.warnings}
	}
	found.question.Lost = s.redirection(status, true).Lost
	if c := s.ask(found.question); c != nil && !s.run.Planned() {
		c.Warnings = found.warnings
		return *c
	}
	failed, detected := failedSince(status, s.plan.Services, s.run.From)
	text := strings.Join(append([]string{"no obstacles"}, found.warnings...), ". Warning: ")
	return Condition{Met: true, Text: text, Warnings: found.warnings, Failed: failed, Detected: detected}
}

// assess returns the state of the services and of all resources together.
func (x *execution) assess(ctx context.Context, status policy.Status) (assessment, error) {
	all := assessment{elsewhere: len(x.otherAnswers(status)) > 0}
	for _, r := range x.resources {
		a, err := r.assess(ctx, status)
		if err != nil {
			return all, err
		}
		all.elsewhere, all.needed, all.question = all.elsewhere || a.elsewhere, all.needed || a.needed, all.question.and(a.question)
		all.obstacles, all.warnings = append(all.obstacles, a.obstacles...), append(all.warnings, a.warnings...)
	}
	return all, nil
}

// obstacles returns the obstacles of the cluster, of the resources and of the services.
func (s checkStep) obstacles(ctx context.Context, status policy.Status, resources assessment) []string {
	var list []string
	if s.run.Planned() && !status.HasQuorum {
		list = append(list, status.Quorum)
	}
	if slices.ContainsFunc(status.Sites, func(site policy.SiteStatus) bool { return site.Site == s.run.To && site.Lost }) {
		list = append(list, fmt.Sprintf("%s is declared lost: run pharos site readmit %s", s.run.To, s.run.To))
	}
	list = append(list, resources.obstacles...)
	if s.run.Planned() && !resources.needed {
		list = append(list, s.unhealthy(status)...)
	}
	if len(s.otherAnswers(status)) == 0 {
		return list
	}
	if s.run.Planned() {
		list = append(list, s.overridden(status)...)
	}
	if _, err := s.cluster.Failover(ctx, s.redirection(status, true)); err != nil {
		list = append(list, err.Error())
	}
	return list
}

// overridden returns the names that an override would keep away from the target.
func (s checkStep) overridden(status policy.Status) []string {
	var list []string
	for _, id := range s.plan.Services {
		for _, n := range answeredElsewhere(status, id, s.run.To) {
			if n.Override != "" {
				list = append(list, fmt.Sprintf("an override answers %s with %s, also after the run: see pharos override list", n.Name, n.Answer))
			}
		}
	}
	return list
}

// unhealthy returns the services that do not work at the target.
func (s checkStep) unhealthy(status policy.Status) []string {
	var list []string
	for _, id := range s.plan.Services {
		if since, _ := failedSince(status, []policy.ServiceID{id}, []policy.SiteID{s.run.To}); !since.IsZero() {
			list = append(list, fmt.Sprintf("%s is unhealthy at %s since %s: see pharos status %s", id, s.run.To, timeOfDay(since), id))
		}
	}
	return list
}

// unprotected reports whether an unplanned run can make missing copies, and no other run does.
func (s checkStep) unprotected(ctx context.Context) bool {
	all, err := readRecords(ctx, s.cluster)
	other := func(r Run) bool { return r.ID != s.run.ID && r.Plan == s.run.Plan && !r.State.Final() }
	if err != nil || s.run.Planned() || slices.ContainsFunc(all.runs, other) {
		return false
	}
	return protectStep(s.work(StepProtect)).check(ctx).Change != ""
}
