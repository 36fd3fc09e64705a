package databases

import (
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

// testNeverAlone kills a primary that has commits which its replica lacks. With without_replica: wait,
// the promoted member acknowledges nothing until the former primary is rebuilt from it.
func (p *pair) testNeverAlone() {
	p.awaitWrites("city-a", cities...)
	route := func(verb string) { p.network.ip(p.network.hosts["city-a"], "route", verb, "blackhole 10.1.0.2") }
	route("add")
	time.Sleep(noGap) // customers write more often
	began, repair := time.Now(), p.kill("city-a")
	testkit.Until(p.t, "city-b is promoted", func() bool {
		s, err := p.status("city-b")
		return err == nil && s.Failover.Promotions == 1
	})
	time.Sleep(faultTime)
	if rows := p.writes("city-b", began); len(rows) > 0 {
		p.t.Fatalf("city-b acknowledged %d rows alone", len(rows))
	}
	route("delete")
	repair()
	p.awaitWrites("city-b", cities...)
	p.awaitSync()
	p.checkRows()
}
