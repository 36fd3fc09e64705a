package simulation

import (
	"encoding/json"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones/serial"
)

// primary is the state of the zone in one life of a node. It takes the place of serial.Publisher.
type primary struct {
	rules    *serial.Zone
	reports  map[policy.NodeID]serial.Report
	reported time.Duration // when the last report was sent
	woken    bool          // a step is planned
	ticking  bool

	serial    uint32 // in its answers
	transfers bool
	history   map[uint32]content // the versions that it has offered

	content  content       // at the last step
	changed  time.Duration // when that was new
	hadOrder bool          // see zone.proposed

	// See zone.followOrders.
	arrivals  map[policy.Stamp]time.Duration // of orders
	hadQuorum bool
}

func newPrimary(n *node) *primary {
	if len(n.w.zone.secondaries) == 0 {
		return nil
	}
	p := &primary{rules: serial.NewZone(zoneName, 0), reports: map[policy.NodeID]serial.Report{}, history: map[uint32]content{}}
	p.rules.SetSecondaries(n.w.zone.ids(), n.time())
	return p
}

// content returns the zone as the node answers it.
func (n *node) content() content { return content{n.file, n.revision.Digest} }

func (n *node) receiveReports(list []cluster.RawValue) {
	for _, v := range list {
		var r serial.Report
		if err := json.Unmarshal(v.Value, &r); err != nil {
			n.w.fail("form", "%s can't read a report: %v", n.id, err)
		}
		n.primary.reports[v.Node] = r
	}
}

// wakePublisher plans a step of the rules. They run beside the decision, so other events can come first.
func (n *node) wakePublisher() {
	if n.life == nil || n.primary == nil || !n.serving || n.primary.woken {
		return
	}
	n.primary.woken = true
	n.after(n.w.zone.delay(), func() {
		n.primary.woken = false
		n.publish()
	})
	if !n.primary.ticking {
		n.primary.ticking = true
		n.tickPublisher()
	}
}

func (n *node) tickPublisher() {
	n.after(time.Second, func() {
		n.publish()
		n.tickPublisher()
	})
}

// publish makes a step of the rules, and carries out its effects.
func (n *node) publish() {
	p, own := n.primary, n.content()
	n.sendReport()
	if own != p.content {
		p.content, p.changed = own, n.w.now
	}
	c := n.SerialCluster(words.Each(n.w.nodes, func(other *node) policy.NodeID { return other.id }))
	c.Reports = p.reports
	n.w.zone.followOrders(n, c)
	var newest serial.Version
	if s, ok := n.Replica.Get(policy.EntryKey{Kind: policy.KindSerial, Key: zoneName}); ok {
		newest = serial.VersionOf(s.Entry)
	}
	identity := own.identify()
	if n.State.WaitingForPeers() != "" {
		identity = serial.Content{FileSerial: identity.FileSerial}
	}
	fx := p.rules.Step(c, newest, identity, n.time())
	p.serial, p.transfers = fx.Serial, fx.Transfer
	if p.transfers && p.history[fx.Serial] != own {
		p.history[fx.Serial] = own
		n.w.zone.offered(n, fx.Serial, own)
	}
	for _, id := range fx.Ask {
		n.w.zone.ask(n, id)
	}
	if fx.Write.Number != 0 {
		n.w.zone.proposed(n)
		n.storeVersion(fx.Write)
	}
}

// sendReport sends the node report after a change, and every 5 seconds. A stalled disk counts as failing.
func (n *node) sendReport() {
	quorum, _ := n.State.Reach()
	p, r := n.primary, serial.Report{CannotStore: n.stalled > n.w.now, NoQuorum: !quorum, Zones: map[string]uint32{zoneName: 0}}
	if last, ok := p.reports[n.id]; ok && last.CannotStore == r.CannotStore && last.NoQuorum == r.NoQuorum && n.w.now-p.reported < 5*time.Second {
		return
	}
	p.reports[n.id], p.reported = r, n.w.now
	text, _ := json.Marshal(r)
	n.apply(n.SendReport(text, n.time()))
}

func (n *node) storeVersion(v serial.Version) {
	sealed, err := n.Replica.Seal([]policy.Entry{n.State.Stamp(v.Entry(zoneName), n.time())})
	if err != nil {
		n.w.fail("form", "%s can't sign a version: %v", n.id, err)
		return
	}
	n.writer.store(sealed, func() {
		n.w.say("%s wrote serial %d", n.id, v.Serial())
		n.w.zone.authors[v.Serial()] = n
		n.apply(n.Publish(sealed, n.time()))
		n.primary.rules.Stored()
		n.wakePublisher()
	})
}
