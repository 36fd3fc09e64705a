package node

import (
	"slices"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

func TestRunBehindAFailedLinkHasNotStopped(t *testing.T) {
	members := []policy.MemberStatus{{Node: "edge-a", Site: "city-a"}, {Node: "edge-r", Site: "remote"}}
	stopped := policy.AlarmStatus{Code: policy.AlarmRunAbandoned, Peer: "edge-r"}
	for site, expected := range map[policy.SiteID]bool{"remote": false, "city-a": true} {
		link := policy.AlarmStatus{Code: policy.AlarmLinkDown, Site: site}
		left := withoutFalseStops([]policy.AlarmStatus{stopped, link}, members)
		if found := slices.ContainsFunc(left, func(a policy.AlarmStatus) bool { return a.Code == stopped.Code }); found != expected {
			t.Errorf("the link to %s is down: the run has stopped: %t, expected %t", site, found, expected)
		}
	}
}
