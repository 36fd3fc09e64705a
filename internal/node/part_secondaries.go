package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones"
	"github.com/scloudstack/pharos/zones/serial"
)

const secondariesName = "secondaries"

// secondariesPart numbers the versions of zones and sends them to their secondaries, if this node answers DNS.
func (n *Node) secondariesPart(b *builder) (part, error) {
	p := part{name: secondariesName}
	if n.dns == nil {
		return p, nil
	}
	publisher := serial.NewPublisher(serial.Node{View: n.serialView, Store: n.storeSerials, Serve: n.serveSerials},
		n.primary, clock, n.log.With("part", secondariesName))
	n.publisher = publisher
	p.run = func(ctx context.Context) error {
		var publishing sync.WaitGroup
		defer publishing.Wait()
		publishing.Go(func() { publisher.Run(ctx) })
		return n.primary.Run(ctx)
	}
	p.missing = &fault{}
	setKeys := func(s *config.Settings) {
		cfg, missing := s.Secondaries()
		p.missing.set(missing)
		n.primary.Reconfigure(cfg)
	}
	setKeys(b.settings)
	p.apply = infallible(setKeys)
	p.follow = func(*policy.Revision, *deployment) { publisher.Wake() } // also without secondaries: a reload may have removed the last
	p.report = func() any { return publisher.Report() }
	p.status = func(s *api.Status) { s.Secondaries = publisher.Status() }
	p.alarms = func() []policy.AlarmStatus { return serial.Alarms(publisher.Status(), b.settings.Node.Name, clock()) }
	p.metrics = func(out scrape) { secondaryMetrics(out, publisher.Status()) }
	return p, nil
}

// wakePublisher reports a change of entries, reports or reachable nodes. The loop calls it.
func (n *Node) wakePublisher(d *deployment) {
	if n.publisher != nil && d.settings.Transfer.Enabled() {
		n.publisher.Wake()
	}
}

func (n *Node) serialView(ctx context.Context) (serial.View, error) {
	var d *deployment
	var reachable []policy.NodeID
	var served []*zones.Zone
	v, err := n.loop.query(ctx, func(l *loop, _ time.Time) serial.View {
		d, reachable = l.deployed, l.State.ReachableNodes()
		v := serial.View{
			Cluster: l.SerialCluster(words.Each(d.settings.Nodes, func(n config.Node) policy.NodeID { return n.Name })),
			Entries: l.stored(policy.KindSerial),
		}
		served = n.served
		if !l.waitingForPeers {
			v.Revision = l.revision
		}
		return v
	})
	if err != nil {
		return v, err
	}
	v.Cluster.Reports = n.serialReports(reachable)
	v.CannotStore, v.Config, v.Zones = n.disk.State().Trouble() != nil, d.settings.Transfer, map[string]*zones.Zone{}
	for name := range v.Config.Zones {
		v.Zones[name] = nil
	}
	for _, z := range served {
		if _, transferred := v.Zones[z.Name()]; transferred {
			v.Zones[z.Name()] = z
		}
	}
	return v, nil
}

// serialReports returns the reports of the given nodes. That of a node without the section has no zones.
func (n *Node) serialReports(nodes []policy.NodeID) map[policy.NodeID]serial.Report {
	reports := map[policy.NodeID]serial.Report{}
	for node, from := range n.reports.all() {
		if slices.Contains(nodes, node) {
			var r serial.Report
			_ = policy.Value(from.Parts[secondariesName]).Decode(&r)
			reports[node] = r
		}
	}
	return reports
}

// storeSerials writes entries to disk before any node can use them, also with --volatile: after a
// restart, the node would give their serials to other contents.
func (n *Node) storeSerials(ctx context.Context, entries []policy.Entry) error {
	var failed error
	sealed, err := n.loop.change(ctx, func(l *loop, now time.Time) (list []*cluster.Sealed) {
		list, failed = l.Replica.Seal(words.Each(entries, func(e policy.Entry) policy.Entry { return l.State.Stamp(e, now) }))
		return list
	})
	if err := errors.Join(err, failed); err != nil {
		return err
	}
	stored := make(chan error, 1)
	n.disk.Store(sealed, func(err error) { stored <- err })
	select {
	case err = <-stored:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return err
	}
	return n.loop.submit(ctx, func(now time.Time) { n.loop.apply(n.loop.Publish(sealed, now)) })
}

func (n *Node) serveSerials(ctx context.Context, serials map[string]uint32) error {
	_, err := n.loop.change(ctx, func(l *loop, _ time.Time) bool {
		n.serials = serials
		n.answerWith(l.revision, l.deployed)
		return true
	})
	return err
}

var (
	descVersionSerial  = desc("zone_version_serial", "Serial of the newest version of a zone with secondaries.", "zone")
	descSecondaryZones = desc("secondary_zones", "Zones of a secondary, by whether it had their newest version at the last query.", "secondary", "server", "in_sync")
	descSecondaryLag   = desc("secondary_behind_seconds", "Longest time for which a zone of a secondary has not been in sync; 0 if all are.", "secondary", "server")
)

func secondaryMetrics(out scrape, list []serial.Status) {
	for _, z := range list {
		out.gauge(descVersionSerial, float64(z.Serial), z.Zone)
	}
	for _, s := range serial.Servers(list) {
		var behind time.Duration
		if !s.Since.IsZero() {
			behind = since(s.Since)
		}
		out.gauge(descSecondaryZones, float64(s.InSync), s.Name, s.Address(), "true")
		out.gauge(descSecondaryZones, float64(s.Zones-s.InSync), s.Name, s.Address(), "false")
		out.gauge(descSecondaryLag, behind.Seconds(), s.Name, s.Address())
	}
}
