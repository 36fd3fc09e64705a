package decide

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Without quorum, no node publishes the failure of a member.
func TestMembersAtUnreachableSitesAreNotUp(t *testing.T) {
	s := newTale(t)
	s.run(`site a city
site b city
site r far standby
node a a
node b b
node r r
service db active-active follows=orders
endpoint a 10.1.0.20
endpoint b 10.2.0.20
endpoint r 10.9.0.20
start
+15s`)
	remote := s.m.nodes["r"]
	s.m.step(remote, Merged{{
		Kind: policy.KindRoles, Key: "orders", Rank: 1, Value: encodeValue(policy.Roles{Primary: "r"}),
		Stamp: policy.Stamp{Wall: s.m.now.UnixMilli(), Node: "r"},
	}})
	for _, tt := range []struct {
		killed string
		want   []policy.HealthState
	}{
		{"a", []policy.HealthState{policy.Up, policy.Up, policy.Up}}, // its member may outlive its node
		{"b", []policy.HealthState{policy.Unknown, policy.Unknown, policy.Up}},
	} {
		s.run("kill " + tt.killed + "\n+1m")
		got := words.Each(remote.s.servicesStatus()[0].Endpoints, func(e policy.EndpointStatus) policy.HealthState { return e.Health })
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("without %s (-want +got):\n%s", tt.killed, diff)
		}
	}
	s.m.step(remote, Merged{{
		Kind: policy.KindRoles, Key: "orders", Rank: 2, Value: encodeValue(policy.Roles{Primary: "a"}),
		Stamp: policy.Stamp{Wall: s.m.now.UnixMilli(), Node: "r"},
	}})
	if got, want := remote.s.servicesStatus()[0].Names[0].Answer, "10.1.0.20 (a, unknown)"; got != want {
		t.Errorf("found the answer %q, expected %q", got, want)
	}
}
