package node

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/probe"
)

const (
	bgpName = "bgp" // of the part, also in node reports

	// bgpStopWithin allows for the steps of a withdrawal, which take 2 s.
	bgpStopWithin = 10 * time.Second
)

// announcer decides the routes of this node's VIPs. They follow the revision, like the DNS answers,
// and the health checks that this node makes on its own host.
type announcer struct {
	speaker *bgp.Speaker
	prober  *probe.Prober
	changed chan struct{} // wakes run

	listen      netip.Addr  // of this host, for the other nodes; invalid without other nodes
	lacksListen atomic.Bool // see checkListen

	mu       sync.Mutex
	vips     []policy.VIP             // of the newest revision
	answered map[netip.Addr]time.Time // until then, resolvers may answer with a withdrawn VIP
	services map[netip.Addr][]policy.ServiceID
	checks   map[policy.TargetID]*localCheck // of all VIPs
	checkOf  map[decide.ServiceVIP]*localCheck
	reasons  map[netip.Addr]string // why a route is not announced
}

type localCheck struct {
	decide.LocalCheck
	vip     netip.Addr
	present bool // the VIP was on this host at the end of the last check
	failed  bool // it has failed itself, or so has the former check of its service; see formerChecks
}

func (n *Node) bgpPart(b *builder) (part, error) {
	p := part{
		name: bgpName, missing: &fault{},
		fixed: func(s *config.Settings) []setting {
			return []setting{{"the node's role bgp", s.Node.Roles.BGP}}
		},
	}
	if b.settings.BGP == nil || b.settings.Observe {
		p.alarms = n.removeLeftoverVIPs(b.settings)
		return p, nil
	}
	speaker, missing := speakerConfig(b.settings)
	p.missing.set(missing)
	log := n.log.With("part", "bgp")
	a := &announcer{
		speaker: bgp.New(speaker, log, b.reg), changed: make(chan struct{}, 1),
		answered: map[netip.Addr]time.Time{}, checks: map[policy.TargetID]*localCheck{}, reasons: map[netip.Addr]string{},
	}
	if b.settings.Gossips() {
		a.listen = b.settings.Node.Listen
	}
	a.prober = probe.New(n.probeConfig(), a.count, log, nil)
	a.useChecks(b.settings.BGP.VIPs)
	n.announcer = a
	voter := &routeVoter{node: n, announcer: a, log: log}
	p.run, p.handOver = voter.run, voter.handOver
	if len(speaker.Peers) > 0 { // without their passwords, no route is worth waiting for
		p.warmUp = voter.warmUp
	}
	p.stopWithin, p.capabilities = bgpStopWithin, []cap.Value{cap.NET_ADMIN} // to add VIPs to the host
	p.follow = func(r *policy.Revision, _ *deployment) { a.follow(r.VIPs, time.Now()) }
	p.apply = func(s *config.Settings) error {
		speaker, missing := speakerConfig(s)
		p.missing.set(missing)
		a.useChecks(s.BGP.VIPs)
		return a.speaker.Reconfigure(speaker)
	}
	p.alarms = func() []policy.AlarmStatus {
		list := bgp.Alarms(a.speaker.Status(), a.reasonsNow(), n.state().running.settings.BGP.Sites, time.Now())
		if n.probes.prober == nil { // else the part probe reports them: it runs the same checks
			list = append(list, a.prober.Alarms()...)
		}
		return list
	}
	p.report = func() any { return a.routes() }
	p.status = func(s *api.Status) { s.BGP = a.status(n.reports.sections[routes](bgpName)) }
	return p, nil
}

// vipFile returns the file with the VIPs that the node has added to its host.
func vipFile(s *config.Settings) string { return filepath.Join(s.DataDir, "vips") }

// removeLeftoverVIPs removes the VIPs of a node that crashed before it lost the role bgp. The
// returned function has an alarm for each VIP that is still on the host.
func (n *Node) removeLeftoverVIPs(s *config.Settings) func() []policy.AlarmStatus {
	left := bgp.RemoveAddresses(vipFile(s), n.log)
	return func() (list []policy.AlarmStatus) {
		for _, vip := range left {
			if onHost(vip) {
				list = append(list, bgp.LeftoverAlarm(vip))
			}
		}
		return list
	}
}

// speakerConfig reads the passwords of the peers. It leaves out peers whose password can't be read, and returns an error
// for each.
func speakerConfig(s *config.Settings) (c bgp.Config, missing error) {
	c = bgp.Config{ASN: s.BGP.ASN, Address: s.Node.Address, Listen: s.Node.Listen, AddressFile: vipFile(s)}
	for _, p := range s.BGP.Peers {
		if err := p.ReadPassword(); err != nil {
			missing = errors.Join(missing, policy.Problems{s.FileProblem(p.PasswordKey, err)})
			continue
		}
		c.Peers = append(c.Peers, p.Peer)
	}
	return c, missing
}

// sessionWarnings warns of a configuration whose reload leaves this node without routes.
func (n *Node) sessionWarnings(s *config.Settings) policy.Problems {
	if n.announcer == nil || s.BGP == nil {
		return nil
	}
	if next, _ := speakerConfig(s); !n.announcer.speaker.Interrupts(next) { // the part reports missing passwords
		return nil
	}
	return policy.Problems{{File: s.Path, Text: "bgp: this change leaves no session up, so this node loses its routes until a new one starts. " +
		"Services fail over unless another node announces their VIPs: reload one node at a time"}}
}

// useChecks replaces the health checks. Those that did not change keep their results.
func (a *announcer) useChecks(vips []config.VIP) {
	a.mu.Lock()
	defer a.mu.Unlock()
	checks, targets := map[policy.TargetID]*localCheck{}, []probe.Target{}
	former, failing := a.formerChecks(vips), a.failingVIPs()
	a.services, a.checkOf = map[netip.Addr][]policy.ServiceID{}, map[decide.ServiceVIP]*localCheck{}
	for _, v := range vips {
		a.services[v.Address] = v.Services
		for _, c := range v.Checks {
			key := decide.ServiceVIP{Service: c.Service, Address: v.Address}
			checks[c.ID] = cmp.Or(checks[c.ID], a.checks[c.ID]) // services can have the same check
			if checks[c.ID] == nil {
				f := former[v.Address]
				start := decide.LocalCheck{Fall: c.Fall, Rise: c.Rise, Health: f.Health, Reason: f.Reason}
				checks[c.ID] = &localCheck{LocalCheck: start, vip: v.Address, present: f.present, failed: failing[key]}
			}
			a.checkOf[key] = checks[c.ID]
			targets = append(targets, c.Target)
		}
	}
	a.checks = checks
	a.prober.Set(targets)
	signal(a.changed)
}

// formerChecks returns the state from which the new checks of each VIP start, so that a reload
// changes no route: that of the worst check that ends, or else up. A new VIP has none.
func (a *announcer) formerChecks(next []config.VIP) map[netip.Addr]localCheck {
	former, stays := map[netip.Addr]localCheck{}, map[policy.TargetID]bool{}
	for _, v := range next {
		if _, known := a.services[v.Address]; known {
			former[v.Address] = localCheck{Health: policy.Up}
		}
		for _, c := range v.Checks {
			stays[c.ID] = true
		}
	}
	for id, c := range a.checks {
		if worst := former[c.vip].Health; !stays[id] && (worst == policy.Up || c.Health == policy.Unknown) {
			former[c.vip] = *c
		}
	}
	return former
}

// failingVIPs returns the VIPs on which the check of a service fails. The caller must hold mu.
func (a *announcer) failingVIPs() decide.FailingVIPs {
	failing := decide.FailingVIPs{}
	for key, c := range a.checkOf {
		// After a reload, a check can be down only because it started from the check of another service.
		if c.Health == policy.Down && c.failed {
			failing[key] = true
		}
	}
	return failing
}

// count takes the result of a local check.
func (a *announcer) count(o policy.Observation) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.checks[o.Target]
	if c == nil {
		return // it was removed from the configuration
	}
	if present := onHost(c.vip); !present || !c.present {
		c.present = present // another node may have answered this check
		return
	}
	before := c.Health
	c.Add(o)
	if o.Outcome != policy.Success && o.Outcome != policy.Unable {
		c.failed = true
	}
	if c.Health != before {
		signal(a.changed)
	}
}

// follow takes the VIPs of a new revision. A VIP that leaves the DNS answers keeps its route for
// the TTL that resolvers know, counted from now: the order may have been given long ago on another
// node.
func (a *announcer) follow(vips []policy.VIP, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	announced := map[netip.Addr]bool{}
	for _, v := range a.vips {
		announced[v.Address] = v.Withdrawn == ""
	}
	for _, v := range vips {
		switch {
		case v.Withdrawn == "":
			delete(a.answered, v.Address)
		case announced[v.Address]:
			a.answered[v.Address] = now.Add(v.AnswerTTL)
		}
	}
	a.vips = vips
	signal(a.changed)
}

// run runs the speaker and the local checks until ctx ends.
func (a *announcer) run(ctx context.Context) error {
	var others sync.WaitGroup
	defer others.Wait()
	checking, stop := context.WithCancel(ctx)
	defer stop()

	a.checkListen() // before the first route

	others.Go(func() { _ = a.prober.Run(checking) }) // it fails only if it runs twice
	others.Go(func() { a.setRoutes(checking) })
	others.Go(func() { _ = every(checking, addressInterval, a.checkListen) }) // it never fails
	return a.speaker.Run(ctx)
}

// checkListen notes whether the host lacks the address of the node, as the clone of a machine does.
func (a *announcer) checkListen() {
	lacks := a.listen.IsValid() && !onHost(a.listen)
	if a.lacksListen.Swap(lacks) != lacks {
		signal(a.changed)
	}
}

// setRoutes gives the speaker all routes whenever a route may have changed.
func (a *announcer) setRoutes(ctx context.Context) {
	for ctx.Err() == nil {
		next := a.decide(time.Now())
		select {
		case <-ctx.Done():
		case <-a.changed:
		case <-time.After(time.Until(next)):
		}
	}
}

// decide sets the routes for this moment, and returns the time of the next change without an event.
func (a *announcer) decide(now time.Time) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	checks := map[netip.Addr][]*decide.LocalCheck{}
	for _, c := range a.checks {
		checks[c.vip] = append(checks[c.vip], &c.LocalCheck)
	}
	next := now.Add(time.Minute)
	routes := make([]bgp.Route, len(a.vips))
	for i, v := range a.vips {
		if until := a.answered[v.Address]; until.After(now) {
			v.Withdrawn = "" // not yet
			if until.Before(next) {
				next = until
			}
		}
		if a.lacksListen.Load() { // no order reaches this node, and the others do not know of its routes
			v.LowPreference = "this host does not have the node's address " + a.listen.String()
		}
		routes[i].VIP = v.Address
		routes[i].State, a.reasons[v.Address] = decide.Route(v, checks[v.Address])
		routes[i].Working = a.workingServices(v)
	}
	a.speaker.Set(routes)
	return next
}

// workingServices returns the number of services that pass their check on a VIP. It is 0 if other
// sites must be preferred whatever the checks say. The caller must hold mu.
func (a *announcer) workingServices(v policy.VIP) (count int) {
	if v.LowPreference != "" {
		return 0
	}
	for _, service := range a.services[v.Address] {
		c := a.checkOf[decide.ServiceVIP{Service: service, Address: v.Address}]
		if c != nil && c.Health == policy.Up {
			count++
		}
	}
	return count
}

// routes is the section of this part in node reports: the state of each VIP.
type routes map[netip.Addr]policy.RouteStatus

func (a *announcer) routes() routes {
	list := routes{}
	reasons := a.reasonsNow()
	for _, v := range a.speaker.Status().VIPs {
		why := cmp.Or(v.Error, reasons[v.Address])
		if v.NoPeer {
			why = "no BGP session of its address family is up"
		}
		list[v.Address] = policy.RouteStatus{State: v.State, Reason: why}
	}
	return list
}

// status joins the sessions and VIPs of this node with the reports of the others.
func (a *announcer) status(others []section[routes]) *api.BGPStatus {
	s := a.speaker.Status()
	status := &api.BGPStatus{Peers: s.Peers}
	own := a.routes()
	for _, v := range s.VIPs {
		vip := api.VIPStatus{Address: v.Address, Services: a.servicesAt(v.Address), RouteStatus: own[v.Address], Since: v.Since}
		for _, o := range others {
			if route, there := o.Value[v.Address]; there {
				vip.Others = append(vip.Others, api.VIPOnNode{Node: o.Node, Received: o.Received, RouteStatus: route})
			}
		}
		status.VIPs = append(status.VIPs, vip)
	}
	return status
}

// knownRoutes returns the routes of all nodes whose state is known, by node.
func (n *Node) knownRoutes() []section[routes] {
	all := slices.DeleteFunc(n.reports.sections[routes](bgpName), func(s section[routes]) bool {
		return !api.VIPOnNode{Received: s.Received}.Known(clock())
	})
	if n.announcer != nil {
		all = append(all, section[routes]{Node: n.state().running.settings.Node.Name, Value: n.announcer.routes()})
	}
	slices.SortFunc(all, func(x, y section[routes]) int { return cmp.Compare(x.Node, y.Node) })
	return all
}

// allRoutes returns the routes to all VIPs, on all nodes whose state is known.
func (n *Node) allRoutes() (list []policy.NodeRoute) {
	for _, node := range n.knownRoutes() {
		for address, route := range node.Value {
			list = append(list, policy.NodeRoute{Address: address, Node: node.Node, RouteStatus: route})
		}
	}
	return list
}

// routesTo returns the routes to endpoints that are VIPs, on all nodes whose state is known.
func (n *Node) routesTo(endpoints []policy.EndpointStatus) []policy.NodeRoute {
	all := n.knownRoutes()
	var list []policy.NodeRoute
	for _, e := range endpoints {
		for _, text := range e.Addresses {
			address, _ := netip.ParseAddr(text)
			for _, node := range all {
				if route, there := node.Value[address]; there {
					list = append(list, policy.NodeRoute{Address: address, Node: node.Node, RouteStatus: route})
				}
			}
		}
	}
	return list
}

func (a *announcer) servicesAt(vip netip.Addr) []policy.ServiceID {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.services[vip]
}

func (a *announcer) reasonsNow() map[netip.Addr]string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.reasons)
}
