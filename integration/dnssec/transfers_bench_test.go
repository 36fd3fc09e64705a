package dnssec

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// delays runs a change. It returns for each secondary how much later than the first of the nodes
// it answers the name failover with an address.
func (p *provider) delays(change func(), address string, nodes ...string) []time.Duration {
	servers := slices.Clone(nodes)
	for _, s := range p.servers {
		servers = append(servers, s.Address)
	}
	times := make([]time.Time, len(servers))
	var polling sync.WaitGroup
	for i, server := range servers {
		polling.Go(func() {
			if err := (testkit.Poll{For: time.Minute, Every: 5 * time.Millisecond}).Until(p.Answers(server, "failover."+Zone, address)); err != nil {
				p.t.Error(err)
			}
			times[i] = time.Now()
		})
	}
	change()
	polling.Wait()
	var delays []time.Duration
	for _, at := range times[len(nodes):] {
		delays = append(delays, at.Sub(slices.MinFunc(times[:len(nodes)], time.Time.Compare)).Round(time.Millisecond))
	}
	return delays
}

// TestBenchSecondaries prints the time from a new answer on the nodes to that answer on the secondaries.
func TestBenchSecondaries(t *testing.T) {
	tier.Bench(t)
	n := NewNetwork(t)
	n.Balancer("203.0.113.10")
	n.Balancer("203.0.113.20")
	p := startProvider(t, n, "$GENERATE 1-400 host$ A 192.0.2.7\n", `services:
  shop:
    names: [failover.shop.example.]
    endpoints: [{site: city-a, address: 203.0.113.10}, {site: city-b, address: 203.0.113.20}]
    check: {tcp: {port: 80}}
`)
	p.awaitSameZone("203.0.113.10", NodeAddresses()...)
	const quiet = 1200 * time.Millisecond // NOTIFY is sent at once only after a quiet second
	all := make([][]time.Duration, len(p.servers))
	for i := range 50 {
		time.Sleep(quiet)
		site, address := []string{"city-b", "city-a"}[i%2], []string{"203.0.113.20", "203.0.113.10"}[i%2]
		for j, delay := range p.delays(func() { p.override(p.cluster.Nodes[i%3], site) }, address, NodeAddresses()...) {
			all[j] = append(all[j], delay)
		}
	}
	p.override(p.cluster.Nodes[0], "city-a")
	_, err := p.cluster.Nodes[0].Run("override", "clear", "failover."+Zone)
	n.must(err)
	p.awaitSameZone("203.0.113.10", NodeAddresses()...)
	time.Sleep(quiet)
	lost := p.delays(func() {
		for _, address := range []string{NodeA, "203.0.113.10"} {
			n.MustRun("ip", strings.Fields("route replace blackhole "+address)...)
		}
		p.cluster.Nodes[0].Kill()
	}, "203.0.113.20", NodeB, NodeC)
	for i, s := range p.servers {
		slices.Sort(all[i])
		t.Logf("%s: median %v, worst of %d %v; with the first site lost %v", s.Kind, all[i][len(all[i])/2], len(all[i]), slices.Max(all[i]), lost[i])
	}
}
