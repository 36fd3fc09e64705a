package cluster

import (
	"fmt"
	"log/slog"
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
	for _, want := range []Path{{}, {}, {Reverse: StreamsFail}} {
		g.recordPath("n2", Path{Stream: os.ErrDeadlineExceeded})
		if diff := cmp.Diff(want, CheckPath(t.Context(), keys, from, to, testTimeout)); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}
