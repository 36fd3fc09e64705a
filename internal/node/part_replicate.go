package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/notify"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/replication"
)

// replicatePart copies datasets, if this node has the role replicate. Nodes without it only show the state that the
// others report.
func (n *Node) replicatePart(b *builder) (part, error) {
	r := replication.New(b.settings.Replication, replication.Cluster{
		Key: n.identity.key, Entries: n.directionEntries, Store: n.storeDirection, Serving: n.serving, Promoted: n.recordedPrimary, Surveys: n.surveys,
		Moving: func(ctx context.Context, service string) bool {
			return n.plans.Redirects(ctx, policy.ServiceID(service))
		},
	}, n.log.With("part", "replicate"))
	r.Clock = func() (time.Time, bool) { return n.loop.Clock.Date(clock()) }
	n.replicator = r
	p := part{
		name: "replicate",
		fixed: func(s *config.Settings) []setting {
			return []setting{{"the node's role replicate", s.Node.Roles.Replicate}}
		},
		apply: infallible(func(s *config.Settings) { r.Reconfigure(s.Replication) }),
		alarms: func() []policy.AlarmStatus {
			own := r.Status()
			return replication.Alarms(n.state().running.settings.Replication, n.newestReplication(own), own, clock())
		},
		metrics: func(out scrape) { replicationMetrics(n.newestReplication(r.Status()), clock(), out) },
		report:  func() any { return ownReplication(r.Status(), string(b.settings.Node.Name)) },
	}
	if b.settings.Node.Roles.Replicate {
		p.run = func(ctx context.Context) error {
			select {
			case <-n.loop.startupDone: // the peers may have a newer direction
				return r.Run(ctx)
			case <-ctx.Done():
				return nil
			}
		}
		p.capabilities = []cap.Value{cap.DAC_READ_SEARCH} // a reload may add recovery points of files of other users
	}
	return n.supervised(p), nil
}

// excludeWarnings warns of files that next no longer excludes. Each copy notes by itself whether it has them, so the
// first target that gets them can't tell that the next source lacks them.
func excludeWarnings(before, next *config.Settings) (all policy.Problems) {
	for _, d := range next.Replication.Datasets {
		hasThirdStore := d.Service != "" && len(d.Targets) > 1
		isFormer := func(former replication.Dataset) bool {
			return former.Name == d.Name && d.Exclude.MayInclude(former.Exclude)
		}
		if hasThirdStore && d.Deletes && slices.ContainsFunc(before.Replication.Datasets, isFormer) {
			all = append(all, policy.Problem{File: next.Path, Text: fmt.Sprintf("datasets.%s.exclude leaves out fewer files: if %s moves to a site that lacks them, "+
				"their copies in other stores go to the trash. Reload all nodes, and run 'pharos replication run %s' until all targets are in sync", d.Name, d.Service, d.Name)})
		}
	}
	return all
}

func (n *Node) directionEntries(ctx context.Context) ([]policy.Entry, error) {
	return n.loop.query(ctx, func(l *loop, _ time.Time) []policy.Entry { return l.stored(policy.KindDirection) })
}

// recordedPrimary returns the site of the recorded primary of a database, and the time of that record.
func (n *Node) recordedPrimary(ctx context.Context, database string) (site string, at time.Time) {
	for _, e := range n.primaryEntries(ctx) {
		var p replicaset.Primary
		if e.Key == database && e.Value.Decode(&p) == nil {
			return string(p.Site), e.Stamp.Time()
		}
	}
	return "", time.Time{}
}

// serving returns the site whose addresses this node answers for a service.
func (n *Node) serving(ctx context.Context, service string) replication.Serving {
	services := n.state().running.settings.Policy.Services
	i := slices.IndexFunc(services, func(s policy.Service) bool { return string(s.ID) == service })
	if i < 0 {
		return replication.Serving{}
	}
	serving, _ := n.loop.queryState(ctx, func(s *decide.State, _ time.Time) replication.Serving { // fails only while the node stops
		return replication.Serving{Site: string(s.Revision().SoleSite(services[i].Names)), Current: s.MakesMoves()}
	})
	return serving
}

// storeDirection stores an entry together with its audit record.
func (n *Node) storeDirection(ctx context.Context, e policy.Entry) error {
	e, err := n.loop.queryState(ctx, func(s *decide.State, now time.Time) policy.Entry { return s.Stamp(e, now) })
	if err == nil {
		_, err = n.commitEntries(ctx, []policy.Entry{e}, &api.OrderResult{}, []cluster.Record{{Who: e.Author, What: "replication", Subject: e.Reason}}, nil)
	}
	return err
}

// directionNotices returns the last change of the direction of each dataset. That of a dataset in needs is part of the
// move of its service.
func (n *Node) directionNotices(ctx context.Context) []notify.Notice {
	datasets := n.state().running.settings.Replication.Datasets
	if len(datasets) == 0 {
		return nil
	}
	entries, _ := n.directionEntries(ctx) // fails only while the node stops
	directions := replication.Directions(entries)
	var list []notify.Notice
	for _, d := range datasets {
		if now, changed := directions[d.Name]; changed && d.Service == "" {
			list = append(list, notify.Notice{
				Code: policy.AlarmCopyReversed, Cause: "direction/" + d.Name, Title: now.Text(d.Name), Command: "pharos replication status " + d.Name,
				Since: now.Since, Learned: replication.Learned(entries, d.Name),
			})
		}
	}
	return list
}

// ownReplication returns the states that this node publishes: as the owner, or because no node holds the lease.
func ownReplication(all []replication.Status, node string) []replication.Status {
	own := []replication.Status{}
	for _, s := range all {
		unowned := s.Owner == "" && !s.Read.IsZero()
		if s.Owner == node || s.Idle || unowned {
			own = append(own, s.Brief())
		}
	}
	return own
}

// Replication returns the state of each dataset at each target, from the node that knows it best.
func (n *Node) Replication(ctx context.Context) ([]replication.Status, error) {
	all := n.newestReplication(n.replicator.Status())
	n.replicator.AddKeys(all, n.recoveryKeys())
	drills, err := n.drills.Drills(ctx)
	for i, s := range all {
		all[i].Drilled = plan.LastRestored(drills, s.Dataset, s.Target)
	}
	return all, err
}

// newestReplication replaces states of this node by newer states from the reports of the others.
func (n *Node) newestReplication(own []replication.Status) []replication.Status {
	var others [][]replication.Status
	for _, s := range n.reports.sections[[]replication.Status]("replicate") {
		others = append(others, s.Value)
	}
	return replication.Newest(own, others...)
}

var (
	descRPO             = desc("replication_rpo_seconds", "Time for which changes would be lost if the source were destroyed now.", "dataset", "target")
	descRPOGoal         = desc("replication_rpo_goal_seconds", "Longest time for which changes may be lost.", "dataset", "target")
	descLockedUntil     = desc("replication_locked_until_timestamp_seconds", "Time before which no recovery point can be destroyed.", "dataset", "target")
	descBacklog         = desc("replication_backlog_objects", "Objects of the current run that are not copied yet.", "dataset", "target")
	descBacklogBytes    = desc("replication_backlog_bytes", "Bytes of the current run that are not copied yet.", "dataset", "target")
	descFailedObjects   = desc("replication_failed_objects", "Objects that the last run could not copy.", "dataset", "target")
	descCrashConsistent = desc("replication_crash_consistent", "1 if the latest recovery point of a machine is only crash-consistent.", "dataset", "target")
	descReplication     = desc("replication_state", "1 for the current state.", "dataset", "target", "state")
)

// replicationMetrics sends the metrics of all datasets. All nodes have them, so that they remain if the owner dies. After
// a change of the direction, two states may have the same target until the older state is updated. Only the newer state counts.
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
		if until := s.LockedUntil(); !until.IsZero() {
			out.gauge(descLockedUntil, float64(until.Unix()), s.Dataset, s.Target)
		}
		if s.Goal > 0 {
			out.gauge(descRPOGoal, s.Goal.Seconds(), s.Dataset, s.Target)
		}
		if s.Machine.CrashConsistent() {
			out.gauge(descCrashConsistent, 1, s.Dataset, s.Target)
		} else if s.Machine.Consistency != "" {
			out.gauge(descCrashConsistent, 0, s.Dataset, s.Target)
		}
		out.gauge(descReplication, 1, s.Dataset, s.Target, string(s.Condition))
		if s.Condition == replication.Unknown {
			continue
		}
		out.gauge(descBacklog, float64(s.Objects), s.Dataset, s.Target)
		out.gauge(descBacklogBytes, float64(s.Bytes), s.Dataset, s.Target)
		failed := 0
		if s.Failed != nil {
			failed = s.Failed.Count
		}
		out.gauge(descFailedObjects, float64(failed), s.Dataset, s.Target)
	}
}

// OrderReplication runs, pauses, resumes, reverses or renews a dataset.
func (n *Node) OrderReplication(ctx context.Context, dataset string, o api.ReplicationOrder, author string) (runs map[string]uint64, err error) {
	if err := n.acceptsOrders(); err != nil {
		return nil, err
	}
	if o.Action == "run" {
		runs, err = n.replicator.OrderRun(ctx, dataset, o.Target, replication.Orders{Full: o.Full, Accept: o.Accept, Discard: o.Discard})
	} else {
		err = n.changeDataset(ctx, dataset, o)
	}
	refused := errors.Is(err, replication.ErrElsewhere) || errors.Is(err, replication.ErrNotRenewed) || errors.Is(err, replication.ErrFollows)
	switch {
	case errors.Is(err, replication.ErrUnknown):
		return nil, api.ErrNotFound.Errorf("%w", err)
	case errors.Is(err, replication.ErrPartial), refused:
		err = api.ErrConflict.Errorf("%w", err)
	}
	if err != nil && !errors.Is(err, replication.ErrPartial) {
		return nil, err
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
	return runs, err
}

func (n *Node) changeDataset(ctx context.Context, dataset string, o api.ReplicationOrder) error {
	switch o.Action {
	case "reverse":
		err := n.replicator.CheckSource(ctx, dataset, o.Source)
		if err == nil {
			_, err = n.replicator.SetSource(ctx, dataset, o.Source)
		}
		return err
	case "renew":
		return n.replicator.Renew(ctx, dataset)
	}
	return n.replicator.Order(ctx, dataset, o.Target, func(to *replication.Orders) { to.Paused = o.Action == "pause" })
}
