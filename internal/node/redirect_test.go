package node

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

func TestRedirectionWaitsOnceForAllServices(t *testing.T) {
	move := policy.Order{Kind: policy.KindActiveMetro}
	var waits []api.Wait
	err := giveInTurn(t.Context(), []policy.Order{{Kind: policy.KindSiteLost}, move, move, move},
		func(_ context.Context, _ policy.Order, g api.OrderOptions) (api.OrderResult, error) {
			waits = append(waits, g.Wait)
			return api.OrderResult{}, nil
		})
	if want := []api.Wait{api.WaitReachable, api.WaitLocal, api.WaitLocal, api.WaitReachable}; err != nil || !slices.Equal(waits, want) {
		t.Errorf("found %v, %v, expected %v", waits, err, want)
	}
}

// The loss of a site suspends the override to it, so the failover after that changes the answer.
func TestDryRunOfRedirectionWithLostSites(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	c.start(t, "a1", "b1", "r1")
	if _, err := c["r1"].order(policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-b"}}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"a1", "b1"} {
		if err := c[name].stop(); err != nil {
			t.Fatal(err)
		}
	}
	r := plan.Redirection{
		Services: []policy.ServiceID{"shop"}, To: "remote", Lost: []policy.SiteID{"city-a", "city-b"}, Author: "ann", Reason: "flood", DryRun: true,
	}
	var p policy.Preview
	testkit.Until(t, "both sites can be declared lost", func() bool {
		var err error
		p, err = c["r1"].node.redirect(t.Context(), r)
		return err == nil
	})
	if len(p.Names) != 1 || !strings.HasPrefix(p.Names[0].Before, addrB) || !strings.HasPrefix(p.Names[0].After, addrR) {
		t.Errorf("found %+v, expected a change from %s to %s", p.Names, addrB, addrR)
	}
	if p.Role != policy.Approve || len(p.Confirm) == 0 || !strings.Contains(p.Confirm[0], "city-b") {
		t.Errorf("found the role %s and the statements %q, expected approve and a statement about city-b", p.Role, p.Confirm)
	}
	c.all(t, addrB, "r1")
	r.DryRun = false
	if _, err := c["r1"].node.redirect(t.Context(), r); err != nil {
		t.Fatal(err)
	}
	c.all(t, addrR, "r1")
}
