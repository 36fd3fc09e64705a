package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// drillPart executes the drills of this node, if it has the role replicate. All nodes show drills and
// raise their alarms, also while the node of a drill is down.
func (n *Node) drillPart(b *builder) (part, error) {
	m := drill.New(b.settings.Drills, drill.Cluster{Entries: n.drillEntries, Store: n.storeDrill, Runs: n.plans.Runs, Dataset: n.replicator.Dataset}, n.log.With("part", "drill"))
	n.drills = m
	p := part{
		name:  "drill",
		apply: infallible(func(s *config.Settings) { m.Reconfigure(s.Drills) }),
		alarms: func() []policy.AlarmStatus {
			if len(n.state().running.settings.Drills.Plans) == 0 {
				return nil
			}
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			return m.Alarms(ctx, func(node policy.NodeID) (since time.Time, gone bool) {
				status, err := n.decision(ctx)
				if i := slices.IndexFunc(status.Members, func(m policy.MemberStatus) bool { return m.Node == node }); i >= 0 {
					since = status.Members[i].Since
				}
				return since, err == nil && !reachable(status, node)
			})
		},
		metrics: n.drillMetrics,
	}
	if b.settings.Node.Roles.Replicate {
		p.stopWithin = stopWithin
		p.run = func(ctx context.Context) error {
			select {
			case <-n.loop.startupDone: // the peers may have newer drills and runs
				return m.Run(ctx)
			case <-ctx.Done():
				return nil
			}
		}
	}
	if os.Getuid() == 0 && b.settings.Drills.Executes() {
		// The kernel asks for the first to map user 0. Root restores files with their owners, and then takes them back.
		p.capabilities = []cap.Value{cap.SETFCAP, cap.CHOWN, cap.DAC_OVERRIDE, cap.FOWNER}
	}
	return n.supervised(p), nil
}

func (n *Node) drillEntries(ctx context.Context) ([]policy.Entry, error) {
	return n.loop.query(ctx, func(l *loop, _ time.Time) []policy.Entry { return l.stored(policy.KindDrill, policy.KindRunCommand) })
}

func (n *Node) storeDrill(ctx context.Context, r plan.Run) error {
	value, err := json.Marshal(r)
	if err != nil {
		return err
	}
	rank := uint64(r.Term)<<32 | uint64(r.Version)
	return n.storeEntry(ctx, policy.Entry{Kind: policy.KindDrill, Key: r.ID, Author: r.Author, Reason: r.Reason, Rank: rank, Value: value}, false)
}

// StartDrill implements api.DrillBackend.
func (n *Node) StartDrill(ctx context.Context, q drill.Request) (plan.Run, error) {
	set := n.state().running.settings
	p := set.Drills.Find(q.Plan)
	if p == nil {
		names := words.Each(set.Drills.Plans, func(p drill.Plan) string { return p.Name })
		return plan.Run{}, api.ErrNotFound.Errorf("the configuration has no plans.%s.drill: see docs/drills.md%s", q.Plan, words.Prefix(". These plans have a drill: ", words.And(names)))
	}
	if !set.Node.Roles.Replicate {
		return plan.Run{}, api.ErrConflict.Errorf("node %s does not have the role replicate: run the command on %s", set.Node.Name, p.Node)
	}
	if err := n.reachesDrillNode(ctx, p.Node); err != nil {
		return plan.Run{}, err
	}
	r, err := n.drills.Start(ctx, q)
	if errors.Is(err, drill.ErrRefused) {
		return r, api.ErrConflict.Errorf("%w", err)
	}
	if err == nil {
		n.record(ctx, cluster.Record{Who: q.Author, What: "plan", Subject: "drill " + q.Plan + " (" + r.ID + ")", Why: q.Reason})
	}
	return r, err
}

func (n *Node) reachesDrillNode(ctx context.Context, node policy.NodeID) error {
	status, err := n.decision(ctx)
	if err == nil && !reachable(status, node) {
		err = api.ErrConflict.Errorf("%s, the node of the drill, is unreachable: see pharos cluster", node)
	}
	return err
}

func reachable(status policy.Status, node policy.NodeID) bool {
	return node == status.Node || slices.ContainsFunc(status.Members, func(m policy.MemberStatus) bool { return m.Node == node && m.Reachable })
}

// commandDrill ends a drill. It returns unknown if the command is not about a drill.
func (n *Node) commandDrill(ctx context.Context, c plan.Command, unknown error) error {
	drills, err := n.drills.Drills(ctx)
	i := slices.IndexFunc(drills, func(r plan.Run) bool { return r.ID == c.Run })
	switch {
	case i < 0:
		return cmp.Or(err, unknown)
	case drills[i].State.Final():
		return api.ErrConflict.Errorf("drill %s has ended: %s", c.Run, drills[i].DrillResult())
	case c.Action != "abort":
		return api.ErrConflict.Errorf("a drill can only be ended: pharos plan abort %s", c.Run)
	}
	value, _ := json.Marshal(c) // plain fields
	return n.storeEntry(ctx, policy.Entry{Kind: policy.KindRunCommand, Key: c.Run, Author: c.Author, Reason: c.Reason, Value: value}, false)
}

// addDrills adds the newest drills of each plan, and their schedules. status is only needed for open drills.
func (n *Node) addDrills(ctx context.Context, all *api.Plans, status policy.Status) error {
	drills, err := n.drills.Drills(ctx)
	all.Schedules = words.Each(n.drills.Status(drills, clock()), func(s drill.Status) api.DrillStatus { return api.DrillStatus(s) })
	listed := map[string]int{}
	for _, r := range slices.Backward(drills) {
		if !r.State.Final() && status.Node != "" && !reachable(status, r.Owner) {
			r.Drill = new(*r.Drill)
			r.Drill.Unreachable = true
		}
		listed[r.Plan]++
		if listed[r.Plan] <= drill.Listed {
			all.Drills = append(all.Drills, r)
		}
	}
	slices.Reverse(all.Drills)
	if err != nil {
		return fmt.Errorf("read the drills: %w", err)
	}
	return nil
}

var (
	descDrillPassed   = desc("drill_passed", "1 if the last drill has passed, 0 if it has failed; absent before the first.", "plan")
	descDrillOverdue  = desc("drill_overdue", "1 if the result of a scheduled drill is late, otherwise 0.", "plan")
	descDrillTime     = desc("drill_last_passed_timestamp_seconds", "Time at which the last drill has passed.", "plan")
	descDrillRecovery = desc("drill_recovery_seconds", "Recovery time of the last drill that has passed.", "plan")
	descDrillDataAge  = desc("drill_data_age_seconds", "Age of the oldest data that the last drill that has passed restored.", "plan")
)

func (n *Node) drillMetrics(out scrape) {
	if len(n.state().running.settings.Drills.Plans) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	drills, err := n.drills.Drills(ctx)
	if err != nil {
		return
	}
	for _, s := range n.drills.Status(drills, clock()) {
		out.gauge(descDrillOverdue, boolValue(!s.Overdue.IsZero()), s.Plan)
		if last := plan.LastDrill(drills, s.Plan); last != nil {
			out.gauge(descDrillPassed, boolValue(last.Passed()), s.Plan)
		}
		if r := plan.LastPassed(drills, s.Plan); r != nil {
			out.gauge(descDrillTime, seconds(r.Drill.Decided), s.Plan)
			out.gauge(descDrillRecovery, r.Drill.Recovery.Seconds(), s.Plan)
			out.gauge(descDrillDataAge, r.Drill.DataAge.Seconds(), s.Plan)
		}
	}
}
