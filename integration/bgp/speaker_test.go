package bgp

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/tier"
)

const (
	vip  = "203.0.113.30"
	vip6 = "2001:db8:30::30"
)

// stopTime is far longer than a clean stop takes.
const stopTime = 30 * time.Second

// unprotectedTime is the start of a BGP session, in which FRR 10.3 may ignore a failure of BFD. It compares
// the times of both in whole seconds.
const unprotectedTime = time.Second

func route(address string, state bgp.State) bgp.Route {
	return bgp.Route{VIP: netip.MustParseAddr(address), State: state}
}

func peerOf(status bgp.Status, address string) bgp.PeerStatus {
	for _, p := range status.Peers {
		if p.Address.String() == address {
			return p
		}
	}
	return bgp.PeerStatus{}
}

// up waits until the sessions with these peers are established.
func (s *speaker) up(peers ...string) {
	s.t.Helper()
	eventually(s.t, func() error {
		status := s.status()
		for _, address := range peers {
			if p := peerOf(status, address); !p.Up || p.State != "established" {
				return fmt.Errorf("no session of %s with %s: %+v", s.cfg.Address, address, p)
			}
		}
		return nil
	})
}

// bfdUp waits until all sessions are established and have BFD.
func (s *speaker) bfdUp() {
	s.t.Helper()
	s.bfdUpAtAge(0)
}

// bfdUpAtAge also waits until each BGP session has lasted for this time.
func (s *speaker) bfdUpAtAge(age time.Duration) {
	s.t.Helper()
	eventually(s.t, func() error {
		peers := s.status().Peers
		if len(peers) == 0 { // it has not started yet
			return fmt.Errorf("%s has no sessions", s.cfg.Address)
		}
		for _, p := range peers {
			if !p.Up || p.BFD != "up" {
				return fmt.Errorf("no BFD session of %s: %+v", s.cfg.Address, p)
			}
			if time.Since(p.Since) < age {
				return fmt.Errorf("a session of %s is younger than %s: %+v", s.cfg.Address, age, p)
			}
		}
		return nil
	})
}

// fails waits until the session with a peer is down for this reason.
func (s *speaker) fails(peer, reason string) {
	s.t.Helper()
	eventually(s.t, func() error {
		if p := peerOf(s.status(), peer); p.Up || !strings.Contains(p.LastError, reason) {
			return fmt.Errorf("session of %s with %s: expected error %q: %+v", s.cfg.Address, peer, reason, p)
		}
		return nil
	})
}

// TestRoutes follows a VIP of two sites from its first announcement to the stop of a node, on BIRD
// and FRR, over IPv4 and IPv6, with MD5.
func TestRoutes(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	routers := []*cores.Router{n.bird(), n.frr()}
	a, b := startSpeaker(t, n.node("edge-a1"), config("edge-a1")), startSpeaker(t, n.node("edge-b1"), config("edge-b1"))
	routed := func(nodes ...*speaker) {
		t.Helper()
		var hops, hops6 []string
		for _, s := range nodes {
			hops = append(hops, s.cfg.Address.String())
			hops6 = append(hops6, strings.NewReplacer("10.1.0.", sites["a"].ipv6, "10.2.0.", sites["b"].ipv6).Replace(s.cfg.Address.String()))
		}
		for _, core := range routers {
			n.routed(core, vip, hops...)
			n.routed(core, vip6, hops6...)
		}
	}
	set := func(s *speaker, state bgp.State) { s.set(route(vip, state), route(vip6, state)) }

	set(a, bgp.Announced)
	set(b, bgp.Announced)
	a.bfdUp()
	b.bfdUp()
	routed(a, b)
	// FRR 10 accepts BGP only after BFD, and restarts BFD at its first connection. No node can keep that session.
	version, err := routers[1].Show("version")
	if err != nil {
		t.Fatal(err)
	}
	endsFirstSession := map[string]bool{}
	if strings.HasPrefix(version, "FRRouting 10.") {
		endsFirstSession = map[string]bool{"10.2.0.1": true, "2001:db8:2::1": true}
	}
	before := a.status()
	for _, p := range before.Peers {
		if p.RoutesSent != 1 || p.RoutesReceived != 0 {
			t.Errorf("expected one route, of the session's own address family: %+v", p)
		}
		if strings.Contains(p.LastError, "BFD") && !endsFirstSession[p.Address.String()] {
			t.Errorf("BFD ended a session that had just started: %+v", p)
		}
	}

	if out, err := n.hosts["edge-a1"].Run(t.Context(), "ss", "-Hltn"); err != nil || out != "" {
		t.Errorf("expected no TCP port: %v\n%s", err, out)
	}

	set(a, bgp.LowPreference)
	routed(b)
	set(b, bgp.LowPreference)
	routed(a, b)
	set(a, bgp.Announced)
	routed(a)
	set(a, bgp.Withdrawn)
	routed(b)
	set(a, bgp.Announced)
	routed(a)
	for i, p := range a.status().Peers {
		if !p.Up || p.Since != before.Peers[i].Since {
			t.Errorf("the session was reset: %+v, before %+v", p, before.Peers[i])
		}
	}

	if err := a.process.Stop(stopTime); err != nil {
		t.Error(err)
	}
	if err := a.process.How(); err != nil {
		t.Errorf("edge-a1 ended: %v", err)
	}
	routed(b)
	if left := n.ip(n.hosts["edge-a1"], "address show dev lo"); strings.Contains(left, vip) || strings.Contains(left, vip6) {
		t.Errorf("VIP addresses stay on the host:\n%s", left)
	}
}

// TestKilled kills a node. Its routes go with its sessions; its addresses go when it is back.
func TestKilled(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	routers := []*cores.Router{n.bird(), n.frr()}
	cfg := config("edge-a1")
	cfg.AddressFile = filepath.Join(t.TempDir(), "addresses")
	h := n.node("edge-a1")
	s := startSpeaker(t, h, cfg)
	s.set(route(vip, bgp.Announced))
	for _, core := range routers {
		n.routed(core, vip, "10.1.0.5")
	}
	if err := s.process.Kill(); err != nil {
		t.Fatal(err)
	}
	n.lost("node killed", routers)

	n.ip(h, "address add 203.0.113.50/32 dev lo") // not the speaker's
	s = startSpeaker(t, h, cfg)
	s.set(route("203.0.113.40", bgp.Announced), route("203.0.113.50", bgp.Announced))
	for _, core := range routers {
		n.routed(core, "203.0.113.40", "10.1.0.5")
	}
	s.set()
	for _, core := range routers {
		n.routed(core, "203.0.113.40")
	}
	eventually(t, func() error {
		for address, want := range map[string]bool{vip: false, "203.0.113.40": false, "203.0.113.50": true} {
			if got := n.ip(h, "address show dev lo"); strings.Contains(got, address) != want {
				return fmt.Errorf("expected %s on lo: %v\n%s", address, want, got)
			}
		}
		return nil
	})
}

// TestRouterRestart kills the core routers one after the other. Routes to the other one stay.
func TestRouterRestart(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	bird, frr := n.bird(), n.frr()
	s := startSpeaker(t, n.node("edge-a1"), config("edge-a1"))
	s.set(route(vip, bgp.Announced))
	for _, core := range []struct {
		restarts, stays         *cores.Router
		restartsPeer, staysPeer string
	}{{bird, frr, "10.1.0.1", "10.2.0.1"}, {frr, bird, "10.2.0.1", "10.1.0.1"}} {
		s.bfdUp()
		before := peerOf(s.status(), core.staysPeer)
		if err := core.restarts.Kill(); err != nil {
			t.Fatal(err)
		}
		s.fails(core.restartsPeer, "no TCP answer")
		n.routed(core.stays, vip, "10.1.0.5")
		if err := core.restarts.Start(); err != nil {
			t.Fatal(err)
		}
		n.routed(core.restarts, vip, "10.1.0.5")
		if after := peerOf(s.status(), core.staysPeer); after.Since != before.Since {
			t.Errorf("the other session was reset: %+v, before %+v", after, before)
		}
	}
}

// TestBFD drops all packets of a node while its carrier stays up. The hold time is too long to
// notice this before the test fails.
func TestBFD(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	routers := []*cores.Router{n.bird("hold time 9", "hold time 600"), n.frr("timers 3 9", "timers 200 600")}
	cfg := config("edge-a1")
	for i := range cfg.Peers {
		cfg.Peers[i].Hold = 600 * time.Second
	}
	h := n.node("edge-a1")
	s := startSpeaker(t, h, cfg)
	protected := func() {
		t.Helper()
		s.bfdUpAtAge(unprotectedTime)
		for _, core := range routers {
			n.routed(core, vip, "10.1.0.5")
		}
	}
	s.set(route(vip, bgp.Announced))
	protected()
	n.unplug(h, "a")
	n.lost("node unreachable", routers)
	s.fails("10.1.0.1", "no TCP answer")
	eventually(t, func() error {
		if v := s.status().VIPs[0]; v.State != bgp.Withdrawn || !v.NoPeer {
			return fmt.Errorf("no session is up, but found %+v", v)
		}
		return nil
	})
	n.plug(h, "a")

	protected()
	if err := s.process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	n.lost("node frozen", routers)
}

// TestFaults checks that the errors name the cause, and that a corrected configuration resets only
// the sessions that it concerns.
func TestFaults(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	n.bird("neighbor 10.2.0.5 as 65010", "neighbor 10.2.0.9 as 65010")
	n.frr("neighbor 10.2.0.5", "neighbor 10.2.0.9")
	good := config("edge-a1")
	good.RestartLimit = time.Millisecond // the first session will not return, so the second need not wait
	s := startSpeaker(t, n.node("edge-a1"), good)
	with := func(change func(*bgp.Peer)) bgp.Config {
		cfg := good
		cfg.Peers = slices.Clone(good.Peers)
		for i, p := range cfg.Peers {
			if p.Address.Is4() {
				change(&cfg.Peers[i])
			}
		}
		return cfg
	}
	s.bfdUp()
	before := s.status()
	for _, tt := range []struct {
		name   string
		change func(*bgp.Peer)
		reason string
	}{
		{"wrong password", func(p *bgp.Peer) { p.Password = "wrong" }, "no TCP answer: check the password, the address and the firewall"},
		{"no password", func(p *bgp.Peer) { p.Password = "" }, "no TCP answer: check the password"},
		{"wrong ASN of the router", func(p *bgp.Peer) { p.ASN = 65001 }, "wrong ASN: the router has another ASN"},
	} {
		t.Log(tt.name)
		s.reconfigure(with(tt.change))
		s.fails("10.1.0.1", tt.reason)
		s.fails("10.2.0.1", tt.reason)
		s.reconfigure(good)
		s.up("10.1.0.1", "10.2.0.1")
	}
	after := s.status()
	for _, address := range []string{"2001:db8:1::1", "2001:db8:2::1"} {
		if was, is := peerOf(before, address), peerOf(after, address); was.Since != is.Since {
			t.Errorf("an unchanged session was reset: %+v, before %+v", is, was)
		}
	}

	wrong := good
	wrong.ASN = 65011
	s.reconfigure(wrong)
	s.fails("10.1.0.1", "wrong ASN: the router expects another ASN from this node")
	s.fails("10.2.0.1", "wrong ASN: the router expects another ASN from this node")
	s.reconfigure(good)
	s.up("10.1.0.1", "10.2.0.1")

	stranger := startSpeaker(t, n.node("edge-b1"), config("edge-b1"))
	stranger.fails("10.1.0.1", "no TCP answer")
	stranger.fails("10.2.0.1", "no TCP answer")
}

// TestRoutesFromPeer has BIRD export 100,000 routes. They are counted, not used and not passed on,
// and the session stays up.
func TestRoutesFromPeer(t *testing.T) {
	tier.System(t)
	const count = 100_000
	n := newNetwork(t)
	var static strings.Builder
	static.WriteString("protocol static { ipv4;")
	for i := range count {
		fmt.Fprintf(&static, "route 198.%d.%d.%d/32 blackhole;\n", 18+i>>16, i>>8&255, i&255)
	}
	static.WriteString("}\nprotocol device")
	bird, frr := n.bird("protocol device", static.String(), "export none", "export where source = RTS_STATIC"), n.frr()
	s := startSpeaker(t, n.node("edge-a1"), config("edge-a1"))
	s.set(route(vip, bgp.Announced))
	eventually(t, func() error {
		if p := peerOf(s.status(), "10.1.0.1"); !p.Up || p.RoutesReceived != count {
			return fmt.Errorf("expected %d routes: %+v", count, p)
		}
		return nil
	})
	t.Logf("memory with %d routes from a router: %d MB", count, s.memory())
	n.routed(frr, vip, "10.1.0.5")
	n.routed(bird, vip, "10.1.0.5")
	if p := peerOf(s.status(), "10.2.0.1"); p.RoutesSent != 1 {
		t.Errorf("routes were passed on to the other router: %+v", p)
	}
}

// TestSpread opens 1,000 connections to a VIP through each core router. All four nodes share them.
func TestSpread(t *testing.T) {
	tier.System(t)
	const count, least = 1000, 150
	n := newNetwork(t)
	bird, frr := n.bird(), n.frr()
	var hops []string
	for name := range nodes {
		startSpeaker(t, n.node(name), config(name)).set(route(vip, bgp.Announced))
		hops = append(hops, config(name).Address.String())
	}
	client := n.client()
	for core, gateway := range map[*cores.Router]string{bird: "10.1.0.1", frr: "10.1.0.2"} {
		n.routed(core, vip, hops...)
		n.ip(client, "route replace", vip, "via", gateway)
		accepted := n.accept(vip + ":443")
		for range count {
			conn, err := client.Dial(t.Context(), "tcp", vip+":443")
			if err != nil {
				t.Fatal(err)
			}
			_ = conn.Close()
		}
		shares := accepted()
		t.Logf("connections through %s: %v", core.Name(), shares)
		for name := range nodes {
			if shares[name] < least {
				t.Errorf("%s received %d of %d connections through %s, expected at least %d", name, shares[name], count, core.Name(), least)
			}
		}
	}
}

// TestThousand announces 1,000 VIPs and withdraws half of them.
func TestThousand(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	routers := []*cores.Router{n.bird("203.0.113.0/24", "203.0.0.0/16"), n.frr("203.0.113.0/24", "203.0.0.0/16")}
	s := startSpeaker(t, n.node("edge-a1"), config("edge-a1"))
	s.bfdUp()
	t.Logf("memory without VIPs: %d MB", s.memory())
	routes := make([]bgp.Route, 1000)
	for i := range routes {
		routes[i] = route(fmt.Sprintf("203.0.%d.%d", i/250, i%250+1), bgp.Announced)
	}
	for _, count := range []int{1000, 500} {
		start := time.Now()
		s.set(routes[:count]...)
		for _, core := range routers {
			eventually(t, func() error {
				if got := strings.Count(n.ip(core.Host, "route show proto", core.Protocol), "203.0."); got != count {
					return fmt.Errorf("%s has %d VIPs, expected %d", core.Name(), got, count)
				}
				return nil
			})
			t.Logf("%s has %d VIPs after %s", core.Name(), count, time.Since(start).Round(time.Millisecond))
		}
		t.Logf("memory: %d MB", s.memory())
	}
}

// TestResets resets the sessions of the core routers again and again.
func TestResets(t *testing.T) {
	tier.Soak(t, 2*time.Minute, tier.AlsoSystem)
	n := newNetwork(t)
	bird, frr := n.bird(), n.frr()
	s := startSpeaker(t, n.node("edge-a1"), config("edge-a1"))
	s.set(route(vip, bgp.Announced))
	s.bfdUp()
	before := s.do(command{}).Goroutines
	for range tier.Size(2, 10) {
		for _, r := range []struct {
			core *cores.Router
			peer string
		}{{bird, "10.1.0.1"}, {frr, "10.2.0.1"}} {
			was, start := peerOf(s.status(), r.peer), time.Now()
			if err := r.core.Reset(); err != nil {
				t.Fatal(err)
			}
			eventually(t, func() error {
				if is := peerOf(s.status(), r.peer); !is.Up || is.Since == was.Since {
					return fmt.Errorf("the session is not up again: %+v", is)
				}
				return nil
			})
			t.Logf("session with %s up again after %s", r.core.Name(), time.Since(start).Round(time.Millisecond))
			n.routed(r.core, vip, "10.1.0.5")
		}
	}
	eventually(t, func() error {
		if got := s.do(command{}).Goroutines; got > before {
			return fmt.Errorf("%d goroutines, before the resets %d", got, before)
		}
		return nil
	})
}

// TestAddresses checks the VIP addresses on the host: one that is deleted comes back, and one that
// the node may not add is not announced.
func TestAddresses(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	core := n.bird()
	h := n.node("edge-a1")
	s := startSpeaker(t, h, config("edge-a1"))
	s.set(route(vip, bgp.Announced), route(vip6, bgp.Withdrawn))
	n.routed(core, vip, "10.1.0.5")
	for _, address := range []string{vip + "/32", vip6 + "/128"} {
		n.ip(h, "address delete", address, "dev lo")
		eventually(t, func() error {
			if got := n.ip(h, "address show dev lo"); !strings.Contains(got, address) {
				return fmt.Errorf("%s is not on lo:\n%s", address, got)
			}
			return nil
		})
	}

	other := n.node("edge-a2")
	s = startSpeaker(t, other, config("edge-a2"), "setpriv", "--inh-caps=-net_admin", "--bounding-set=-net_admin")
	s.set(route("203.0.113.40", bgp.Announced))
	s.up("10.1.0.1")
	const command = "ip address add 203.0.113.40/32 dev lo"
	eventually(t, func() error {
		vips := s.status().VIPs
		if len(vips) != 1 || vips[0].State != bgp.Withdrawn || !strings.HasSuffix(vips[0].Error, "run: "+command) {
			return fmt.Errorf("expected a withdrawn VIP and the command to run: %+v", vips)
		}
		return nil
	})
	n.ip(other, strings.TrimPrefix(command, "ip "))
	n.routed(core, "203.0.113.40", "10.1.0.6")
}
