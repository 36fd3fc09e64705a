package node

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/scloudstack/pharos/dnsserver"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/notify"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones/transfer"
	"github.com/scloudstack/pharos/zones/update"
)

func (n *Node) dnsPart(b *builder) (part, error) {
	p := part{name: "dns", fixed: func(s *config.Settings) []setting {
		return []setting{{"the node's role dns", s.Node.Roles.DNS}, {"mode: observe", s.Observe}}
	}}
	if !b.settings.Node.Roles.DNS || b.settings.Observe {
		return p, nil
	}
	n.primary = transfer.New(b.settings.Transfer, n.log.With("part", secondariesName))
	n.updates = update.New(update.Node{Store: n.storeUpdate, Await: n.awaitUpdate}, n.log.With("part", updatesName))
	server, err := dnsserver.New(n.dnsConfig(b.settings), n.log.With("part", "dns"), b.reg)
	if err != nil {
		return part{}, err
	}
	n.dns, n.keeper.Yield = server, server.Yield
	name := cmp.Or(b.settings.Node.Name, "this node") // a plain name server needs no name
	p.run = func(ctx context.Context) error { return n.runDNS(ctx, name) }
	p.ready = server.Ready()
	p.apply = func(s *config.Settings) error { return server.Reconfigure(n.dnsConfig(s)) }
	p.follow = n.answerWith
	return p, nil
}

// answerWith passes a revision and its zones to the DNS server. The loop calls it.
func (n *Node) answerWith(r *policy.Revision, d *deployment) {
	data := d.data(r)
	n.served = n.editor.Apply(data.Zones, r.Records)
	data.Zones, data.Serials = n.served, n.serials
	n.dns.Set(data)
}

// dnsConfig returns the settings of the DNS server. Their default version is that of this program.
func (n *Node) dnsConfig(s *config.Settings) dnsserver.Config {
	cfg := s.DNS
	cfg.Version = cmp.Or(cfg.Version, "pharos "+n.opt.Version.Version)
	if s.Transfer.Enabled() || s.Updates.Enabled() { // both have keys that sign queries
		cfg.Primary = n.primary
	}
	if s.Updates.Enabled() {
		cfg.Updates = n.updates
	}
	return cfg
}

// runDNS opens the sockets once the loop allows it.
func (n *Node) runDNS(ctx context.Context, name policy.NodeID) error {
	select {
	case <-n.loop.startupDone:
	case <-ctx.Done():
		return nil
	}
	if !n.loop.Clock.Check(clock()).Agreed.IsZero() { // the clock of this node is doubted, and the others have the time
		n.followDay(ctx)
	}
	var reporting sync.WaitGroup
	defer reporting.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	reporting.Go(func() { _ = every(ctx, time.Second, func() { n.reportLimited(ctx, name) }) }) // it never fails
	return n.dns.Run(ctx)
}

// reportLimited adds events about the networks that have exceeded the rate limit. They go into the
// audit, because other nodes can't observe them.
func (n *Node) reportLimited(ctx context.Context, name policy.NodeID) {
	report := func(clients, next string) {
		title := fmt.Sprintf("%s exceeded the DNS rate limit of %s; %s", clients, name, next)
		n.log.Warn("DNS rate limit exceeded", "clients", clients)
		n.record(ctx, notify.EventRecord(api.Event{At: clock(), Kind: api.EventRateLimit, Title: title}))
	}
	networks, others := n.dns.Limited(time.Now())
	for _, network := range networks {
		report(network.String(), "unless this is an attack, add the network to dns.rate_limit.exempt")
	}
	if others {
		report("further networks", "the metric pharos_dns_rate_limited_total shows the size of the flood")
	}
}

// Addrs returns the addresses where DNS is answered. There are none in mode observe.
func (n *Node) Addrs() []netip.AddrPort {
	if n.dns == nil {
		return []netip.AddrPort{}
	}
	return n.dns.Addrs()
}
