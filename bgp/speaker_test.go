package bgp

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// TestSteps lists the states of an announced route, a second apart, after a change.
func TestSteps(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*vip)
		want   string
	}{
		{"withdrawn", func(v *vip) { v.wanted = Withdrawn }, "low preference, withdrawn, withdrawn, withdrawn"},
		{"no longer listed", func(v *vip) { v.wanted, v.listed = Withdrawn, false }, "low preference, withdrawn, gone"},
		{"low preference", func(v *vip) { v.wanted = LowPreference }, "low preference, low preference, low preference"},
		{"address missing", func(v *vip) { v.missing = errors.New("missing") }, "withdrawn, withdrawn"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			now := time.Unix(0, 0)
			v := vip{wanted: Announced, listed: true, state: Announced}
			tt.change(&v)
			var got []string
			for range strings.Split(tt.want, ", ") {
				now = now.Add(settle)
				if gone, _ := v.gone(now); gone {
					got = append(got, "gone")
					continue
				}
				state, _ := v.next(now)
				v.change(state, now)
				got = append(got, state.String())
			}
			if diff := cmp.Diff(tt.want, strings.Join(got, ", ")); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

// TestRun starts and stops a speaker without VIPs. TestMain fails if it leaves goroutines.
func TestRun(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	local := netip.MustParseAddr("127.0.0.1")
	s := New(Config{ASN: 65010, Address: local, Peers: []Peer{{Address: local, ASN: 65000}}}, slog.New(slog.DiscardHandler), registry)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	testkit.Until(t, "the speaker has peers", func() bool {
		if len(ended) > 0 {
			t.Fatalf("Run ended: %v", <-ended)
		}
		return len(s.Status().Peers) > 0
	})
	const want = `
# HELP pharos_bgp_session_up 1 if the BGP session with the router is established, otherwise 0.
# TYPE pharos_bgp_session_up gauge
pharos_bgp_session_up{peer="127.0.0.1"} 0
`
	if err := testutil.GatherAndCompare(registry, strings.NewReader(want), "pharos_bgp_session_up"); err != nil {
		t.Error(err)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestRouterID(t *testing.T) {
	for address, want := range map[string]string{"10.1.0.5": "10.1.0.5", "2001:db8:1::5": "133.170.16.35"} {
		if got := (Config{Address: netip.MustParseAddr(address)}).routerID().String(); got != want {
			t.Errorf("%s: got %s, want %s", address, got, want)
		}
	}
}

func TestRouterIDLooksLikeAHost(t *testing.T) {
	seen := map[netip.Addr]bool{}
	for _, first := range []string{"2001:db8:1::", "240.0.0.1"} {
		address := netip.MustParseAddr(first)
		for range 2000 {
			id := Config{Address: address}.routerID()
			if b := id.As4()[0]; b == 0 || b == 127 || b >= 224 || seen[id] {
				t.Fatalf("%s: got %s, want a unicast address that no other node has", address, id)
			}
			seen[id], address = true, address.Next()
		}
	}
}
