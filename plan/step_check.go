package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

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
	compared, comparing := s.compare(ctx) // before assess, whose locks would hold up an automatic failover
	if comparing != nil {
		return *comparing
	}
	status, err := s.cluster.State(ctx)
	if err != nil {
		return unchecked(err)
	}
	found, err := s.assess(ctx, status)
	if err != nil {
		return unchecked(err)
	}
	found.obstacles, found.warnings = append(found.obstacles, compared.obstacles...), append(found.warnings, compared.warnings...)
	all := s.obstacles(ctx, status, found)
	// Within a pair, an earlier owner or the voters may have opened the target without a record. The run completes that.
	completes := s.run.Database != "" && s.run.targetMayBeOpen()
	arrived := !found.elsewhere && !completes && !s.unprotected(ctx)
	if arrived {
		there := fmt.Sprintf("%s already runs at %s", s.run.Objects(), s.run.To)
		all = []words.Obstacle{words.NewObstacle(there, "to return, run "+s.run.reverse().command()).VitalIf(true)}
	}
	obstacles, warnings := s.run.weigh(all)
	found.warnings = slices.Concat(warnings, found.warnings, s.laterWaits(ctx))
	if len(obstacles) > 0 {
		c := unmet(obstacles, "", "")
		c.Obstacles, c.Warnings, c.arrived = c.reasons, found.warnings, arrived
		return c
	}
	for i, l := range found.question.Losses {
		otherDay := l.Since.UTC().Format(time.DateOnly) != s.run.Started.UTC().Format(time.DateOnly)
		found.question.Losses[i].OtherDay = l.OtherDay || otherDay && !l.Since.IsZero()
	}
	found.question.Lost = s.redirection(status, true).Lost
	if s.run.Planned() {
		found.question = Question{Statements: found.question.Statements}
	}
	found.question.Warnings, found.question.Method, found.question.Group = found.warnings, s.method(), s.run.groupID()
	if c := s.ask(found.question); c != nil {
		c.Warnings, c.restores, c.expected = found.warnings, found.restores, found.expected
		if s.run.Planned() {
			c.Text += words.Prefix(" that ", words.And(words.Each(found.question.Statements, Statement.String)))
		}
		return *c
	}
	if found.delay != "" {
		return Condition{Text: found.delay, Warnings: found.warnings}
	}
	failed, detected := outageSince(status, s.plan.Services, s.run.From)
	text := strings.Join(append([]string{"no obstacles" + compared.evidence}, found.warnings...), ". Warning: ")
	return Condition{Met: true, Text: text, Warnings: found.warnings, Failed: failed, Detected: detected, restores: found.restores, expected: found.expected}
}

// weigh returns the obstacles that stop a run, and those that are only warnings.
func (r *Run) weigh(all []words.Obstacle) (obstacles []words.Message, warnings []string) {
	for _, o := range all {
		if r.Planned() || o.Vital() {
			obstacles = append(obstacles, o.Message())
		} else {
			warnings = append(warnings, o.String())
		}
	}
	return obstacles, warnings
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
		all.restores, all.expected = append(all.restores, a.restores...), append(all.expected, a.expected...)
		all.delay = cmp.Or(all.delay, a.delay)
		all.obstacles, all.warnings = append(all.obstacles, a.obstacles...), append(all.warnings, a.warnings...)
	}
	return all, nil
}

// obstacles returns the obstacles of the cluster, of the resources and of the services.
func (s checkStep) obstacles(ctx context.Context, status policy.Status, resources assessment) []words.Obstacle {
	var list []words.Obstacle
	if s.run.Planned() && !status.HasQuorum {
		list = append(list, words.NewObstacle(status.Quorum, "see pharos cluster status. If the source is lost, see "+s.run.costWithoutSource()))
	}
	if slices.ContainsFunc(status.Sites, func(site policy.SiteStatus) bool { return site.Site == s.run.To && site.Lost }) {
		list = append(list, words.NewObstacle(fmt.Sprintf("%s is declared lost", s.run.To), fmt.Sprintf("run pharos site readmit %s --reason %s", s.run.To, s.run.quotedReason())).VitalIf(true))
	}
	list = slices.Concat(list, s.switchoverObstacles(status), resources.obstacles)
	if s.run.Planned() && !resources.needed && !s.run.startSkipped() {
		list = append(list, s.unhealthy(status)...)
	}
	if s.run.Planned() {
		list = append(list, s.laterObstacles(status)...)
	}
	list = slices.Concat(list, s.closedBalancers(ctx), s.overridden(status))
	if len(s.otherAnswers(status)) == 0 {
		return list
	}
	if err := s.tryOrders(ctx, status); err != nil {
		list = append(list, s.rejectedOrder(err).VitalIf(len(s.unmoved(status)) > 0))
	}
	return list
}

// tryOrders returns the error of a dry run of the orders of the step redirect. status can be seconds old, and the run
// of another plan may have declared the same sites lost since.
func (s checkStep) tryOrders(ctx context.Context, status policy.Status) error {
	orders := s.redirection(status, true)
	_, err := s.cluster.Failover(ctx, orders)
	if err == nil || len(orders.Lost) == 0 {
		return err
	}
	if status, err = s.cluster.State(ctx); err == nil {
		_, err = s.cluster.Failover(ctx, s.redirection(status, true))
	}
	return err
}

// rejectedOrder returns the obstacle that the order of the step redirect would fail.
func (s checkStep) rejectedOrder(err error) words.Obstacle {
	switch rule, broken := errors.AsType[*policy.Refusal](err); {
	case !broken:
		return words.NewObstacle(err.Error(), "see pharos status")
	case rule.Remedy != nil:
		return words.NewObstacle(err.Error(), "run "+s.cluster.CommandLine(*rule.Remedy))
	}
	return words.NewObstacle(err.Error(), "repair the endpoints, or change the rule in the section safety and run pharos reload")
}

// closedBalancers returns the reasons for which the step start would wait forever.
func (s checkStep) closedBalancers(ctx context.Context) []words.Obstacle {
	if len(s.work(StepStart).actions) > 0 || s.run.startSkipped() {
		return nil
	}
	refused, servesAll := s.tryBalancers(ctx)
	remedy := "start that load balancer. If it listens only after the move, give the plan hooks.start, and skip the step start"
	if !s.run.Planned() {
		if servesAll { // that is enough for a rescue
			return nil
		}
		remedy = "start that load balancer, or the step start waits. If it needs its database to start, skip that step with pharos plan resume --skip"
	}
	return words.Each(refused, func(text string) words.Obstacle { return words.NewObstacle(text, remedy) })
}

// laterObstacles returns the reasons for which the step redirect would wait forever.
func (s checkStep) laterObstacles(status policy.Status) []words.Obstacle {
	var list []words.Obstacle
	for _, m := range status.Members {
		compared := m.Reachable && !m.Exposed && !m.WaitingForPeers
		differs := !m.SameAnswers && !m.SameConfig
		// A run lowers the TTL at its start, so that answers differ for a moment.
		dryRun := s.owns == nil
		if dryRun && compared && differs {
			list = append(list, words.NewObstacle(fmt.Sprintf("%s has another configuration and other answers", m.Node), "install the same file on all nodes, and run pharos reload there"))
		}
	}
	return list
}

// overridden returns the names that an override would keep away from the target.
func (s checkStep) overridden(status policy.Status) []words.Obstacle {
	var list []words.Obstacle
	for _, id := range s.plan.Services {
		for _, n := range answeredElsewhere(status, id, s.run.To) {
			if n.Override != "" {
				list = append(list, words.NewObstacle(fmt.Sprintf("an override answers %s with %s, also after the run", n.Name, n.Answer), "see pharos override list"))
			}
		}
	}
	return list
}

// unhealthy returns the services that do not work at the target. IPv6 counts too, because
// the step verify of a planned run needs both families.
func (s checkStep) unhealthy(status policy.Status) []words.Obstacle {
	var list []words.Obstacle
	for _, id := range s.plan.Services {
		state := "unhealthy"
		since, _ := failedSince(status, []policy.ServiceID{id}, []policy.SiteID{s.run.To})
		if since.IsZero() {
			state = "unhealthy over IPv6"
			since, _ = failedOver(policy.IPv6, status, []policy.ServiceID{id}, []policy.SiteID{s.run.To})
		}
		if !since.IsZero() {
			list = append(list, words.NewObstacle(fmt.Sprintf("%s is %s at %s since %s", id, state, s.run.To, timeOfDay(since)), "see pharos status "+string(id)))
		}
	}
	return list
}

// unprotected reports whether an unplanned run can make missing copies, and no other run does.
func (s checkStep) unprotected(ctx context.Context) bool {
	all, err := readRecords(ctx, s.cluster)
	other := func(r Run) bool { return r.ID != s.run.ID && r.sameObject(s.run.Request) && !r.State.Final() }
	if err != nil || s.run.Planned() || slices.ContainsFunc(all.runs, other) {
		return false
	}
	return protectStep(s.work(StepProtect)).check(ctx).Change != ""
}
