package node

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/probe/hosts"
)

const hostsName = "hosts"

// hostsPart follows the addresses of endpoints with a host, if this node has the role probe. The part
// probe gives it the endpoints, and runs its checks.
func (n *Node) hostsPart(b *builder) (part, error) {
	p := part{name: hostsName}
	if !b.settings.Node.Roles.Probe {
		return p, nil
	}
	w := hosts.NewWatcher(hosts.Node{
		View: n.hostsView, Check: n.probes.setResolved,
		Observe: func(o policy.Observation) { n.loop.Observe(o) },
		Write: func(ctx context.Context, values map[string]policy.HostAddresses) error {
			return n.loop.submit(ctx, func(time.Time) { n.loop.step(decide.Resolved(values)) })
		},
	}, n.log.With("part", hostsName), b.reg)
	n.probes.hosts = w
	p.run = func(ctx context.Context) error { w.Run(ctx); return nil }
	p.alarms, p.report = w.Alarms, func() any { return w.Report() }
	return p, nil
}

func (n *Node) hostsView(ctx context.Context) (hosts.View, error) {
	reports := map[policy.NodeID]hosts.Report{n.state().running.settings.Node.Name: n.probes.hosts.Report()}
	for _, s := range n.reports.sections[hosts.Report](hostsName) {
		reports[s.Node] = s.Value
	}
	return n.loop.queryState(ctx, func(s *decide.State, _ time.Time) (v hosts.View) {
		v.Stored, v.Authors = s.HostAddresses()
		for node, site := range s.AddressWriters() {
			v.Peers = append(v.Peers, hosts.Peer{Node: node, Site: site, Report: reports[node]})
		}
		return v
	})
}

// hostsAt calls use for each endpoint with a host of a service at a site.
func (n *Node) hostsAt(ctx context.Context, id policy.ServiceID, site policy.SiteID, use func(hosts.Endpoint, hosts.View)) {
	for _, e := range n.state().running.settings.Hosts.Endpoints {
		if e.Service == id && e.Site == site {
			view, _ := n.hostsView(ctx) // without a view, the host has no addresses
			use(e, view)
		}
	}
}

// namedBalancers returns the load balancers with a host of a service at a site. They have the addresses
// in DNS, because health checks may pass only after later steps of a run.
func (n *Node) namedBalancers(ctx context.Context, id policy.ServiceID, site policy.SiteID) (list []plan.Balancer) {
	n.hostsAt(ctx, id, site, func(e hosts.Endpoint, v hosts.View) {
		b := plan.Balancer{Host: e.Target.Host}
		found := v.Writer(e).Report[b.Host].Addresses
		for _, a := range found[:min(len(found), 2*policy.MaxHostAddresses)] {
			if policy.IsRemoteUnicast(a) {
				b.Addresses = append(b.Addresses, netip.AddrPortFrom(a, e.Target.At(a).Port()))
			}
		}
		list = append(list, b)
	})
	return list
}

// checkHost checks the addresses that clients would get for a host. It passes if any of them does: this
// node may not reach all, and the writer removes those that fail.
func checkHost(ctx context.Context, cfg probe.Config, e hosts.Endpoint, stored policy.HostAddresses) error {
	if stored.Missing || len(stored.Addresses) == 0 {
		return fmt.Errorf("no address of %s has passed its health check yet", e.Target.Host)
	}
	errs := inParallel(ctx, words.Each(stored.Addresses, func(a netip.Addr) func() error {
		return func() error { return checkTargets(ctx, cfg, []probe.Target{e.Target.At(a)}) }
	}))
	if slices.Contains(errs, nil) {
		return nil
	}
	return errs[0]
}
