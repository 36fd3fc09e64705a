package summary

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
)

func TestStatusNamesTheFamily(t *testing.T) {
	const up, down, unknown = policy.Up, policy.Down, policy.Unknown
	type families struct{ ipv4, ipv6 policy.HealthState }
	for name, tc := range map[string]struct {
		a, b          families // city-a is answered
		verdict, note string
		problems      []string
	}{
		"both work":     {families{up, up}, families{up, up}, "s000 is up", "", nil},
		"no IPv6":       {families{up, down}, families{up, down}, "s000 is up, but not over IPv6", "IPv6 is down", []string{"IPv6 is down for s000 at city-a and city-b"}},
		"none at spare": {families{up, up}, families{up, down}, "s000 is up", "", []string{"IPv6 is down for s000 at city-b"}},
		"no IPv4":       {families{down, up}, families{down, up}, "s000 is down over IPv4", "down over IPv4", []string{"s000 is down over IPv4"}},
		"dead":          {families{down, down}, families{down, down}, "s000 is down", "down", []string{"s000 is down"}},
		"dead spare": {
			families{up, down},
			families{down, down},
			"s000 is up, but not over IPv6", "IPv6 is down; no redundancy",
			[]string{"s000 has no redundancy", "IPv6 is down for s000 at city-a"},
		},
	} {
		for _, quorum := range []bool{true, false} {
			st := threeSites(1)
			st.HasQuorum = quorum
			for i, f := range []families{tc.a, tc.b} {
				ep := &st.Services[0].Endpoints[i]
				ep.Health, ep.Targets = unknown, []policy.TargetStatus{{Family: policy.IPv6, Own: f.ipv6}, {Family: policy.IPv4, Own: f.ipv4}}
				if quorum {
					ep.Health = f.ipv4
				}
				if quorum && f.ipv4 != f.ipv6 {
					ep.IPv6 = &policy.FamilyStatus{Health: f.ipv6}
				}
			}
			s := New(st, nil)
			var problems []string
			for _, p := range s.Problems {
				if p.Code != policy.AlarmQuorumLost {
					problems = append(problems, p.Title)
				}
			}
			want := append([]string{tc.verdict, tc.note}, tc.problems...)
			if diff := cmp.Diff(want, append([]string{s.Verdict.Title, s.Services[0].Note}, problems...)); diff != "" {
				t.Errorf("%s, quorum %t (-want +got):\n%s", name, quorum, diff)
			}
		}
	}
}
