package cluster

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
)

func TestOnlyALastingFaultOfARunningNodeCounts(t *testing.T) {
	lost := os.ErrDeadlineExceeded
	tcp, udp, down := Path{Stream: lost}, Path{Datagram: lost}, Path{Stream: lost, Datagram: lost}
	for name, c := range map[string]struct {
		tests []Path
		want  PathFault
	}{
		"lasting":            {[]Path{{}, tcp, tcp, tcp}, StreamsFail},
		"too short":          {[]Path{{}, {}, tcp, tcp}, NoPathFault},
		"interrupted":        {[]Path{tcp, tcp, {}, tcp}, NoPathFault},
		"changing":           {[]Path{tcp, udp, tcp}, NoPathFault},
		"repaired":           {[]Path{udp, udp, udp, {}}, NoPathFault},
		"node is down":       {[]Path{down, down, down}, NoPathFault},
		"another gossip key": {[]Path{{Stream: ErrWrongKey}, {Stream: ErrWrongKey}, {Stream: ErrWrongKey}}, NoPathFault},
	} {
		var s pathState
		for _, p := range c.tests {
			s = s.after(p, time.Now())
		}
		if got := s.confirmed(); got != c.want {
			t.Errorf("%s: found the fault %d, want %d", name, got, c.want)
		}
	}
}

// Rounds stay small and reach all nodes, also if all paths are broken.
func TestRoundsOfALargeCluster(t *testing.T) {
	var nodes []policy.NodeID
	for i := range 300 {
		nodes = append(nodes, policy.NodeID(fmt.Sprint("n", i)))
	}
	for most, result := range map[int]Path{1: {}, 1 + maxBrokenPaths: {Stream: os.ErrDeadlineExceeded}} {
		states, now := map[policy.NodeID]pathState{}, time.Now()
		for range nodes {
			now = now.Add(pathInterval)
			due := duePaths(nodes, states)
			if len(due) > most {
				t.Fatalf("found %d tests in a round, want at most %d", len(due), most)
			}
			for _, id := range due {
				states[id] = states[id].after(result, now)
			}
		}
		confirmed := 0
		for _, s := range states {
			confirmed += int(bit(s.confirmed() != NoPathFault))
		}
		if most == 1 && len(states) != len(nodes) || most > 1 && confirmed < maxBrokenPaths {
			t.Errorf("%d nodes were tested, and %d faults confirmed", len(states), confirmed)
		}
	}
}

func TestAnEchoHasTheFaultOfTheOppositePath(t *testing.T) {
	members, keys := field(t, 2), keysFile(t, 1)
	r, _, err := New(Config{Cluster: "prod", Self: "n1", Key: keyOf(1), Members: members, Incarnation: 1}, nil, time.Now())
	must(t, err)
	g, err := NewGossip(GossipConfig{
		Cluster: "prod", Self: "n1", Members: members, KeysFile: keys, Decoder: NewDecoder("n1", r.Keyring()), Log: slog.New(slog.DiscardHandler),
	})
	must(t, err)
	defer g.Close()
	from, to := netip.MustParseAddrPort(members["n2"].Address), netip.MustParseAddrPort(members["n1"].Address)
	tcp, down := Path{Stream: os.ErrDeadlineExceeded}, Path{Stream: os.ErrDeadlineExceeded, Datagram: os.ErrDeadlineExceeded}
	for _, c := range []struct{ test, want Path }{
		{down, Path{unanswered: 1}}, {down, Path{unanswered: 2}}, {tcp, Path{}}, {tcp, Path{}}, {tcp, Path{Reverse: StreamsFail}},
	} {
		g.recordPath("n2", c.test)
		if diff := cmp.Diff(c.want, CheckPath(t.Context(), keys, from, to, testTimeout), cmp.AllowUnexported(Path{})); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}

func TestUnansweredTestsCountOnlyWhileEchoesPass(t *testing.T) {
	down := Path{Stream: os.ErrDeadlineExceeded, Datagram: os.ErrDeadlineExceeded}
	for name, c := range map[string]struct {
		tests []Path
		want  PathFault
	}{
		"new firewall":            {[]Path{{}, {unanswered: 1}, {unanswered: 2}, {unanswered: 2}, {unanswered: 3}}, NothingPasses},
		"too short":               {[]Path{{}, {unanswered: 1}, {unanswered: 2}}, NoPathFault},
		"restart":                 {[]Path{{unanswered: 50}, {unanswered: 51}, {unanswered: 51}, {unanswered: 51}}, NoPathFault},
		"restart behind firewall": {[]Path{{unanswered: 50}, {unanswered: 51}, {unanswered: 52}}, NothingPasses},
		"frozen process":          {[]Path{{}, {unanswered: 50}, {unanswered: 51}}, NoPathFault},
		"end of a partition":      {[]Path{{unanswered: 1}, down, {unanswered: 50}, {unanswered: 51}}, NoPathFault},
		"repaired":                {[]Path{{unanswered: 1}, {unanswered: 2}, {unanswered: 3}, {}}, NoPathFault},
	} {
		var s pathState
		for _, p := range c.tests {
			s = s.after(p, time.Now())
		}
		if s.reverse != c.want {
			t.Errorf("%s: found the fault %d, want %d", name, s.reverse, c.want)
		}
	}
}

// A firewall can pass the handshake, and end the stream at its first data.
func TestAStreamWithoutEchoFails(t *testing.T) {
	keys := [][]byte{randomBytes(32)}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	addr := l.Addr().(*net.TCPAddr).AddrPort()
	go func() {
		if conn, err := l.Accept(); err == nil {
			defer conn.Close()
			if serverHandshake(conn, keys, addr) == nil {
				_, _ = conn.Read(make([]byte, 1))
			}
		}
	}()
	var p Path
	pathTest{keys, addr, addr, testTimeout}.testStream(t.Context(), &p)
	if p.Fault() != StreamsFail {
		t.Errorf("found the fault %d in %+v, want that streams fail", p.Fault(), p)
	}
}

func TestBrokenPathsBetweenTwoSitesAreOneAlarm(t *testing.T) {
	members := map[policy.NodeID]Member{}
	for i, id := range []policy.NodeID{"a1", "a2", "b1", "b2", "b3"} {
		members[id] = Member{Site: policy.SiteID(id[:1]), Address: fmt.Sprintf("192.0.2.%d:7946", i+1)}
	}
	settings, err := readSettings("b1", members)
	must(t, err)
	g := &Gossip{self: "b1", paths: map[policy.NodeID]pathState{}}
	g.settings.Store(settings)
	for _, id := range settings.order {
		g.paths[id] = pathState{reverse: StreamsFail}
	}
	var got []string
	for _, a := range g.Alarms() {
		got = append(got, a.Cause+": "+a.Title+": "+a.Reason)
	}
	want := []string{
		"gossip/a/b: gossip between a and b is partly blocked: TCP from a1 to b1 fails, although UDP passes",
		"gossip/b/b: gossip within b is partly blocked: TCP from b2 to b1 fails, although UDP passes",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
