package decide

import (
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

func TestOrdersLoseTheirObject(t *testing.T) {
	config := func() *policy.Config {
		cfg := vipConfig()
		cfg.Sites = append(cfg.Sites, policy.Site{ID: "remote", Metro: "far"})
		cfg.Nodes = append(cfg.Nodes, policy.Node{ID: "a2", Site: "city-a", Announces: true})
		return cfg
	}
	drain := func(key string) policy.Entry { return policy.Entry{Kind: policy.KindDrain, Key: key} }
	failover := func(to policy.MetroID) policy.Entry {
		return policy.Entry{Kind: policy.KindActiveMetro, Key: "single", Value: encodeValue(policy.ActiveMetro{Metro: to})}
	}
	renameSite := func(c *policy.Config) { c.Sites[2].ID = "far-1" }
	renameService := func(c *policy.Config) { c.Services[1].ID = "portal" }
	removeEndpoint := func(c *policy.Config) { c.Services[1].Endpoints = c.Services[1].Endpoints[:1] }
	for _, tt := range []struct {
		order  policy.Entry
		change func(*policy.Config)
		want   string
	}{
		{drain("node/a2"), func(c *policy.Config) { c.Nodes[1].ID = "a3" }, "node a2 is not configured"},
		{drain("node/a2"), func(c *policy.Config) { c.Nodes[1].Announces = false }, "node a2 announces no VIPs"},
		{drain("node/a2"), renameService, ""},
		{drain("site/remote"), renameSite, "site remote is not configured"},
		{drain("endpoint/single/city-b"), renameService, "service single is not configured"},
		{drain("endpoint/single/city-b"), removeEndpoint, "service single has no endpoint at site city-b"},
		{drain("vip/203.0.113.20/32"), removeEndpoint, "vip 203.0.113.20 is not an endpoint of any service"},
		{policy.Entry{Kind: policy.KindSiteLost, Key: "remote"}, renameSite, "site remote is not configured"},
		{failover("far"), renameService, "service single is not configured"},
		{failover("city"), renameService, ""},
	} {
		s, _ := Start(config(), Stored{}, epochStart)
		tt.order.Author, tt.order.Stamp = "ann", policy.Stamp{Wall: epochStart.UnixMilli(), Node: "a1"}
		Step(s, Ordered{tt.order}, epochStart)
		next := config()
		tt.change(next)
		warnings := strings.Join(s.PreviewConfig(next, epochStart).Warnings, "\n")
		if !strings.Contains(warnings, tt.want) || tt.want == "" && warnings != "" {
			t.Errorf("%s: found the warnings %q, expected %q", tt.order.Key, warnings, tt.want)
		}
		Step(s, Reconfigured{next}, epochStart)
		for _, d := range s.Status(epochStart).Drains {
			if d.Problem != tt.want {
				t.Errorf("%s: found the problem %q, expected %q", d.Key, d.Problem, tt.want)
			}
		}
		if again := s.PreviewConfig(next, epochStart).Warnings; len(again) > 0 {
			t.Errorf("%s: the next reload warns again: %q", tt.order.Key, again)
		}
	}
}
