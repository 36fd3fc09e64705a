package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// planPart executes runs of disaster-recovery plans, if this node has the role plan. Other nodes only
// show them.
func (n *Node) planPart(b *builder) (part, error) {
	n.plans = plan.New(b.settings.Plans, n.planCluster(), n.log.With("part", "plan"))
	p := part{
		name: "plan",
		fixed: func(s *config.Settings) []setting {
			return []setting{{"the node's role plan", s.Node.Roles.Plan}}
		},
		apply: infallible(func(s *config.Settings) { n.plans.Reconfigure(s.Plans) }),
	}
	if b.settings.Node.Roles.Plan {
		p.run = n.plans.Run
		p.report = func() any { return n.plans.Plans() }
		p.alarms = func() []policy.AlarmStatus {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			return n.plans.Alarms(ctx)
		}
	}
	return n.supervised(p), nil
}

// DryRunPlan implements api.PlanBackend.
func (n *Node) DryRunPlan(ctx context.Context, q plan.Request) (plan.GroupForecast, error) {
	if err := n.executesPlans(); err != nil {
		return plan.GroupForecast{}, err
	}
	f, err := n.plans.DryRunGroup(ctx, q)
	return f, planError(err)
}

// StartPlan implements api.PlanBackend.
func (n *Node) StartPlan(ctx context.Context, q plan.Request) (plan.GroupRun, error) {
	if err := n.executesPlans(); err != nil {
		return plan.GroupRun{}, err
	}
	g, err := n.plans.StartGroup(ctx, q)
	if err == nil {
		n.record(context.WithoutCancel(ctx), cluster.Record{Who: q.Author, What: "plan", Subject: g.Verb() + " " + g.Name() + " (" + g.ID + ")", Why: auditReason(q.Reason, g.SkipApprovals)})
	}
	return g, planError(err)
}

// CommandPlan implements api.PlanBackend.
func (n *Node) CommandPlan(ctx context.Context, c plan.Command) error {
	if err := n.acceptsOrders(); err != nil {
		return err
	}
	err := n.plans.Command(ctx, c) // first, so that no record of a drill can block a real run
	if errors.Is(err, plan.ErrUnknown) {
		err = n.commandDrill(ctx, c, err)
	}
	if err == nil {
		r := cluster.Record{Who: c.Author, What: "plan", Subject: c.Action + " " + c.Run, Why: auditReason(c.Reason, c.SkipApprovals)}
		if c.Question != nil {
			r.After = fmt.Sprint(c.Question.Sentences())
		}
		n.record(ctx, r)
	}
	return planError(err)
}

func auditReason(reason string, skipsApprovals bool) string {
	if skipsApprovals {
		return strings.TrimSpace(reason + " (break-glass " + policy.RuleApprovals + ")")
	}
	return reason
}

// Plans implements api.PlanBackend.
func (n *Node) Plans(ctx context.Context) (api.Plans, error) {
	runs, err := n.plans.RunsAndRequests(ctx)
	var status policy.Status
	if err == nil && len(n.state().running.settings.Plans.Plans) > 0 {
		status, err = n.decision(ctx)
	}
	all := api.Plans{Plans: n.planOverviews(status), Runs: runs}
	return all, cmp.Or(err, n.addDrills(ctx, &all, status))
}

// planOverviews returns the plans with their newest dry run, and the failures that outdate it.
func (n *Node) planOverviews(status policy.Status) []plan.Overview {
	plans := newestChecks(n.plans.Plans(), n.reports.sections[[]plan.Overview]("plan"))
	databases := n.databases()
	for i, p := range plans {
		plans[i].Outdated = p.Failure(status, databases)
	}
	return plans
}

// newestChecks returns the plans with the newest regular dry run of any node. Only nodes with the role plan check them.
func newestChecks(plans []plan.Overview, others []section[[]plan.Overview]) []plan.Overview {
	for _, s := range others {
		for _, other := range s.Value {
			i := slices.IndexFunc(plans, func(p plan.Overview) bool { return p.Name == other.Name })
			if i >= 0 && other.Checked.After(plans[i].Checked) {
				plans[i].Checked, plans[i].Obstacles = other.Checked, other.Obstacles
			}
		}
	}
	return plans
}

func (n *Node) executesPlans() error {
	set := n.state().running.settings
	if set.Node.Roles.Plan {
		return nil
	}
	return api.ErrConflict.Errorf("node %s does not have the role plan: run the command on %s", set.Node.Name, planNodes(set.Plans))
}

func planNodes(c plan.Config) string {
	if len(c.Nodes) == 0 {
		return "a node with that role (nodes.NAME.roles)"
	}
	text := string(c.Nodes[0].Name)
	for _, m := range c.Nodes[1:] {
		text += " or " + string(m.Name)
	}
	return text
}

// planError adds the status code of an error.
func planError(err error) error {
	for known, status := range map[error]api.ErrorKind{plan.ErrUnknown: api.ErrNotFound, plan.ErrInvalid: api.ErrInvalid, plan.ErrConflict: api.ErrConflict} {
		if errors.Is(err, known) {
			return status.Errorf("%w", err)
		}
	}
	return err
}
