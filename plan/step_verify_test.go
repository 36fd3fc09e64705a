package plan

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

func TestManyServicesAreCheckedTogether(t *testing.T) {
	inRescue(t, func(ctx context.Context, _ *world, x *execution) {
		own := map[policy.ServiceID]netip.AddrPort{}
		x.plan.Services = nil
		for i := range maxParallel + 1 {
			id := policy.ServiceID(fmt.Sprint("app", i))
			x.plan.Services, own[id] = append(x.plan.Services, id), netip.MustParseAddrPort(fmt.Sprintf("192.0.2.%d:443", i))
		}
		const shared = "198.51.100.1:443"
		x.cluster.Balancers = func(id policy.ServiceID, _ policy.SiteID) []netip.AddrPort {
			return []netip.AddrPort{own[id], netip.MustParseAddrPort(shared)}
		}
		slow := func() error { time.Sleep(time.Second); return errors.New("timeout") }
		x.dial = func(context.Context, string, string) (net.Conn, error) { return nil, slow() }
		x.cluster.CheckHealth = func(context.Context, policy.ServiceID, policy.SiteID) error { return slow() }
		for step, once := range map[Step]string{StepStart: shared, StepVerify: "app1 at remote: timeout"} {
			began := time.Now()
			c := x.step(step).check(ctx)
			if took := time.Since(began); took != 2*time.Second || c.Met || strings.Count(c.Text, once) != 1 {
				t.Errorf("step %s took %v, want two rounds of 1s, and %q once: %+v", step, took, once, c)
			}
		}
		if got := x.step(StepVerify).condition(); got != "65 services are healthy at remote" {
			t.Errorf("found the condition %q", got)
		}
		if got := x.step(StepVerify).check(ctx).Text; !strings.HasSuffix(got, "status app1; 63 more services") {
			t.Errorf("found the reason %q", got)
		}
	})
}
