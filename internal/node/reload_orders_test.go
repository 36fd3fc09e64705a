package node

import (
	"os"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// A drain whose object leaves the configuration causes a warning, and an alarm until it is ended.
func TestDrainLosesItsObject(t *testing.T) {
	t.Parallel()
	for key, change := range map[string][2]string{
		"site/city-b":          {"city-b", "city-c"},
		"endpoint/shop/city-b": {"  shop:", "  store:"},
		"vip/" + addrB + "/32": {addrB, "203.0.113.21"},
	} {
		kind, _, _ := strings.Cut(key, "/") // the configuration has the name of the test in a path
		t.Run(kind, func(t *testing.T) {
			r := newRig(t)
			r.start()
			if _, err := r.order(policy.Order{Kind: policy.KindDrain, Key: key}); err != nil {
				t.Fatal(err)
			}
			r.wantAlarm("order/drain/"+key, false)
			text, err := os.ReadFile(r.configPath())
			if err != nil {
				t.Fatal(err)
			}
			r.write("pharos.yaml", strings.ReplaceAll(string(text), change[0], change[1]))
			wantWarning := func(command string, warnings policy.Problems, err error) {
				t.Helper()
				if err != nil || !strings.Contains(warnings.Error(), "drain "+key) {
					t.Errorf("%s: found %v and the warnings %q, expected one of the drain", command, err, warnings)
				}
			}
			diff, err := r.node.Diff(t.Context(), "")
			wantWarning("diff", diff.Warnings, err)
			result, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "root")
			wantWarning("reload", result.Warnings, err)
			r.wantAlarm("order/drain/"+key, true)

			if _, err := r.order(policy.Order{Kind: policy.KindDrain, Key: key, Clear: true}); err != nil {
				t.Fatal(err)
			}
			r.wantAlarm("order/drain/"+key, false)
		})
	}
}

// A restart shows no warnings, so a failover or a loss that it ends needs an alarm.
func TestRestartAfterRenameRaisesAnAlarm(t *testing.T) {
	t.Parallel()
	failover := policy.Order{Kind: policy.KindActiveMetro, Key: "service/shop", Metro: "far"}
	failback := policy.Order{Kind: policy.KindActiveMetro, Key: "service/shop", Metro: "city"}
	loss := policy.Order{Kind: policy.KindSiteLost, Key: "city-b"}
	service := []string{"  shop:", "  store:"}
	for name, c := range map[string]struct {
		orders []policy.Order
		rename []string
		cause  string
		alarm  bool
	}{
		"failover": {[]policy.Order{failover}, service, "order/active-metro/shop", true},
		"metro":    {[]policy.Order{failover}, []string{"  shop:", "  store:", "metro: far", "metro: west"}, "order/active-metro/shop", true},
		"failback": {[]policy.Order{failover, failback}, service, "order/active-metro/shop", false},
		"loss":     {[]policy.Order{loss}, []string{"city-b", "city-c"}, "order/site-lost/city-b", true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.start()
			for _, o := range c.orders {
				if _, err := r.order(o); err != nil {
					t.Fatal(err)
				}
			}
			r.wantAlarm(c.cause, false)
			r.edit(c.rename...)
			r.restart()
			r.wantAlarm(c.cause, c.alarm)
			if !c.alarm {
				return
			}
			if _, err := r.order(policy.Order{Kind: policy.KindAck, Key: c.cause}); err != nil {
				t.Fatal(err)
			}
			r.wantAlarm(c.cause, false)
			r.restart()
			r.wantAlarm(c.cause, false)
		})
	}
}
