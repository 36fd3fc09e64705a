package summary

import (
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

// Both sites of the city are lost, and s000 can't fail over. The command moves only the others.
func TestFailoverOfSomeServices(t *testing.T) {
	const stays = "s000 can't fail over: no healthy endpoint in far."
	noStandby := func(list []policy.ServiceStatus) { list[0].Endpoints = list[0].Endpoints[:2] }
	for _, tc := range []struct {
		name          string
		change        func(list []policy.ServiceStatus)
		command, text string
	}{
		{"no standby", noStandby, `pharos redirect --all --to far --reason "…"`, stays},
		{"standby is down", func(list []policy.ServiceStatus) {
			standby := &list[0].Endpoints[2]
			standby.Health, standby.Targets = policy.Down, list[0].Endpoints[0].Targets
		}, `pharos redirect --service s001 --to far --reason "…"`, stays + " The command is for s001 alone."},
		{"s001 needs no failover", func(list []policy.ServiceStatus) {
			noStandby(list)
			list[1].Endpoints[1] = threeSites(2).Services[1].Endpoints[1]
		}, "pharos explain s000.example", ""},
	} {
		st := threeSites(3)
		st.HasQuorum = false
		for _, site := range []policy.SiteID{"city-a", "city-b"} {
			fail(&st, site, "no answer")
			cutOff(&st, site)
		}
		tc.change(st.Services)
		if p := New(st, nil).Problems[0]; p.Command != tc.command || !strings.Contains(p.Advice, tc.text) {
			t.Errorf("%s: found %s and %q, expected %s and %q", tc.name, p.Command, p.Advice, tc.command, tc.text)
		}
	}
}

// s000 and s001 are down in the city. Their plan moves s000 and s002.
func TestTextDescribesThePlan(t *testing.T) {
	st := threeSites(3)
	for _, svc := range st.Services[:2] {
		svc.Endpoints[0].Health, svc.Endpoints[1].Health = policy.Down, policy.Down
	}
	plan := policy.Plan{Name: "to-remote", From: "city", To: "far"}
	st.Services[0].Plan, st.Services[2].Plan = plan, plan
	st.Services[2].Endpoints[2].Health = policy.Down
	const want = "The plan also moves services that are up: s002. The plan does not include s001. No endpoint in far is healthy for s002."
	v := New(st, nil).Verdict
	if v.Command != `pharos failover to-remote --reason "…"` || !strings.Contains(v.Text, want) || strings.Contains(v.Text, "alone") {
		t.Errorf("found %+v, expected the plan and %q", v, want)
	}
}

func TestUnknownIsNeitherUpNorUnhealthy(t *testing.T) {
	st := threeSites(2)
	st.Services[0].Endpoints[0].Health, st.Services[0].Endpoints[1].Health = policy.Down, policy.Down
	for i := range st.Services[1].Endpoints {
		st.Services[1].Endpoints[i].Health = policy.Unknown
	}
	plan := policy.Plan{Name: "to-remote", From: "city", To: "far"}
	st.Services[0].Plan, st.Services[1].Plan = plan, plan
	if v := New(st, nil).Verdict; !strings.HasPrefix(v.Command, "pharos failover to-remote") || strings.Contains(v.Text, "s001") {
		t.Errorf("found %+v, expected the plan and no statement about s001", v)
	}
}

// Two services are down, each because of its own override.
func TestOverridesEndOneByOne(t *testing.T) {
	st := threeSites(2)
	fail(&st, "city-a", "no answer")
	for _, svc := range st.Services {
		svc.Names[0].Override = "service/" + string(svc.Service)
		st.Overrides = append(st.Overrides, policy.OverrideStatus{Key: svc.Names[0].Override, Author: "ann"})
	}
	if p := New(st, nil).Problems[0]; p.Command != "pharos override clear --service s000" || p.Items[1].Text != "city-a is down: no answer; override by ann" {
		t.Errorf("found %+v, expected the end of the first override", p)
	}
}

func TestDrainedStandbyComesBeforeFailover(t *testing.T) {
	st := threeSites(2)
	fail(&st, "city-a", "no answer")
	fail(&st, "city-b", "no answer")
	st.Drains = []policy.DrainStatus{{Key: "site/remote", Author: "ann", Reason: "patching"}}
	const want = "The standby is healthy, but remote is drained by ann: patching."
	if v := New(st, nil).Verdict; v.Command != "pharos undrain site/remote" || !strings.Contains(v.Text, want) {
		t.Errorf("found %+v, expected the end of the drain and %q", v, want)
	}
}

// The health checks of both sites fail while the database has no primary.
func TestNoOtherMetroDuringAnAutomaticFailover(t *testing.T) {
	st := threeSites(1)
	fail(&st, "city-a", "503")
	fail(&st, "city-b", "503")
	if p := New(st, nil).Problems[0]; !strings.HasPrefix(p.Command, "pharos redirect") {
		t.Errorf("found %s, expected another metro", p.Command)
	}
	p := New(st, []NodeReport{{Node: st.Node, FailingOver: []string{"orders"}}}).Problems[0]
	if p.Command != "pharos databases" || !strings.HasSuffix(p.Advice, "An automatic failover of orders is under way: wait a few seconds.") {
		t.Errorf("found %s and %q", p.Command, p.Advice)
	}
}
