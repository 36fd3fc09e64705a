package decide

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
)

// fourSites has three services. s0000 has an endpoint at each site, s0001 at city-a and remote, and s0002 only at city-b.
// The last octet of an address is the number of the service, and the second that of the site.
func fourSites() *policy.Config {
	cfg := bigConfig(3)
	cfg.Sites = append(cfg.Sites, policy.Site{ID: "remote", Metro: "far", Role: policy.Standby}, policy.Site{ID: "spare", Metro: "city", Role: policy.Standby})
	for svc, sites := range [][]int{{0, 1, 2, 3}, {0, 2}, {1}} {
		all := cfg.Services[svc].Endpoints
		cfg.Services[svc].Endpoints = nil
		for _, site := range sites {
			all[site].At[0].Site = cfg.Sites[site].ID
			cfg.Services[svc].Endpoints = append(cfg.Services[svc].Endpoints, all[site])
		}
	}
	return cfg
}

// checkRuleApprovals gives orders to services whose plan has approvals. The last breaks that rule if it is a departure.
func checkRuleApprovals(t *testing.T, title string, orders []policy.Order, departs bool) {
	t.Helper()
	cfg := fourSites()
	for i := range cfg.Services {
		cfg.Services[i].ApprovedBy = "p"
	}
	s, now := upState(cfg)
	for i, o := range orders {
		o.Author, o.Reason = "ann", "test"
		_, refused := s.PreviewOrder(o, now)
		o.BreakGlass = append(slices.Clone(o.BreakGlass), policy.RuleApprovals)
		p, err := s.PreviewOrder(o, now)
		if last := i == len(orders)-1; err != nil || last && ((refused != nil) != departs || (p.Role == policy.Admin) != departs) {
			t.Errorf("%s, with approvals: found %v, and with break-glass %v and the role %s", title, refused, err, p.Role)
		}
		Step(s, Ordered(p.Entries), now)
	}
}

func TestRoleAndStatementsOfAnOrder(t *testing.T) {
	site := func(key string, id policy.SiteID) policy.Order {
		return policy.Order{Kind: policy.KindOverride, Key: key, Override: &policy.Override{Site: id}}
	}
	pin := func(key string, unlisted bool, addresses ...string) policy.Order {
		o := policy.Order{Kind: policy.KindOverride, Key: key, Override: &policy.Override{Unlisted: unlisted}}
		for _, a := range addresses {
			o.Override.Addresses = append(o.Override.Addresses, netip.MustParseAddr(a))
		}
		return o
	}
	failover := func(key string) policy.Order {
		return policy.Order{Kind: policy.KindActiveMetro, Key: key, Metro: "far"}
	}
	const one, name = "service/s0000", "name/s0000.example."
	clearing := func(key string) policy.Order { return policy.Order{Kind: policy.KindOverride, Key: key, Clear: true} }
	lost := policy.Order{Kind: policy.KindSiteLost, Key: "city-b", BreakGlass: policy.BuiltinRules()}
	const leaves, called = "After this failover, city-a will no longer serve users", "I have confirmed that no users"
	inside, outside := policy.Preview{Role: policy.Operate}, policy.Preview{Role: policy.Approve}
	to := func(metro policy.MetroID, statements ...string) policy.Preview {
		return policy.Preview{Role: policy.Approve, Metro: metro, Confirm: statements}
	}
	for title, tt := range map[string]struct {
		orders []policy.Order // the last is judged
		want   policy.Preview
	}{
		"site in the metro":          {[]policy.Order{site(one, "city-b")}, inside},
		"address in the metro":       {[]policy.Order{pin(one, false, "10.1.0.0")}, inside},
		"address of another service": {[]policy.Order{pin(one, true, "10.1.0.2")}, inside},
		"site in another metro":      {[]policy.Order{site(one, "remote")}, to("far", leaves+" of s0000.")},
		"one name":                   {[]policy.Order{site(name, "remote")}, to("far", leaves+" of s0000.example.")},
		"all services":               {[]policy.Order{site("all", "remote")}, to("far", leaves+".")},
		"address in another metro":   {[]policy.Order{pin(one, false, "10.2.0.0")}, to("far", leaves+" of s0000.")},
		"addresses in both metros":   {[]policy.Order{pin(one, false, "10.0.0.0", "10.2.0.0")}, to("far")},
		"all, with a far address":    {[]policy.Order{pin("all", false, "10.1.0.2", "10.2.0.1")}, to("far")},
		"unlisted far address":       {[]policy.Order{pin(one, true, "10.2.0.1")}, to("far", leaves+" of s0000.")},
		"unknown address":            {[]policy.Order{pin(one, true, "192.0.2.1")}, outside},
		"standby site in the metro":  {[]policy.Order{site(one, "spare")}, outside},
		"behind another override":    {[]policy.Order{site(name, "city-a"), site(one, "remote")}, to("far", leaves+" of s0000.")},
		"clearing uncovers it":       {[]policy.Order{site(name, "city-a"), site(one, "remote"), clearing(name)}, to("far", leaves+" of s0000.example.")},
		"clearing it":                {[]policy.Order{site(one, "remote"), clearing(one)}, inside},
		"another order beside it":    {[]policy.Order{site(one, "remote"), site("service/s0001", "city-a")}, inside},
		"within the new metro":       {[]policy.Order{failover(one), site(one, "remote")}, inside},
		"back to the old metro": {
			[]policy.Order{failover(one), site(one, "city-a")}, to("city", "After this failover, remote will no longer serve users of s0000."),
		},
		"failover of all":             {[]policy.Order{failover("all")}, to("far", leaves+".")},
		"failover of all, lost site":  {[]policy.Order{lost, failover("all")}, to("far", called+" are served at city-b.", leaves+".")},
		"failover, lost site":         {[]policy.Order{lost, failover(one)}, to("far", called+" of s0000 are served at city-b.", leaves+" of s0000.")},
		"failover, another lost site": {[]policy.Order{lost, failover("service/s0001")}, to("far", leaves+" of s0001.")},
	} {
		s, now := upState(fourSites())
		var p policy.Preview
		for _, o := range tt.orders {
			o.Author, o.Reason = "ann", "test"
			var err error
			if p, err = s.PreviewOrder(o, now); err != nil {
				t.Fatalf("%s: %v", title, err)
			}
			Step(s, Ordered(p.Entries), now)
		}
		checkRuleApprovals(t, title, tt.orders, tt.want.Role == policy.Approve)
		if diff := cmp.Diff(tt.want, policy.Preview{Role: p.Role, Metro: p.Metro, Confirm: p.Confirm}); diff != "" {
			t.Errorf("%s (-want +got):\n%s", title, diff)
		}
	}
}

// An unreachable site may serve users, although this node does not answer with it.
func TestFailoverFromAnUnreachableSite(t *testing.T) {
	cfg := fourSites()
	cfg.Nodes = append(cfg.Nodes, policy.Node{ID: "edge-b", Site: "city-b", Probes: true})
	s, _ := Start(cfg, Stored{LastServed: epochStart}, epochStart)
	p, err := s.PreviewOrder(policy.Order{Kind: policy.KindActiveMetro, Key: "all", Metro: "far", Author: "ann", Reason: "test"}, epochStart)
	if want := "I have confirmed that no users are served at city-b."; err != nil || !slices.Contains(p.Confirm, want) {
		t.Errorf("found %q, %v, expected %q", p.Confirm, err, want)
	}
}
