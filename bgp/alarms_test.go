package bgp

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func TestAlarms(t *testing.T) {
	const effect = "; if the router's other nodes stop or fail, its clients can lose services that appear up"
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	old, router, vip := now.Add(-sessionAlarmAfter), netip.MustParseAddr("10.1.0.1"), netip.MustParseAddr("203.0.113.30")
	for _, tc := range []struct {
		name   string
		peer   PeerStatus
		vip    VIPStatus
		reason string
		want   []string
	}{
		{name: "all is well", peer: PeerStatus{Up: true, Since: old, BFD: "up", RoutesReceived: maxReceived}},
		{name: "without BFD", peer: PeerStatus{Up: true, Since: old}},
		{name: "down for a short time", peer: PeerStatus{Since: old.Add(time.Second)}},
		{name: "BFD starts", peer: PeerStatus{Up: true, Since: now, BFD: "init"}},
		{name: "intended low preference", peer: PeerStatus{Up: true}, vip: VIPStatus{State: policy.RouteLowPreference}},
		{name: "step of a drain", peer: PeerStatus{Up: true}, vip: VIPStatus{State: policy.RouteLowPreference, Leaving: true}, reason: "drained"},
		{
			name: "down", peer: PeerStatus{Since: old, LastError: "hold timer expired"},
			want: []string{"bgp-session-down bgp/10.1.0.1 the BGP session with 10.1.0.1 is down: hold timer expired" + effect},
		},
		{
			name: "flapping", peer: PeerStatus{Up: true, Since: now, FlappingSince: old, LastError: "prefix limit"},
			want: []string{"bgp-session-down bgp/10.1.0.1 the BGP session with 10.1.0.1 is flapping: prefix limit" + effect},
		},
		{
			name: "BFD is down, and too many routes", peer: PeerStatus{Up: true, Since: old, BFD: "down", RoutesReceived: maxReceived + 1},
			want: []string{
				"bgp-bfd-down bfd/10.1.0.1 no BFD with 10.1.0.1: the router notices a dead node only after the hold time: " +
					"check BFD on the router, the firewall, and that both sides agree on multihop; or set bfd: off",
				"bgp-too-many-routes bgp-routes/10.1.0.1 the router 10.1.0.1 sends 10001 routes, which take memory: configure it to send none",
			},
		},
		{
			name: "address is missing", peer: PeerStatus{Up: true}, vip: VIPStatus{Error: "operation not permitted"},
			want: []string{"vip-not-announced vip/203.0.113.30 the VIP 203.0.113.30 is not announced: operation not permitted"},
		},
		{
			name: "failed check", peer: PeerStatus{Up: true}, vip: VIPStatus{State: policy.RouteLowPreference}, reason: "503",
			want: []string{"vip-low-preference vip/203.0.113.30 the VIP 203.0.113.30 has low preference here: 503"},
		},
	} {
		tc.peer.Address, tc.vip.Address = router, vip
		var got []string
		for _, a := range Alarms(Status{Peers: []PeerStatus{tc.peer}, VIPs: []VIPStatus{tc.vip}}, map[netip.Addr]string{vip: tc.reason}, Sites{}, now) {
			got = append(got, string(a.Code)+" "+a.Cause+" "+words.Clauses(": ", a.Headline(), a.Remedy))
		}
		if diff := cmp.Diff(tc.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tc.name, diff)
		}
	}
}
