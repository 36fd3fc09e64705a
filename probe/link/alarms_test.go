package link

import (
	"fmt"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func TestAlarms(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	down, remote := Status{State: Down, Since: now.Add(-4 * time.Second)}, []policy.SiteID{"remote"}
	for _, tc := range []struct {
		name string
		link Measured
		want string // code, stage, isolated site and headline
	}{
		{"ok", Measured{State: OK, FarReachable: true}, ""},
		{"unknown", Measured{State: Unknown, FarReachable: true}, ""},
		{"the site has failed", Measured{Status: down}, ""},
		{"before the votes expire", Measured{State: Down, Since: now.Add(-3 * time.Second), FarReachable: true}, ""},
		{"degraded", Measured{State: Degraded, Reason: "loss 1 %"}, "link-degraded 0 [] link dwdm is degraded: loss 1 %"},
		{"cut", Measured{Status: down, UpFrom: remote}, "link-down 2 [city-b] link dwdm is down: city-b is up, reachable from remote"},
		{
			"a firewall",
			Measured{Status: down, FarReachable: true, UpFrom: remote},
			"link-filtered 1 [] link dwdm: no reply to STAMP packets from city-b; its nodes are reachable: " +
				"check that the firewalls allow the UDP port cluster.stamp_port",
		},
	} {
		tc.link.Name, tc.link.Far = "dwdm", "city-b"
		got := ""
		for _, a := range Alarms([]Measured{tc.link}, 3*time.Second, now) {
			got += fmt.Sprintf("%s %d [%s] %s", a.Code, a.Stage, a.Site, words.Clauses("; ", a.Headline(), a.Remedy))
		}
		if got != tc.want {
			t.Errorf("%s: found %q, expected %q", tc.name, got, tc.want)
		}
	}
}
