package databases

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const pairConfig = `
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
  city-a: {site: city-a, address: 10.2.0.1, public_key: "KEY-city-a", roles: [dns, probe, plan]}
  city-b: {site: city-b, address: 10.2.0.2, public_key: "KEY-city-b", roles: [dns, probe, plan]}
  remote: {site: remote, address: 10.2.0.3, public_key: "KEY-remote", roles: [dns, probe, plan]}
cluster: {keys_file: gossip.keys}
haproxy_agent: {port: 7947}
dns: {listen: ["{address}:53"], zones: [{name: shop.example, file: shop.zone}]}
services:
  orders-db:
    names: [www.shop.example]
    follows: {database: orders, role: primary}
    endpoints: [{site: city-a, address: 10.2.0.1}, {site: city-b, address: 10.2.0.2}, {site: remote, address: 10.2.0.3}]
databases:
  orders:
    engine: ENGINE
    rpo: 5s
    failover: {max_per_hour: 100}
    rebuild: [/bin/sh, DIR/rebuild, "{site}"]
    members:
      - {site: city-a, dsn_file: 1.dsn, admin_dsn_file: 1-admin.dsn}
      - {site: city-b, dsn_file: 2.dsn, admin_dsn_file: 2-admin.dsn}
      - {site: remote, dsn_file: 3.dsn, admin_dsn_file: 3-admin.dsn}
plans:
  to-remote: {from: [city-a, city-b], to: remote, services: [orders-db]}
`

func TestPostgreSQLPair(t *testing.T) { testPair(t, "postgresql", createPostgreSQLPlan) }
func TestMariaDBPair(t *testing.T)    { testPair(t, "mariadb", createMariaDBPlan) }

// testPair runs the scenarios of the automatic failover. Each has its own network, servers and nodes.
func testPair(t *testing.T, engine string, create func(t *testing.T) engineOfPlan) {
	t.Parallel()
	run := func(name string, test func(*pair), usual time.Duration, options ...tier.Option) {
		t.Run(name, func(t *testing.T) {
			tier.Soak(t, usual, options...)
			p := startPair(t, create(t), pairConfig)
			test(p)
			p.checkRows()
		})
	}
	for _, f := range pairFaults {
		options := []tier.Option{tier.AlsoBench}
		if engine == "postgresql" && f.name == "site-dead" {
			options = append(options, tier.AlsoSystem)
		}
		run(f.name, f.test, 40*time.Second, options...)
	}
	run("stale-replica", (*pair).testStaleReplica, time.Minute)
	run("plan", (*pair).testPlan, time.Minute)
	run("failures", (*pair).testFailures, 3*time.Minute, tier.Seeded, tier.AlsoBench)
	run("packet-loss", (*pair).testPacketLoss, 2*time.Minute, tier.AlsoBench)
	run("clients", (*pair).testClients, time.Minute, tier.AlsoBench)
	if engine == "postgresql" {
		run("promoted-by-hand", (*pair).testPromotedByHand, 6*time.Minute, tier.Alone) // it occupies all cores
	}
	for _, kind := range []string{"switchover", "failover"} {
		if engine == "mariadb" { // a run of PostgreSQL takes the replica from the former primary first
			t.Run("cut-voter-"+kind, func(t *testing.T) {
				tier.Soak(t, time.Minute)
				p := startPair(t, create(t), withApplication())
				p.testCutVoter(kind)
				p.checkRows()
			})
		}
	}
	t.Run("aborted-protect", func(t *testing.T) {
		tier.Soak(t, time.Minute)
		p := startPair(t, create(t), withApplication())
		p.testAbortedProtect()
		p.checkRows()
	})
	for _, m := range pairMistakes {
		if m.engine == "" || m.engine == engine {
			t.Run(m.name, func(t *testing.T) {
				tier.Soak(t, time.Minute, tier.AlsoBench)
				p := startPair(t, create(t), strings.Replace(pairConfig, "failover: {", "failover: {after: "+m.after+", ", 1))
				p.awaitWrites("city-a", cities...)
				m.test(p)
				p.checkRows()
			})
		}
	}
	t.Run("half-rebuilt", func(t *testing.T) {
		tier.Soak(t, time.Minute)
		testHalfRebuilt(t, create(t))
	})
	t.Run("never-alone", func(t *testing.T) {
		tier.Soak(t, time.Minute)
		startPair(t, create(t), strings.Replace(pairConfig, "failover: {", "failover: {without_replica: wait, ", 1)).testNeverAlone()
	})
}

// pair is a database with automatic failover, and its clients.
type pair struct {
	*cluster
	servers   engineOfPlan
	customers map[string]*customer // at each city
	members   *checker             // writes to each member, whatever the name says
	loads     []*load              // of all clients
}

// cities have the members of the pair.
var cities = sites[:2]

func otherCity(site string) string { return cities[1-slices.Index(cities, site)] }

func startPair(t *testing.T, e engineOfPlan, config string) *pair {
	p := launchPair(t, e, config)
	p.awaitSync()
	p.startClients("first")
	return p
}

// launchPair starts the nodes, but no clients. It does not wait until the pair is in sync.
func launchPair(t *testing.T, e engineOfPlan, config string) *pair {
	e.network.distance(roundTrip)
	p := &pair{cluster: newCluster(t, e.network), servers: e}
	p.configure(strings.ReplaceAll(config, "ENGINE", e.name), e.dsn)
	for _, node := range p.nodes {
		node.Wrapper = []string{"sh", "-c", `exec "$@" --log-level debug`, "sh"} // it has the steps of owners
	}
	t.Cleanup(p.printPromotionLogs)
	p.startNodes()
	p.rebuildMembers(e.rebuild)
	return p
}

// printPromotionLogs prints more of the logs after a failure than the test kit does, without the debug messages.
func (p *pair) printPromotionLogs() {
	if !p.t.Failed() {
		return
	}
	for _, site := range sites {
		lines := slices.DeleteFunc(strings.Split(p.nodes[site].Log.Text(), "\n"), func(line string) bool { return strings.Contains(line, "level=DEBUG") })
		p.t.Logf("the node at %s:\n%s", site, strings.Join(lines[max(0, len(lines)-100):], "\n"))
	}
}

// startClients starts the customers and the checker. Their rows begin with a prefix.
func (p *pair) startClients(prefix string) {
	p.members, p.customers = startChecker(p.t, p.servers, prefix), map[string]*customer{}
	p.loads = []*load{&p.members.load}
	for _, site := range cities {
		p.customers[site] = p.startCustomer(prefix, site)
		p.loads = append(p.loads, &p.customers[site].load)
	}
}

// keepBusy adds clients that write 200 rows a second through the name.
func (p *pair) keepBusy() {
	r := p.resolver("city-a")
	p.loads = append(p.loads, startLoad(p.t, "busy", 8, func(int) client { return p.servers.application(r.host, r.lookUp()) }))
}

// resolver returns a resolver at a city, which prefers the node there.
func (p *pair) resolver(site string) *resolver {
	return &resolver{host: p.network.hosts[site], nodes: []string{addresses[site], addresses["remote"], addresses[otherCity(site)]}, recheck: faultTime}
}

func (p *pair) stopClients() {
	for _, l := range p.loads {
		l.stop()
	}
}

// checkRows stops the clients. All members must have all acknowledged rows.
func (p *pair) checkRows() {
	p.t.Helper()
	p.stopClients()
	p.members.check()
	for _, l := range p.loads {
		p.servers.complete(l)
	}
}

// pairStatus is the output of 'pharos databases'.
type pairStatus struct {
	lag.Status
	Failover struct {
		failover.Status
		Promotions int
		CompleteTo time.Time `json:"complete_to"`
	}
}

func (p *pair) status(node string) (pairStatus, error) {
	out, err := p.pharos(node, "", "databases", "orders", "-o", "json")
	list := make([]pairStatus, 1)
	if err == nil {
		err = json.Unmarshal([]byte(out), &list)
	}
	return list[0], err
}

// awaitSync waits until all nodes say that an automatic failover is possible, and that all members replicate. It returns
// the site of the primary, and the number of automatic promotions.
func (p *pair) awaitSync() (primary string, promotions int) {
	p.t.Helper()
	testkit.Eventually(p.t, func() error {
		primary, promotions = "", 0
		for _, node := range sites {
			s, err := p.status(node)
			if err != nil {
				return err
			}
			if primary == "" {
				primary = string(s.Failover.Primary)
			}
			if len(s.Failover.Obstacles) > 0 || !s.OK() || string(s.Failover.Primary) != primary || s.Primaries()[0] != primary {
				out, _ := p.pharos(node, "", "databases", "orders")
				return fmt.Errorf("expected a pair in sync with the primary %q, but %s shows\n%s", primary, node, out)
			}
			promotions = max(promotions, s.Failover.Promotions)
		}
		return nil
	})
	return primary, promotions
}

// awaitWrites waits until the primary at a site has acknowledged a new row of the customers at some cities.
func (p *pair) awaitWrites(primary string, customers ...string) {
	p.t.Helper()
	now := time.Now()
	for _, site := range customers {
		testkit.Until(p.t, fmt.Sprintf("the customer at %s writes to %s", site, primary), func() bool {
			return len(p.customers[site].writes(primary, now)) > 0
		})
	}
}

// writes returns the rows that the member at a site has acknowledged, of those that began after a time.
func (p *pair) writes(site string, since time.Time) []attempt {
	p.members.mu.Lock()
	list := slices.DeleteFunc(slices.Concat(p.members.accepted[site]...), func(a attempt) bool { return a.begin.Before(since) })
	p.members.mu.Unlock()
	for _, c := range p.customers {
		list = append(list, c.writes(site, since)...)
	}
	return list
}

// checkFence fails the test if the former primary has acknowledged a row that began after the first one of its successor.
func (p *pair) checkFence(former string, failed time.Time) {
	p.t.Helper()
	promoted := slices.MinFunc(p.writes(otherCity(former), failed), func(a, b attempt) int { return a.end.Compare(b.end) }).end
	if late := p.writes(former, promoted); len(late) > 0 {
		p.t.Errorf("%s acknowledged %d rows that began after the promotion, one of them %v after it", former, len(late), late[0].begin.Sub(promoted))
	}
}

// checkNoPromotion fails the test if the other member has acknowledged a row since a time.
func (p *pair) checkNoPromotion(primary string, since time.Time) {
	p.t.Helper()
	if rows := p.writes(otherCity(primary), since); len(rows) > 0 {
		p.t.Fatalf("%s acknowledged %d rows, expected no promotion", otherCity(primary), len(rows))
	}
}

// customer writes a row through the name ten times a second, each over a new connection. An attempt that hangs does not
// delay the next one, so a gap does not depend on timeouts.
type customer struct {
	load                          // has the acknowledged rows
	accepted map[string][]attempt // by the address of the server
}

func (p *pair) startCustomer(prefix, site string) *customer {
	c, r := &customer{accepted: map[string][]attempt{}}, p.resolver(site)
	ctx, cancel := context.WithCancel(p.t.Context())
	var group sync.WaitGroup
	write := func(row, address string) {
		client, a := p.servers.application(r.host, address), attempt{begin: time.Now()}
		defer client.close()
		if c.insert(ctx, client, row) == nil {
			a.end = time.Now()
			c.mu.Lock()
			defer c.mu.Unlock()
			c.accepted[address] = append(c.accepted[address], a)
		}
	}
	group.Go(func() {
		for i, tick := 0, time.Tick(100*time.Millisecond); ctx.Err() == nil; i++ {
			if address := r.lookUp(); address != "" {
				group.Go(func() { write(fmt.Sprintf("%s-customer-%s-%d", prefix, site, i), address) })
			}
			<-tick
		}
	})
	c.stop = sync.OnceFunc(func() {
		cancel()
		group.Wait()
	})
	p.t.Cleanup(c.stop)
	return c
}

// writes returns the rows that the member at a site has acknowledged, of those that began after a time.
func (c *customer) writes(site string, since time.Time) []attempt {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.accepted["10.2.0."+addresses[site]]), func(a attempt) bool { return a.begin.Before(since) })
}
