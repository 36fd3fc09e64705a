package probe

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
)

// The alarm lists the targets that can't be checked, and each remedy once.
func TestBlindAlarms(t *testing.T) {
	at := time.Unix(1700000000, 0)
	icmp := func(address string, since time.Time) Blindness {
		return Blindness{Target: "icmp " + address, Since: since, Reason: "socket: permission denied", Remedy: "give the service CAP_NET_RAW"}
	}
	tcp := Blindness{Target: "tcp 192.0.2.9", Since: at, Reason: "socket: too many open files", Remedy: "raise the limit"}
	for _, tc := range []struct {
		name   string
		list   []Blindness
		all    bool
		expect []policy.AlarmStatus
	}{
		{"none", nil, false, nil},
		{"one", []Blindness{icmp("192.0.2.1", at)}, false, []policy.AlarmStatus{{
			Code: policy.AlarmChecksNotRunning, Severity: policy.Warning, Cause: "probes", Since: at,
			Title:  "this host can't run some of its health checks",
			Effect: "the state of their targets is frozen",
			Detail: "icmp 192.0.2.1: socket: permission denied",
			Remedy: "give the service CAP_NET_RAW",
		}}},
		{"all", []Blindness{icmp("192.0.2.1", at), icmp("192.0.2.2", at.Add(time.Second)), icmp("192.0.2.3", at), tcp}, true, []policy.AlarmStatus{{
			Code: policy.AlarmChecksNotRunning, Severity: policy.Warning, Cause: "probes", Since: at.Add(time.Second),
			Title:  "this host can't run any of its health checks",
			Effect: "the state of their targets is frozen",
			Detail: "icmp 192.0.2.1: socket: permission denied; " +
				"icmp 192.0.2.2: socket: permission denied; icmp 192.0.2.3: socket: permission denied; and 1 more",
			Remedy: "give the service CAP_NET_RAW; raise the limit",
		}}},
	} {
		if diff := cmp.Diff(tc.expect, blindAlarms(tc.list, tc.all)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tc.name, diff)
		}
	}
}
