package decide

import (
	"slices"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

// A VIP keeps its normal route at both sites if its services follow different members of a database.
func TestServicesOfAVIPFollowDifferentRoles(t *testing.T) {
	s := newTale(t)
	s.run(`site city-a city
site city-b city
node edge-a city-a bgp
node edge-b city-b bgp
service db active-active follows=orders
endpoint city-a+city-b 10.0.0.20
service reports active-active follows=orders role=replica
endpoint city-a+city-b 10.0.0.20
service admin active-active follows=orders
endpoint city-a+city-b 10.0.0.21
service shop active-active follows=orders
endpoint city-a+city-b 10.0.0.21
vip 10.0.0.20
vip 10.0.0.21
start
routed edge-a 10.0.0.20 10.0.0.21
routed edge-b 10.0.0.20 10.0.0.21
+15s`)
	a := s.m.nodes["edge-a"].s
	a.orders.roles["orders"] = policy.Roles{Primary: "city-a", Replicas: []policy.SiteID{"city-b"}}
	var got []string
	for _, m := range a.misrouted() {
		got = append(got, string(m.Service)+" on "+string(m.Node))
	}
	if want := []string{"db on edge-b", "reports on edge-a"}; !slices.Equal(got, want) {
		t.Errorf("found %q, expected %q", got, want)
	}
}
