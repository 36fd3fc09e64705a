package main

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/shop/judge"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestPowerLosses takes the power from city-a ten times with each engine, and logs the outages. The shop has a
// TTL of 1 s, and the default times of the failover. The operator only moves it back for the next loss.
func TestPowerLosses(t *testing.T) {
	for _, e := range engines {
		t.Run(e.name, func(t *testing.T) {
			tier.Bench(t)
			t.Parallel()
			measureLosses(t, e, 10)
		})
	}
}

func measureLosses(t *testing.T, e engine, count int) {
	n := newNight(t, e, 1, variant{size: usualSize, app: &ownShop, volatile: true})
	for _, s := range n.sites {
		n.play(fmt.Sprintf("run %s sed -i -e 's/ttl: 2s/ttl: 1s/' -e 's/after: 4s/max_per_hour: 20/' /etc/pharos/pharos.yaml /etc/pharos/%s/shopdb.yaml", s.name, n.engine.name))
	}
	n.play("reload-all")
	var outages []time.Duration
	for range count {
		time.Sleep(3 * time.Second)
		testkit.Eventually(t, n.redundant)
		outages = append(outages, n.losePower())
		t.Logf("orders succeeded again after %s", outages[len(outages)-1].Round(100*time.Millisecond))
		time.Sleep(6 * time.Second) // until the member of the database counts as up
		n.play("run city-a pharos drain site/city-b --reason CHG-1\nrun city-a pharos undrain site/city-b --reason CHG-1\nawait city-a")
	}
	t.Logf("median: %s", slices.Sorted(slices.Values(outages))[count/2].Round(100*time.Millisecond))
	n.judge(t, "power-losses", n.morning())
}

// losePower lets city-a fail and return without an operator, until every acknowledged upload is at all sites. It returns
// the time until an order succeeded.
func (n *night) losePower() (outage time.Duration) {
	n.t.Helper()
	off := time.Now()
	n.play("off city-a")
	var acknowledged []judge.Order
	read := func() {
		n.with(func(r *judge.Record) {
			acknowledged = slices.DeleteFunc(slices.Clone(r.Orders), func(o judge.Order) bool { return o.Error != "" })
		})
	}
	testkit.Eventually(n.t, func() error {
		read()
		if i := slices.IndexFunc(acknowledged, func(o judge.Order) bool { return o.Began.After(off) && o.File == "city-b" }); i >= 0 {
			outage = acknowledged[i].Ended.Sub(off)
			return nil
		}
		return fmt.Errorf("no order has succeeded since %s", off.Format(time.TimeOnly))
	})
	time.Sleep(5 * time.Second)
	n.play("on city-a")
	read()
	testkit.Eventually(n.t, func() error {
		for _, s := range n.sites {
			files, err := n.app.readFiles(s.edge.Path(n.app.uploads))
			if i := slices.IndexFunc(acknowledged, func(o judge.Order) bool { return !slices.Contains(files, o.ID) }); i >= 0 {
				return fmt.Errorf("%s lacks the file of %+v (%v)", s.name, acknowledged[i], err)
			}
		}
		return n.redundant()
	})
	return outage
}

// redundant returns nil if the shop and its database could fail over. Alarms may outlast their causes.
func (n *night) redundant() error {
	views := n.lastViews()
	for _, v := range views {
		if title := v.Summary.Verdict.Title; len(views) < len(n.sites) || !v.Failovers[0].Possible() || title != "All 2 services are up" {
			return fmt.Errorf("%s: %s. %s", v.Node, title, v.Failovers[0].FailoverText())
		}
	}
	return nil
}
