package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// replicatePart copies datasets, if this node has the role replicate. Nodes without it only show the state that the
// others report.
func (n *Node) replicatePart(b *builder) (part, error) {
	r := replication.New(b.settings.Replication, n.log.With("part", "replicate"))
	n.replicator = r
	p := part{
		name: "replicate",
		fixed: func(s *config.Settings) []setting {
			return []setting{{"the node's role replicate", s.Node.Roles.Replicate}}
		},
		apply: infallible(func(s *config.Settings) { r.Reconfigure(s.Replication) }),
		alarms: func() []policy.AlarmStatus {
			own := r.Status()
			all := n.newestReplication(own)
			return slices.Concat(slotAlarms(own), foreignAlarms(all), replicationAlarms(all, clock()))
		},
		metrics: func(out scrape) { replicationMetrics(n.newestReplication(r.Status()), clock(), out) },
		report:  func() any { return ownReplication(r.Status(), string(b.settings.Node.Name)) },
	}
	if b.settings.Node.Roles.Replicate {
		p.run = r.Run
		p.capabilities = []cap.Value{cap.DAC_READ_SEARCH} // a reload may add recovery points of files of other users
	}
	return p, nil
}

// ownReplication returns the states that this node publishes: as the owner, or because there is none.
func ownReplication(all []replication.Status, node string) []replication.Status {
	own := []replication.Status{}
	for _, s := range all {
		if s.Owner == node || s.Owner == "" && !s.Read.IsZero() {
			own = append(own, s.Brief())
		}
	}
	return own
}

// Replication returns the state of each dataset at each target, from the node that knows it best.
func (n *Node) Replication(context.Context) ([]replication.Status, error) {
	all := n.newestReplication(n.replicator.Status())
	n.replicator.AddKeys(all, n.recoveryKeys())
	return all, nil
}

// newestReplication replaces states of this node by newer ones from the reports of the others.
func (n *Node) newestReplication(own []replication.Status) []replication.Status {
	var others [][]replication.Status
	for _, s := range sections[[]replication.Status](&n.reports, "replicate") {
		others = append(others, s.Value)
	}
	return replication.Newest(own, others...)
}

var (
	descRPO           = desc("replication_rpo_seconds", "Time for which changes would be lost if the source were destroyed now.", "dataset", "target")
	descRPOGoal       = desc("replication_rpo_goal_seconds", "Longest time for which changes may be lost.", "dataset", "target")
	descBacklog       = desc("replication_backlog_objects", "Objects of the current run that are not copied yet.", "dataset", "target")
	descBacklogBytes  = desc("replication_backlog_bytes", "Bytes of the current run that are not copied yet.", "dataset", "target")
	descFailedObjects = desc("replication_failed_objects", "Objects that the last run could not copy.", "dataset", "target")
	descReplication   = desc("replication_state", "1 for the current state.", "dataset", "target", "state")
)

// replicationMetrics sends the metrics of all datasets. All nodes have them, so that they remain if the owner dies. After
// a change of the direction, two states may have the same target until the older one is updated. Only the newer one counts.
func replicationMetrics(all []replication.Status, now time.Time, out scrape) {
	sent := map[[2]string]bool{}
	for _, s := range slices.SortedStableFunc(slices.Values(all), func(a, b replication.Status) int { return b.Read.Compare(a.Read) }) {
		key := [2]string{s.Dataset, s.Target}
		if sent[key] {
			continue
		}
		sent[key] = true
		if rpo, known := s.RPO(now); known {
			out.gauge(descRPO, rpo.Seconds(), s.Dataset, s.Target)
		}
		if s.Goal > 0 {
			out.gauge(descRPOGoal, s.Goal.Seconds(), s.Dataset, s.Target)
		}
		out.gauge(descBacklog, float64(s.Objects), s.Dataset, s.Target)
		out.gauge(descBacklogBytes, float64(s.Bytes), s.Dataset, s.Target)
		failed := 0
		if s.Failed != nil {
			failed = s.Failed.Count
		}
		out.gauge(descFailedObjects, float64(failed), s.Dataset, s.Target)
		out.gauge(descReplication, 1, s.Dataset, s.Target, string(s.Condition))
	}
}

// OrderReplication runs, pauses, resumes or reverses a dataset.
func (n *Node) OrderReplication(ctx context.Context, dataset string, o api.ReplicationOrder, author string) error {
	err := n.orderReplication(ctx, dataset, o)
	switch {
	case errors.Is(err, replication.ErrUnknown):
		return fmt.Errorf("%w: %w", api.ErrNotFound, err)
	case errors.Is(err, replication.ErrPartial), errors.Is(err, replication.ErrElsewhere):
		err = fmt.Errorf("%w: %w", api.ErrConflict, err)
	}
	if err != nil && !errors.Is(err, replication.ErrPartial) {
		return err
	}
	text := o.Action + " " + dataset
	if o.Source != "" {
		text += " --from " + o.Source
	}
	if o.Target != "" {
		text += " --to " + o.Target
	}
	if o.Full {
		text += " --full"
	}
	if o.Accept {
		text += " --accept"
	}
	if o.Discard {
		text += " --discard"
	}
	n.record(ctx, cluster.Record{Who: author, What: "replication", Subject: text})
	return err
}

func (n *Node) orderReplication(ctx context.Context, dataset string, o api.ReplicationOrder) error {
	if o.Action == "reverse" {
		_, err := n.replicator.SetSource(ctx, dataset, o.Source)
		return err
	}
	return n.replicator.Order(ctx, dataset, o.Target, func(to *replication.Orders) {
		switch o.Action {
		case "run":
			to.Run++
			to.Full, to.Accept, to.Discard = o.Full, o.Accept, o.Discard
		case "pause":
			to.Paused = true
		case "resume":
			to.Paused = false
		}
	})
}

// replicationAlarms returns the alarms of all datasets. All nodes report them, so that they remain if the owner of a dataset
// dies: it may have been the only node that can copy.
func replicationAlarms(all []replication.Status, now time.Time) []policy.AlarmStatus {
	var alarms []policy.AlarmStatus
	for _, s := range all {
		if s.Condition == replication.Unknown {
			continue
		}
		a := policy.AlarmStatus{
			Severity: policy.Warning, Cause: "replication/" + s.Dataset + "/" + s.Target, Shared: true, Stage: 1, Since: s.Troubled, Command: "pharos replication status " + s.Dataset,
		}
		name := fmt.Sprintf("replication of %s to %s", s.Dataset, s.Target)
		rpo, _ := s.RPO(now)
		goal := s.Goal
		result := s.Condition
		if result == replication.Copying { // another attempt does not resolve the alarm
			result = s.Previous
		}
		switch {
		case result == replication.Held:
			a.Code, a.Title, a.Detail = policy.AlarmCopyBlocked, name+" is blocked", s.Reason
			a.Command = blockedCommand(s)
		case result == replication.Failing:
			a.Code, a.Title, a.Detail = policy.AlarmCopyFailing, name+" fails", s.Reason
		case !s.LostLog().IsZero():
			a.Code, a.Title, a.Separator = policy.AlarmLogGap, name+": the log of the database has a gap", " "
			a.Detail = "from " + s.LostLog().UTC().Format(time.DateTime) + " on until a new base backup is complete"
			a.Since = s.LostLog()
		case s.Missed(now):
			a.Code, a.Title = policy.AlarmCopyLate, name+" is late"
			a.Since = s.CompleteTo.Add(goal)
		case s.Unverified != nil:
			a.Code, a.Title, a.Separator = policy.AlarmCopyUnverified, name+": the last full run could not verify all data", " "
			a.Detail = fmt.Sprintf("(%d failed), so the source or the copy may be damaged", s.Unverified.Count)
			a.Since = s.Full
		case s.Endangered(now):
			a.Code, a.Title = policy.AlarmCopyAtRisk, fmt.Sprintf("%s will miss its goal of %s at the current rate", name, api.Duration(goal))
			a.Stage, a.Since = 0, s.Started // it has not missed its goal yet
		default:
			continue
		}
		if s.Missed(now) {
			a.Stage = 2
			if a.Detail == "" {
				a.Separator = " "
			}
			a.Detail = strings.TrimSpace(fmt.Sprintf("%s (changes of %s would be lost, the goal is %s)", a.Detail, words.Duration(rpo), api.Duration(goal)))
		}
		alarms = append(alarms, a)
	}
	return alarms
}

// foreignAlarms returns the alarms about targets to which other programs have written.
func foreignAlarms(all []replication.Status) []policy.AlarmStatus {
	var alarms []policy.AlarmStatus
	for _, s := range all {
		if s.Foreign == nil {
			continue
		}
		alarms = append(alarms, policy.AlarmStatus{
			Code: policy.AlarmForeignWrites, Severity: policy.Warning, Cause: "replication-foreign/" + s.Dataset + "/" + s.Target, Shared: true, Stage: 1, Command: s.ReverseCommand(),
			Title:  fmt.Sprintf("another program wrote to the copy of %s in %s (objects kept: %d)", s.Dataset, s.Target, s.Foreign.Count),
			Detail: "if the application uses that store now, make it the source",
		})
	}
	return alarms
}

// blockedCommand returns the command that lists the changes which block a copy, or the reason if there are none.
func blockedCommand(s replication.Status) string {
	if s.Overwrites+s.Deletes == 0 {
		return "pharos replication status " + s.Dataset
	}
	return fmt.Sprintf("pharos replication run %s --to %s --dry-run", s.Dataset, s.Target)
}

// slotAlarms returns the alarms about the log that PostgreSQL servers retain because it is not stored.
func slotAlarms(all []replication.Status) []policy.AlarmStatus {
	const gib = 1 << 30
	var alarms []policy.AlarmStatus
	for _, s := range all {
		a := policy.AlarmStatus{Severity: policy.Warning, Cause: "replication-slot/" + s.Dataset + "/" + s.Target, Shared: true, Command: "pharos replication status " + s.Dataset}
		switch {
		case s.Slot == nil:
			continue
		case !s.Slot.Dropped.IsZero():
			a.Code, a.Stage, a.Since = policy.AlarmLogDropped, 1, s.Slot.Dropped
			a.Title = fmt.Sprintf("the log of database %s is no longer retained for %s", s.Dataset, s.Target)
			a.Separator, a.Detail = ", ", "because slot_limit was reached: a new base backup follows when the store is reachable"
		case s.Slot.Retained > s.Slot.Limit/2:
			a.Code = policy.AlarmLogRetained
			a.Title = fmt.Sprintf("the server of database %s retains %.1f GiB of log that is not stored in %s", s.Dataset, float64(s.Slot.Retained)/gib, s.Target)
			a.Detail = fmt.Sprintf("at %.0f GiB it is deleted, and a new base backup is needed", float64(s.Slot.Limit)/gib)
		default:
			continue
		}
		alarms = append(alarms, a)
	}
	return alarms
}
