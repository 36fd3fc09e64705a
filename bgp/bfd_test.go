package bgp

import (
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/osrg/gobgp/v4/pkg/packet/bfd"
)

// bfdPair is two sessions that exchange packets in simulated time.
type bfdPair struct {
	node, router bfdSession
	now          time.Time
	cut          bool
}

// run passes time, and reports whether the node's session failed in it.
func (p *bfdPair) run(d time.Duration) (failed bool) {
	for end := p.now.Add(d); p.now.Before(end); p.now = p.now.Add(time.Millisecond) {
		for _, s := range [][2]*bfdSession{{&p.node, &p.router}, {&p.router, &p.node}} {
			if send, _ := s[0].tick(p.now); send && !p.cut {
				if packet := s[0].packet(false); s[1].receive(packet, p.now) && packet.Poll {
					s[0].receive(s[1].packet(true), p.now)
				}
			}
			failed = failed || !p.node.failed.IsZero()
		}
	}
	return failed
}

func TestBFDSession(t *testing.T) {
	const interval = 300 * time.Millisecond
	for _, tt := range []struct {
		name   string
		change func(*bfdPair)
		within time.Duration
		fails  bool
		want   bfd.StateType
	}{
		{"steady", func(*bfdPair) {}, time.Minute, false, bfd.StateUp},
		{"two packets missing", func(p *bfdPair) { p.cut = true }, 2*interval - 10*time.Millisecond, false, bfd.StateUp},
		{"three packets missing", func(p *bfdPair) { p.cut = true }, 3 * interval, true, bfd.StateDown},
		{"longer interval", func(p *bfdPair) { p.node.setInterval(10 * time.Second) }, time.Minute, false, bfd.StateUp},
		{"shorter interval", func(p *bfdPair) { p.node.setInterval(10 * time.Millisecond) }, time.Minute, false, bfd.StateUp},
		{"router restarts BFD", func(p *bfdPair) { p.router = newBFDSession(interval) }, 10 * time.Millisecond, true, bfd.StateUp},
		{"router turns BFD off", func(p *bfdPair) {
			p.router.change(bfd.StateAdminDown, 0, p.now)
			p.node.receive(p.router.packet(false), p.now)
			p.cut = true
		}, time.Minute, false, bfd.StateDown},
		{"packet of another session", func(p *bfdPair) {
			packet := p.router.packet(false)
			packet.State, packet.YourDiscriminator = bfd.StateDown, p.node.mine^2
			p.node.receive(packet, p.now)
		}, time.Second, false, bfd.StateUp},
	} {
		p := &bfdPair{node: newBFDSession(interval), router: newBFDSession(interval), now: time.Unix(1, 0)}
		p.run(10 * time.Millisecond)
		if p.node.state != bfd.StateUp {
			t.Fatalf("the session starts as %v", p.node.state)
		}
		tt.change(p)
		if failed := p.run(tt.within); failed != tt.fails || p.node.state != tt.want {
			t.Errorf("%s: found %v, failed %v; expected %v, %v", tt.name, p.node.state, failed, tt.want, tt.fails)
		}
	}
}

func TestBFDGate(t *testing.T) {
	var g bfdGate
	at := func(seconds float64) time.Time { return time.Unix(100, int64(seconds*1e9)) }
	up := session{up: true, since: at(21)}
	for _, step := range []struct {
		at   float64
		bgp  session
		want bool
	}{
		{0, session{}, false}, {4, session{}, false}, {5, session{}, true}, // the router requires BFD first
		{20, session{}, false}, {21.1, up, false}, {21.4, up, true}, // it has restarted
	} {
		if got := g.open(step.bgp, at(step.at)); got != step.want {
			t.Errorf("after %v s: found %v", step.at, got)
		}
	}
}

// TestBFDPortInUse checks the alarm about a port that another program does not share.
func TestBFDPortInUse(t *testing.T) {
	source := netip.MustParseAddr("127.37.84.1")
	other, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(source, bfdPort)))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Close() }()
	if _, err = openBFD(t.Context(), source, source.Next(), false); err == nil {
		t.Fatal("the port was taken")
	}
	alarms := Alarms(Status{Peers: []PeerStatus{{Up: true, BFD: "down", BFDError: err.Error()}}}, nil, Sites{}, time.Now())
	if len(alarms) != 1 || !strings.Contains(alarms[0].Error, "does not share UDP port 3784") {
		t.Errorf("found %+v", alarms)
	}
}
