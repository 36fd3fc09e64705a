package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/probe/hosts"
)

// probes gives the prober its targets: those of the configuration that the decision wants checked
// here. Setting targets may read certificate files, and the loop must not wait for that.
type probes struct {
	prober  *probe.Prober  // nil without the role probe
	hosts   *hosts.Watcher // nil without the role probe
	changed chan struct{}

	mu       sync.Mutex // guards the fields below
	all      []probe.Target
	named    hosts.Config
	resolved map[policy.TargetID][]probe.Target // checks of the addresses of the targets with a host
	wanted   map[policy.TargetID]bool
	blocked  map[policy.SiteID]bool
	targets  map[policy.TargetID]policy.Target
}

func (n *Node) probePart(b *builder) (part, error) {
	a := &probes{changed: make(chan struct{}, 1)}
	n.probes = a
	p := part{
		name: "probe", stopWithin: stopWithin,
		fixed: func(s *config.Settings) []setting {
			needsRaw := n.opt.DropPrivileges && hasICMP(s) && !canPing()
			return []setting{{"the node's role probe", s.Node.Roles.Probe}, {"the need for CAP_NET_RAW (icmp checks)", needsRaw}}
		},
		apply: infallible(a.setConfig),
	}
	if b.settings.Node.Roles.Probe {
		a.prober = probe.New(n.probeConfig(), n.observe, n.log.With("part", "probe"), b.reg)
		p.run, p.alarms, p.metrics = a.run, a.alarms, a.metrics
		if hasICMP(b.settings) {
			p.capabilities = []cap.Value{cap.NET_RAW} // not needed if the kernel offers ping sockets (net.ipv4.ping_group_range)
		}
	}
	return p, p.apply(b.settings)
}

func (a *probes) alarms() []policy.AlarmStatus {
	flapping := a.prober.Flapping(a.configured())
	return slices.Concat(a.prober.Alarms(), probe.ServedAlarms(a.served(), time.Now()), probe.FlappingAlarms(flapping))
}

var descCertificateExpiry = desc("probe_certificate_expiry_timestamp_seconds", "End of the first certificate to expire at a checked address.", "site", "address")

func (a *probes) metrics(out scrape) {
	for _, s := range a.served() {
		out.gauge(descCertificateExpiry, float64(s.Certificates[0].NotAfter.Unix()), string(s.Site), s.Address)
	}
}

func (a *probes) served() []probe.Served { return a.prober.Served(a.configured()) }

func (a *probes) configured() map[policy.TargetID]policy.Target {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.targets
}

// observe passes on the result of a check. Those of the addresses of a host are combined first.
func (n *Node) observe(o policy.Observation) {
	if probe.IsOfHost(o.Target) {
		n.probes.hosts.Observe(o)
	} else {
		n.loop.Observe(o)
	}
}

func hasICMP(s *config.Settings) bool {
	return slices.ContainsFunc(s.Targets, func(t probe.Target) bool { return t.Check.ICMP != nil })
}

// setConfig sets the targets of the configuration.
func (a *probes) setConfig(s *config.Settings) {
	a.update(func() { a.all, a.named, a.targets = s.Targets, s.Hosts, s.Policy.Targets })
}

// setWanted sets the targets that this node must check.
func (a *probes) setWanted(ids []policy.TargetID) {
	a.update(func() { a.wanted = setOf(ids) })
}

// setResolved sets the checks of the addresses of hosts.
func (a *probes) setResolved(checks map[policy.TargetID][]probe.Target) {
	a.update(func() { a.resolved = checks })
}

// setBlocked sets the sites that a drill cuts off from this node.
func (a *probes) setBlocked(sites []policy.SiteID) {
	a.update(func() { a.blocked = setOf(sites) })
}

func (a *probes) update(change func()) {
	a.mu.Lock()
	change()
	a.mu.Unlock()
	signal(a.changed)
}

func setOf[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, v := range list {
		set[v] = true
	}
	return set
}

// run runs the prober and updates its targets when they change.
func (a *probes) run(ctx context.Context) error {
	var targets sync.WaitGroup
	defer targets.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	targets.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-a.changed:
				a.updateProber()
			}
		}
	})
	return a.prober.Run(ctx)
}

func (a *probes) updateProber() {
	a.mu.Lock()
	var targets []probe.Target
	var cut []policy.TargetID
	for _, t := range a.all {
		if !a.wanted[t.ID] {
			continue
		}
		checks := []probe.Target{t}
		if t.Host != "" {
			checks = a.resolved[t.ID]
		}
		for _, c := range checks {
			if targets = append(targets, c); a.blocked[a.targets[t.ID].Site] {
				cut = append(cut, c.ID)
			}
		}
	}
	named := a.named
	named.Endpoints = slices.DeleteFunc(slices.Clone(named.Endpoints), func(e hosts.Endpoint) bool { return !a.wanted[e.Target.ID] })
	a.mu.Unlock()
	a.hosts.Set(named)
	a.prober.Cut(cut)
	a.prober.Set(targets)
}

// canPing reports whether the process may send ICMP echo requests.
func canPing() bool {
	for _, kind := range []int{unix.SOCK_DGRAM, unix.SOCK_RAW} {
		if fd, err := unix.Socket(unix.AF_INET, kind|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMP); err == nil {
			unix.Close(fd)
			return true
		}
	}
	return false
}
