package databases

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const planConfig = `
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
  city-a: {site: city-a, address: 10.2.0.1, public_key: "KEY-city-a", roles: [dns, probe, plan, replicate]}
  city-b: {site: city-b, address: 10.2.0.2, public_key: "KEY-city-b", roles: [dns, probe, plan, replicate]}
  remote: {site: remote, address: 10.2.0.3, public_key: "KEY-remote", roles: [dns, probe, plan, replicate]}
  edge: {site: remote, address: 10.2.0.4, public_key: "KEY-edge", roles: [dns, probe, plan, replicate]}
cluster: {keys_file: gossip.keys}
dns: {listen: ["{address}:53"], zones: [{name: shop.example, file: shop.zone}]}
services:
  shop:
    names: [www.shop.example]
    ttl: 2s
    ttl_floor: 1s
    endpoints: [{site: city-a, address: 10.2.0.1}, {site: city-b, address: 10.2.0.2}, {site: remote, address: 10.2.0.3}]
    check: {http: {url: "http://{address}:8080/"}, interval: 500ms, timeout: 400ms, fall: 2, rise: 2}
    needs: {databases: [orders]}
databases:
  orders:
    engine: ENGINE
    rpo: 5s
    synchronous: true
    rebuild: [/bin/sh, DIR/rebuild, "{site}"]
    members:
      - {site: city-a, dsn_file: 1.dsn, admin_dsn_file: 1-admin.dsn}
      - {site: city-b, dsn_file: 2.dsn, admin_dsn_file: 2-admin.dsn}
      - {site: remote, dsn_file: 3.dsn, admin_dsn_file: 3-admin.dsn}
stores:
  city-a: {site: city-a, dir: DIR/photos/city-a, shared: true}
  remote: {site: remote, dir: DIR/photos/remote, shared: true}
datasets:
  photos: {from: city-a, to: remote, incremental: 1s, rpo: 1m}
plans:
  to-remote:
    from: [city-a, city-b]
    to: remote
    services: [shop]
    rto: 1m
    rollback_after: 20s
    hooks: {start: {exec: [/bin/sh, DIR/start]}, fence: {exec: [/bin/sh, DIR/fence]}}
`

const planZone = `
@ 300 IN SOA ns1.shop.example. hostmaster.shop.example. 1 3600 600 604800 300
@ 300 IN NS ns1.shop.example.
ns1 300 IN A 10.2.0.1
`

// rebuildScript asks the test to rebuild a member. It stands for a program on the host of the database. The file slow
// delays it.
const rebuildScript = `
while [ -e "DIR/slow" ]; do sleep 0.1; done
echo "$2" $3 >"DIR/$1.tmp" && mv "DIR/$1.tmp" "DIR/$1.request"
while [ -e "DIR/$1.request" ]; do sleep 0.1; done
[ ! -e "DIR/$1.failed" ] || { tail -n 5 "DIR/$1.failed"; exit 1; }
`

// owner is the node that executes the runs to the site remote, as long as it is reachable.
const owner = "edge"

// cluster has an application in each site, and a Pharos node on each host.
type cluster struct {
	t            *testing.T
	network      *network
	dir          string
	nodes        map[string]*testkit.Node
	applications map[string]*http.Server
}

func newCluster(t *testing.T, n *network) *cluster {
	return &cluster{t: t, network: n, dir: t.TempDir(), nodes: map[string]*testkit.Node{}, applications: map[string]*http.Server{}}
}

// startCluster starts the applications and the nodes. dsn returns the contents of the DSN files of a site.
func startCluster(t *testing.T, n *network, engine string, dsn func(site string) (measure, admin string)) *cluster {
	t.Helper()
	c := newCluster(t, n)
	c.setHook("start", "")
	c.setHook("fence", "")
	mountDisk(t, filepath.Join(c.dir, owner))
	c.configure(strings.ReplaceAll(planConfig, "ENGINE", engine), dsn)
	for _, site := range sites {
		c.serveApplication(site, http.StatusOK)
		if err := os.MkdirAll(c.photos(site), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	c.startNodes()
	return c
}

// configure writes the files of the nodes. Each host has a node if the configuration has a place for its key.
func (c *cluster) configure(config string, dsn func(site string) (measure, admin string)) {
	c.t.Helper()
	config = strings.ReplaceAll(config, "DIR", c.dir)
	files := map[string]string{"shop.zone": planZone, "gossip.keys": testkit.NewGossipKey(), "rebuild": strings.ReplaceAll(rebuildScript, "DIR", c.dir)}
	for name := range addresses {
		if strings.Contains(config, "KEY-"+name) {
			c.nodes[name] = testkit.NewNode(c.t, c.network.hosts[name], c.dir, name)
			config = strings.Replace(config, "KEY-"+name, c.nodes[name].NewKey(), 1)
		}
	}
	for _, site := range sites {
		files[addresses[site]+".dsn"], files[addresses[site]+"-admin.dsn"] = dsn(site)
	}
	files["pharos.yaml"] = config
	testkit.WriteFiles(c.t, c.dir, files)
}

func (c *cluster) startNodes() {
	c.t.Helper()
	for _, node := range c.nodes {
		node.Launch()
	}
	for _, node := range c.nodes {
		node.AwaitReady()
	}
}

// serveApplication answers the health checks of a site with a status.
func (c *cluster) serveApplication(site string, status int) {
	c.t.Helper()
	if last := c.applications[site]; last != nil {
		_ = last.Close()
	}
	var l net.Listener
	err := c.network.hosts[site].Do(func() (err error) {
		l, err = net.Listen("tcp", ":8080")
		return err
	})
	if err != nil {
		c.t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })}
	go func() { _ = server.Serve(l) }()
	c.applications[site] = server
	c.t.Cleanup(func() { _ = server.Close() })
}

// pharos runs a command on the node of a site. input answers its questions.
func (c *cluster) pharos(site, input string, args ...string) (string, error) {
	return c.nodes[site].RunWith(strings.NewReader(input), args...)
}

// must runs a command that must succeed.
func (c *cluster) must(site, input string, args ...string) string {
	c.t.Helper()
	out, err := c.pharos(site, input, args...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Logf("pharos %s\n%s", strings.Join(args, " "), out)
	return out
}

// ready waits until the last run, if any, has ended and the dry run of a plan finds no obstacles.
// A run that still rebuilds replicas can stop one of them right after a successful dry run.
func (c *cluster) ready(site, kind string, flags ...string) {
	c.t.Helper()
	testkit.Eventually(c.t, func() error {
		if r, err := c.lastRun(site); err == nil && !r.ended() {
			return fmt.Errorf("found %+v, expected that the last run has ended", r)
		}
		out, err := c.pharos(site, "", append([]string{kind, "to-remote", "--dry-run"}, flags...)...)
		if planned := kind != "failover" && !slices.Contains(flags, "--unplanned"); planned && strings.Contains(out, "Confirm it by phone") {
			return fmt.Errorf("found a member that is down in\n%s", out)
		}
		return err
	})
}

// rebuildMembers carries out the requests of rebuildScript until the test ends.
func (c *cluster) rebuildMembers(rebuild func(site, primary string) error) {
	done := make(chan struct{})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for {
			for _, site := range sites {
				request := filepath.Join(c.dir, site+".request")
				if primary, err := os.ReadFile(request); err == nil {
					failed := filepath.Join(c.dir, site+".failed")
					_ = os.Remove(failed)
					if err := rebuild(site, strings.TrimSpace(string(primary))); err != nil {
						_ = os.WriteFile(failed, []byte(err.Error()), 0o600)
					}
					_ = os.Remove(request)
				}
			}
			select {
			case <-done:
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	}()
	c.t.Cleanup(func() {
		close(done)
		<-ended
	})
}

// engineOfPlan is a database product in a test of plans.
type engineOfPlan struct {
	*servers
	name    string
	dsn     func(site string) (measure, admin string)
	rebuild func(site, primary string) error
	rows    func(site string) []string
	start   func(site string)
	// readCopy returns a text with all rows, in quotes, in the data of a former primary.
	readCopy func(dir string) string
	// disturb causes a fault in the last step of the next run. repair checks that the run reports it, and removes it.
	disturb func(c *cluster) (repair func())

	statements    statements
	revoke, grant string // a privilege of the administrator
	denied        string // part of the error without it
	asynchronous  string // lets commits of the application succeed without a replica
	fill          string // writes 30 MB
	passFence     string // commits at a fenced server
}

// complete waits until all members have all confirmed rows.
func (e engineOfPlan) complete(l *load) {
	e.t.Helper()
	for _, site := range sites {
		testkit.Eventually(e.t, func() error { return l.missing(e.rows(site)) })
	}
}

// lostNothing checks that no member has kept its data for lost transactions: planned runs lose none. Each copy takes the
// space of the whole server.
func (e engineOfPlan) lostNothing() {
	e.t.Helper()
	if copies := e.copies(); len(copies) > 0 {
		e.t.Errorf("found the copies %q, expected none", copies)
	}
}

// copies returns the directories in which members have kept their data for lost transactions.
func (e engineOfPlan) copies() (all []string) {
	e.t.Helper()
	for _, pattern := range []string{"*.lost-*", "*/data.lost-*"} {
		found, err := filepath.Glob(filepath.Join(e.dir, pattern))
		if err != nil {
			e.t.Fatal(err)
		}
		all = append(all, found...)
	}
	return all
}

// removeCopies frees the space of the copies. No rebuild may be running.
func (e engineOfPlan) removeCopies() {
	e.t.Helper()
	for _, dir := range e.copies() {
		if err := os.RemoveAll(dir); err != nil {
			e.t.Fatal(err)
		}
	}
}

// scenarios move a service with its database to another site and back by command. integration/shop has a short form
// of the loss of both cities.
var scenarios = []struct {
	name    string
	test    func(t *testing.T, c *cluster, e engineOfPlan)
	usual   time.Duration
	short   string // the engines with which make test-system runs a short form
	options []tier.Option
}{
	{"planned", testPlanned, 2 * time.Minute, "postgresql mariadb", []tier.Option{tier.AlsoBench}},
	{"owner", testOwnerFails, 3 * time.Minute, "postgresql", []tier.Option{tier.AlsoBench, tier.Seeded}},
	{"return", testReturn, 3 * time.Minute, "mariadb", nil},
	{"faults", testFaults, 4 * time.Minute, "mariadb", []tier.Option{tier.AlsoBench}},
	{"promoted", testPromoted, time.Minute, "postgresql", nil},
	{"mistakes", testMistakes, time.Minute, "postgresql", nil},
	{"loss", testLoss, 2 * time.Minute, "", []tier.Option{tier.AlsoBench}},
	{"catch-up", testCatchUp, time.Minute, "", nil},
	{"member-down", testMemberDown, time.Minute, "", nil},
	{"passed-fence", testPassedFence, time.Minute, "", nil},
	{"blocked", testBlockedTime, time.Minute, "", []tier.Option{tier.AlsoBench}},
	{"setups", testSetups, time.Minute, "", nil},
	{"delayed", testDelayed, time.Minute, "", nil},
	{"alarms", testAlarms, time.Minute, "", nil},
}

// testPlan runs the scenarios of an engine. Each has its own network, servers and nodes, with city-a as the primary.
func testPlan(t *testing.T, engine string, create func(t *testing.T) engineOfPlan) {
	t.Parallel()
	for _, s := range scenarios {
		options := s.options
		if strings.Contains(s.short, engine) {
			options = append(slices.Clip(options), tier.AlsoSystem)
		}
		t.Run(s.name, func(t *testing.T) {
			tier.Soak(t, s.usual, options...)
			e := create(t)
			e.network.distance(roundTrip)
			c := startCluster(t, e.network, e.name, e.dsn)
			c.rebuildMembers(e.rebuild)
			s.test(t, c, e)
		})
	}
}

// testPlanned moves the service to the remote site and back while clients write. The short form also causes a fault.
func testPlanned(t *testing.T, c *cluster, e engineOfPlan) {
	writes, members := startLoad(t, "planned", 20, e.followDNS()), startChecker(t, e, "members")
	writes.more(t)
	times := map[string][]time.Duration{}
	for range tier.Size(1, 2, 10) {
		for _, run := range []struct{ site, kind string }{{"remote", "switchover"}, {"city-a", "failback"}} {
			c.ready(run.site, run.kind)
			repair := func() {}
			if run.kind == "switchover" && !tier.Long() {
				repair = e.disturb(c)
			}
			writes.longestGap()
			wait := c.begin(run.site, run.kind)
			repair()
			wait()
			writes.more(t)
			members.check()
			r, err := c.lastRun(run.site)
			if err != nil {
				t.Fatal(err)
			}
			if len(r.Searched) == 0 {
				t.Errorf("found %+v, expected that the former primary was searched", r)
			}
			c.must(run.site, "", "plan", "report")
			gap, promoted := writes.longestGap(), r.end("promote").Sub(r.Blocked)
			limit(t, "longest time without a write", gap, promoted+r.Outage.TTL+2*time.Second)
			for text, duration := range map[string]time.Duration{
				"from the fence to the end of the promotion": promoted, "longest time without a write": gap,
				"reported outage": r.Moved.Sub(r.Blocked) + r.Outage.TTL, "from the redirection until all members replicate": r.end("protect").Sub(r.Moved),
			} {
				times[text] = append(times[text], duration.Round(time.Millisecond))
			}
		}
	}
	for text, list := range times {
		t.Logf("%s: median %v, worst %v of %v", text, median(list), slices.Max(list), list)
	}
	limit(t, "median from the fence to the end of the promotion", median(times["from the fence to the end of the promotion"]), 2*time.Second)
	t.Logf("%.0f rows/s", writes.rate(times["longest time without a write"]))
	writes.stop()
	members.stop()
	e.complete(writes)
	e.complete(&members.load)
	e.lostNothing()
}

// limit fails a benchmark if a time is too long. The other tiers also run on busy machines.
func limit(t *testing.T, text string, found, longest time.Duration) {
	t.Helper()
	if tier.Measuring() && found > longest {
		t.Errorf("%s: found %v, expected at most %v", text, found, longest)
	}
}

func median(list []time.Duration) time.Duration {
	list = slices.Sorted(slices.Values(list))
	return list[len(list)/2]
}

// testLoss moves the service after the loss of both production sites.
func testLoss(t *testing.T, c *cluster, e engineOfPlan) {
	losses := tier.Size(1, 1, 10)
	c.addDataset()
	for round := range losses {
		c.changePhoto("city-a", fmt.Sprintf("old %d", round))
		c.waitForPhoto(fmt.Sprintf("old %d", round))
		l := e.loseSites(c, round)
		c.changePhoto("remote", fmt.Sprintf("newer %d", round))
		unplanned := startLoad(t, fmt.Sprintf("unplanned-%d", round), 20, e.followDNS())
		unplanned.more(t)
		e.returnSites(c, l)
		c.waitForPhoto(fmt.Sprintf("newer %d", round)) // the returned site has not overwritten it
		unplanned.stop()
		e.complete(unplanned)
		if round < losses-1 {
			c.ready("city-a", "failback")
			c.must("city-a", "", "failback", "to-remote", "--reason", "INC-9")
		}
	}
	// A failover to the same site makes all members replicas again.
	e.sql("city-b", e.statements.disconnect)
	c.ready("remote", "failover")
	out, _ := c.pharos("remote", "yes\n", "failover", "to-remote", "--reason", "INC-9: city-b is no replica") // it may still copy data
	if !strings.Contains(out, "shop: now at remote") {
		t.Errorf("expected that shop is at remote, found\n%s", out)
	}
	again := startLoad(t, "again", 20, e.followDNS())
	again.more(t)
	again.stop()
	e.complete(again)
}

func TestPostgreSQLPlan(t *testing.T) { testPlan(t, "postgresql", createPostgreSQLPlan) }

func createPostgreSQLPlan(t *testing.T) engineOfPlan {
	p := newPostgres(t, newNetwork(t))
	p.limitDisk("remote")
	p.create()
	p.sql("city-a", "\\c shop shop\nCREATE TABLE orders (name text)")
	e := engineOfPlan{
		servers: p.servers, name: "postgresql", rebuild: p.tryRebuild, start: p.start, dsn: p.planDSN, rows: p.rows, readCopy: p.readCopy,
		statements: p.statements(), revoke: "REVOKE shop FROM pharos_admin", grant: "GRANT shop TO pharos_admin", denied: "must be owner of database shop",
		asynchronous: "ALTER ROLE shop SET synchronous_commit = local",
		fill:         "DROP TABLE IF EXISTS filler; CREATE TABLE filler AS SELECT repeat('x', 1000) FROM generate_series(1, 30000)",
		passFence:    "SET synchronous_commit = local; CREATE TABLE late AS SELECT 1",
	}
	e.disturb = e.disturbPostgreSQL
	return e
}

// planDSN returns the contents of the DSN files of a site.
func (p postgres) planDSN(site string) (measure, admin string) {
	at := "host=10.1.0." + addresses[site] + " sslmode=disable dbname=postgres "
	return at + "user=pharos password=change-me", at + "user=pharos_admin"
}

func TestMariaDBPlan(t *testing.T) { testPlan(t, "mariadb", createMariaDBPlan) }

func createMariaDBPlan(t *testing.T) engineOfPlan {
	m := newMariaDB(t, newNetwork(t))
	m.limitDisk("remote")
	m.create()
	m.createAccounts()
	e := engineOfPlan{
		servers: m.servers, name: "mariadb", start: m.start, rows: m.rows, readCopy: m.readCopy,
		rebuild: func(site, primary string) error {
			_, err := m.runRebuild(site, primary)
			return err
		},
		dsn: func(site string) (string, string) {
			at := "@tcp(10.1.0." + addresses[site] + ":3306)/"
			return "pharos:change-me" + at, "pharos_admin:change-me" + at + "\nMASTER_USER = 'replicator', MASTER_PASSWORD = 'secret', MASTER_CONNECT_RETRY = 1\n"
		},
		statements: m.statements(), denied: "READ_ONLY ADMIN",
		revoke: "REVOKE READ_ONLY ADMIN ON *.* FROM pharos_admin; KILL USER pharos_admin", grant: "GRANT READ_ONLY ADMIN ON *.* TO pharos_admin; KILL USER pharos_admin",
		fill:      "CREATE OR REPLACE TABLE shop.filler AS SELECT REPEAT('x', 1000) AS x FROM shop.seq_1_to_30000",
		passFence: "INSERT INTO shop.acknowledged VALUES ('late')",
	}
	e.disturb = e.disturbMariaDB
	return e
}
