package decide

import (
	"slices"
	"testing"

	"github.com/scloudstack/pharos/policy"

	"github.com/google/go-cmp/cmp"
)

// UncheckedServices counts the targets of unknown health that a service does not depend on yet: new
// ones, requirements of its site, and targets of other services without a result.
func TestUncheckedServices(t *testing.T) {
	at := func(site policy.SiteID, targets ...policy.TargetID) []policy.EndpointSite {
		return []policy.EndpointSite{{Site: site, Targets: targets}}
	}
	config := func(requires []policy.Requirement, a, b []policy.TargetID) *policy.Config {
		cfg := &policy.Config{
			Self: "edge-a", Nodes: []policy.Node{{ID: "edge-a", Site: "city-a", Probes: true}},
			Targets: map[policy.TargetID]policy.Target{},
			Sites:   []policy.Site{{ID: "city-a", Metro: "city", Requires: requires}, {ID: "city-b", Metro: "city"}},
			Services: []policy.Service{
				{ID: "shop", Names: []string{"www.shop.example."}, Endpoints: []policy.Endpoint{{ID: "shop-a", At: at("city-a", a...)}}},
				{ID: "pay", Names: []string{"www.pay.example."}, Endpoints: []policy.Endpoint{{ID: "pay-b", At: at("city-b", b...)}}},
			},
		}
		for _, id := range slices.Concat(a, b) {
			cfg.Targets[id] = policy.Target{ID: id, Fall: 3, Rise: 3}
		}
		for _, r := range requires {
			cfg.Targets[r.Target] = policy.Target{ID: r.Target, Fall: 3, Rise: 3}
		}
		return cfg
	}
	s, _ := Start(config(nil, []policy.TargetID{"up", "unknown"}, []policy.TargetID{"down"}), Stored{LastServed: epochStart}, epochStart)
	for id, state := range map[policy.TargetID]policy.HealthState{"up": policy.Up, "down": policy.Down} {
		s.targetHealth[s.ix.targetOf[id]] = combinedHealth{state: state, known: true}
	}
	wan := []policy.Requirement{{Name: "wan", Target: "wan"}}
	for _, tc := range []struct {
		name string
		cfg  *policy.Config
		want []policy.UncheckedService
	}{
		{"the same", config(nil, []policy.TargetID{"up", "unknown"}, []policy.TargetID{"down"}), nil},
		{"known ones of each other", config(nil, []policy.TargetID{"down"}, []policy.TargetID{"up"}), nil},
		{"two new ones", config(nil, []policy.TargetID{"up", "new", "newer"}, []policy.TargetID{"down"}), []policy.UncheckedService{{Service: "shop", Targets: 2}}},
		{"one of another service that is not judged yet", config(nil, []policy.TargetID{"unknown"}, []policy.TargetID{"unknown"}), []policy.UncheckedService{{Service: "pay", Targets: 1}}},
		{"a new one of both", config(nil, []policy.TargetID{"new"}, []policy.TargetID{"new"}), []policy.UncheckedService{{Service: "shop", Targets: 1}, {Service: "pay", Targets: 1}}},
		{"what the site requires", config(wan, []policy.TargetID{"up"}, []policy.TargetID{"down"}), []policy.UncheckedService{{Service: "shop", Targets: 1}}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if diff := cmp.Diff(tc.want, s.UncheckedServices(tc.cfg)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
