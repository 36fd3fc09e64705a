package node

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/fencer"
	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// fencePart stops the machines that runs of plans replace, if this node has a hypervisor.
func (n *Node) fencePart(b *builder) (part, error) {
	p := part{name: "fence"}
	write := func(path string, text []byte) error { return atomicfile.Write(path, text, 0o600) }
	n.fencer = fencer.New(b.settings.Replication, write, func() { signal(n.reportNow) }, n.log.With("part", "fence"))
	if !b.settings.Node.Roles.Replicate {
		return p, nil
	}
	hypervisor := make(chan struct{}, 1) // a reload can add it
	configure := func(s *config.Settings) {
		n.fencer.Reconfigure(s.Replication)
		if s.Node.Libvirt != "" {
			signal(hypervisor)
		}
	}
	configure(b.settings)
	p.run = func(ctx context.Context) error {
		select {
		case <-hypervisor:
			defer signal(hypervisor) // for the restart after a panic
			return n.fence(ctx)
		case <-ctx.Done():
			return nil
		}
	}
	p.apply, p.stopWithin = infallible(configure), stopWithin
	p.report = func() any { return n.fencer.Status() }
	p.alarms = func() []policy.AlarmStatus { return fencer.Alarms(n.fencer.Status()) }
	return n.supervised(p), nil
}

// fence runs the fencer, and passes it the orders of the runs, until ctx ends.
func (n *Node) fence(ctx context.Context) error {
	all, ctx := supervise.WithContext(ctx)
	all.Go(func() error { return n.fencer.Run(ctx) })
	all.Go(func() error {
		select {
		case <-n.loop.startupDone:
		case <-ctx.Done():
			return nil
		}
		started := time.Now()
		return every(ctx, restoreInterval, func() { n.setFences(ctx, time.Since(started)) })
	})
	return all.Wait()
}

// peerEntriesTimeout limits the time after a start in which the fencer waits for the entries of reachable peers.
const peerEntriesTimeout = 15 * time.Second

// setFences passes the orders to the fencer. After a start it waits for the peers, whose runs may have ended a fence.
func (n *Node) setFences(ctx context.Context, uptime time.Duration) {
	if n.state().running.settings.Node.Libvirt == "" {
		return
	}
	var replaced []string
	for _, s := range n.fencer.Status() {
		if s.Replaced.Run != "" {
			replaced = append(replaced, s.Dataset)
		}
	}
	n.replicator.SetReplaced(replaced)
	var directions map[string]replication.Direction
	behind, err := n.loop.query(ctx, func(l *loop, _ time.Time) bool {
		directions = replication.Directions(l.stored(policy.KindDirection))
		return slices.ContainsFunc(l.Replica.Peers(), func(p cluster.Peer) bool { return p.Up && !p.Met })
	})
	if err != nil {
		return
	}
	awaitsPeers := behind && uptime < peerEntriesTimeout
	if uptime < restoreGrace || awaitsPeers {
		return
	}
	if runs, err := n.plans.Runs(ctx); err == nil {
		n.fencer.Set(plan.FenceOrders(runs, directions))
	}
}

// guests returns the state of the machines on all hypervisors. A node can only report its own.
func (n *Node) guests() []fencer.Status {
	all := n.fencer.Status()
	for _, from := range n.reports.sections[[]fencer.Status]("fence") {
		all = append(all, slices.DeleteFunc(from.Value, func(s fencer.Status) bool { return s.Node != string(from.Node) })...)
	}
	return all
}
