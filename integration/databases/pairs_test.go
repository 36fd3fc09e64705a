package databases

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const (
	manyPairs = 20
	firstPort = 6000
	idleTime  = 20 * time.Second // of a measurement
)

// serviceShare gives a node ten times the usual share of the processors, as CPUWeight in deploy/pharos.service does.
// Each process of PostgreSQL has a session of its own, and with it a whole share (sched(7), autogroup).
const serviceShare = `echo -10 >/proc/self/autogroup; exec nice -n -10 "$@"`

// fleet has many pairs of small servers, each with a port of its own on the hosts of both cities.
type fleet struct {
	*servers
	engine string
	dsn    func(site string, port int) (measure, admin string)
	start  func(site string, port int) // a server with a copy of the folder template
	ready  func(port int) error        // sets the replication up once the server at city-b runs
}

// TestTwentyPairs measures the cost of idle pairs, and then kills the site of their primaries.
func TestTwentyPairs(t *testing.T) {
	t.Parallel()
	for engine, create := range map[string]func(*testing.T) fleet{"postgresql": newPostgreSQLFleet, "mariadb": newMariaDBFleet} {
		t.Run(engine, func(t *testing.T) {
			tier.Soak(t, 2*time.Minute, tier.AlsoBench, tier.Alone)
			create(t).test(t)
		})
	}
}

func (f fleet) test(t *testing.T) {
	for port := firstPort; port < firstPort+manyPairs; port++ {
		for _, site := range cities {
			f.run(site, "cp", "-a", "template", fmt.Sprint(site, port))
			f.start(site, port)
		}
	}
	for port := firstPort; port < firstPort+manyPairs; port++ {
		testkit.Eventually(t, func() error { return f.ready(port) })
	}
	p := &pair{cluster: newCluster(t, f.network)}
	t.Cleanup(p.printPromotionLogs)
	withoutDatabases, _, _ := strings.Cut(pairConfig, "services:")
	p.configure(withoutDatabases, func(site string) (string, string) { return f.dsn(site, firstPort) })
	for _, node := range p.nodes {
		node.Wrapper = []string{"sh", "-c", serviceShare, "sh"}
	}
	p.startNodes()
	before := p.idleCost()

	f.addDatabases(p)
	p.killNodes("")()
	testkit.Eventually(t, func() error {
		out, _ := p.pharos("remote", "", "databases")
		if n := strings.Count(strings.Join(strings.Fields(out), " "), "city-b is possible now"); n != manyPairs {
			return fmt.Errorf("found %d pairs in sync, expected %d:\n%s", n, manyPairs, out)
		}
		return nil
	})
	for name, cost := range p.idleCost() {
		added, most := (cost-before[name])/manyPairs, 1.0
		if strings.HasPrefix(name, "server") {
			most = 1.5
		}
		t.Logf("%s: an idle pair adds %.2f %% of a core", name, added)
		if tier.Measuring() && added > most {
			t.Errorf("%s: found %.2f %%, expected at most %.1f %%", name, added, most)
		}
	}
	f.loseSite(p)
	f.checkVotersHearEachOther(p)
}

// checkVotersHearEachOther ends the neighbor entries of the lost site, as the kernel does within a minute.
// It then keeps the datagrams to that site, which must not hold up those to the other.
func (f fleet) checkVotersHearEachOther(p *pair) {
	survivors := sites[1:]
	time.Sleep(idleTime / 4) // until the work of the failovers has ended
	began := map[string]int{}
	for _, site := range survivors {
		began[site] = len(p.nodes[site].Log.Text())
		f.network.ip(f.network.hosts[site], "neighbor flush all")
	}
	time.Sleep(idleTime / 2)
	for _, site := range survivors {
		if log := p.nodes[site].Log.Text()[began[site]:]; strings.Contains(log, "the group of voters has changed") {
			p.t.Errorf("the node at %s has lost the leader of the voters:\n%s", site, log)
		}
	}
}

// addDatabases adds each pair to the configuration, with a service that follows its primary.
func (f fleet) addDatabases(p *pair) {
	config, err := os.ReadFile(filepath.Join(p.dir, "pharos.yaml"))
	if err != nil {
		p.t.Fatal(err)
	}
	services, databases, files := "services:\n", "databases:\n", map[string]string{}
	for port := firstPort; port < firstPort+manyPairs; port++ {
		name := fmt.Sprint("db", port)
		if port == firstPort {
			name = "www" // the resolver asks for this name
		}
		services += fmt.Sprintf("  %s: {names: [%[1]s.shop.example], follows: {database: %[1]s, role: primary},"+
			" endpoints: [{site: city-a, address: 10.2.0.1}, {site: city-b, address: 10.2.0.2}]}\n", name)
		databases += fmt.Sprintf("  %s:\n    engine: %s\n    rebuild: [/bin/false]\n    failover: {max_per_hour: 100}\n    members:\n", name, f.engine)
		for _, site := range cities {
			file := fmt.Sprint(site, port)
			files[file+".dsn"], files[file+"-admin.dsn"] = f.dsn(site, port)
			databases += fmt.Sprintf("      - {site: %s, dsn_file: %s.dsn, admin_dsn_file: %[2]s-admin.dsn}\n", site, file)
		}
	}
	files["pharos.yaml"] = string(config) + services + databases
	testkit.WriteFiles(p.t, p.dir, files)
}

// idleCost returns the percent of a core that each node uses, and that all servers of each city use.
func (p *pair) idleCost() map[string]float64 {
	read := func() map[string]float64 {
		seconds := map[string]float64{}
		for _, site := range sites {
			seconds["node at "+site] = cpuSeconds(p.nodes[site].Process().PID)
		}
		for _, site := range cities {
			seconds["server at "+site] = cpuSeconds(p.signalServer(site, 0)...)
		}
		return seconds
	}
	time.Sleep(idleTime / 4) // until the work of the start has ended
	before, began := read(), time.Now()
	time.Sleep(tier.Size(idleTime/2, idleTime/2, idleTime))
	cost := read()
	for name := range cost {
		cost[name] = 100 * (cost[name] - before[name]) / time.Since(began).Seconds()
	}
	return cost
}

// cpuSeconds returns the time that processes and their ended children have used: see proc_pid_stat(5).
func cpuSeconds(pids ...int) (seconds float64) {
	const ticksPerSecond = 100
	for _, pid := range pids {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // it may have ended
		if fields := strings.Fields(string(stat)); len(fields) > 17 {
			for _, field := range fields[13:17] {
				ticks, _ := strconv.Atoi(field)
				seconds += float64(ticks) / ticksPerSecond
			}
		}
	}
	return seconds
}

// loseSite kills city-a, and waits until each server at city-b has acknowledged a row. DNS must answer meanwhile.
func (f fleet) loseSite(p *pair) {
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
	defer cancel()
	var asking, writing sync.WaitGroup
	asking.Go(func() {
		for r := p.resolver("city-b"); ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			if _, err := r.ask(addresses["city-b"]); err != nil {
				p.t.Errorf("the node at city-b has not answered: %v", err)
			}
		}
	})
	p.isolate("city-a")
	lost := time.Now()
	p.kill("city-a")
	p.nodes["city-a"].Kill()
	outages := make([]time.Duration, manyPairs)
	for i := range outages {
		writing.Go(func() {
			c := f.application(f.network.hosts["city-b"], fmt.Sprint("127.0.0.1:", firstPort+i))
			defer c.close()
			for row := 0; ctx.Err() == nil && c.insert(ctx, fmt.Sprint(row)) != nil; row++ {
				time.Sleep(200 * time.Millisecond)
			}
			outages[i] = time.Since(lost).Round(10 * time.Millisecond)
		})
	}
	writing.Wait()
	if ctx.Err() != nil {
		p.t.Errorf("found the outages %v, expected that all pairs accept writes", outages)
	}
	cancel()
	asking.Wait()
	p.t.Logf("the pairs accept writes after: median %v, worst %v", median(outages), slices.Max(outages))
	limit(p.t, "longest outage", slices.Max(outages), writesContinue)
}

// leaveDiskToNodes gives the servers a file system of their own, as other hosts would have. Each promotion
// copies a log file of 16 MB, for which the writes of the voters would wait.
func (s *servers) leaveDiskToNodes() {
	if err := unix.Mount("tmpfs", s.dir, "tmpfs", 0, fmt.Sprintf("mode=700,uid=%d,gid=%d", s.owner.Uid, s.owner.Gid)); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = unix.Unmount(s.dir, unix.MNT_DETACH) })
}

func documentedSetup(t *testing.T, engine string) string {
	t.Helper()
	administrator, err := os.ReadFile("../../deploy/databases/" + engine + ".sql")
	if err != nil {
		t.Fatal(err)
	}
	return string(administrator) + documentedGrants(t, engine)
}

// newPostgreSQLFleet has the default authentication of Debian for all connections of nodes.
func newPostgreSQLFleet(t *testing.T) fleet {
	p := newPostgres(t, newNetwork(t))
	p.leaveDiskToNodes()
	p.run("city-a", p.programs+"initdb", "-D", "template", "-U", "postgres", "--auth=trust", "--no-sync")
	p.write("template/postgresql.conf", "listen_addresses = '*'\nunix_socket_directories = ''\nshared_buffers = 16MB\nfsync = off\nwal_log_hints = on\nwal_keep_size = 64MB\n")
	p.write("template/pg_hba.conf", "host all all 127.0.0.1/32 trust\nhost all all 0.0.0.0/0 scram-sha-256\nhost replication all 0.0.0.0/0 scram-sha-256\n")
	p.launch("city-a", p.programs+"postgres", "-D", "template")
	p.sql("city-a", "CREATE ROLE shop LOGIN; CREATE DATABASE shop OWNER shop;\n"+documentedSetup(t, "postgresql")+"\\c shop shop\nCREATE TABLE orders (name text)")
	p.run("city-a", p.programs+"pg_ctl", "-D", "template", "stop")
	return fleet{
		servers: p.servers, engine: "postgresql",
		dsn: func(site string, port int) (string, string) {
			at := fmt.Sprintf("host=10.1.0.%s port=%d sslmode=disable dbname=postgres password=change-me ", addresses[site], port)
			return at + "user=pharos", at + "user=pharos_admin"
		},
		start: func(site string, port int) {
			folder := fmt.Sprint(site, port)
			if site == "city-b" {
				p.run(site, "touch", folder+"/standby.signal")
				p.write(folder+"/postgresql.auto.conf", fmt.Sprintf("primary_conninfo = 'host=10.1.0.1 port=%d user=replicator password=change-me'\n", port))
			}
			p.begin(site, p.programs+"postgres", "-D", folder, "-p", fmt.Sprint(port), "-c", "cluster_name="+site)
		},
		ready: func(port int) error {
			return p.network.hosts["city-b"].Do(p.command("pg_isready", "-h", "127.0.0.1", "-p", fmt.Sprint(port), "-U", "postgres").Run)
		},
	}
}

func newMariaDBFleet(t *testing.T) fleet {
	m := newMariaDB(t, newNetwork(t))
	m.leaveDiskToNodes()
	restoreFence, err := os.ReadFile("../../deploy/databases/mariadb-init.sql")
	if err != nil {
		t.Fatal(err)
	}
	m.write("init.sql", string(restoreFence))
	arguments := func(folder string, more ...string) []string {
		return append([]string{
			"--no-defaults", "--datadir=" + m.dir + "/" + folder, "--tmpdir=" + m.dir + "/" + folder, "--innodb-buffer-pool-size=16M", "--innodb-log-file-size=8M",
		}, more...)
	}
	m.run("city-a", "mkdir", "template")
	m.run("city-a", "mariadb-install-db", arguments("template", "--auth-root-authentication-method=normal", "--skip-test-db")...)
	m.launch("city-a", "/usr/sbin/mariadbd", arguments("template", "--socket="+m.dir+"/city-a.sock")...)
	m.sql("city-a", documentedSetup(t, "mariadb")+"CREATE USER replicator IDENTIFIED BY 'secret'; GRANT REPLICATION SLAVE ON *.* TO replicator;"+
		"CREATE DATABASE shop; CREATE TABLE shop.acknowledged (name VARCHAR(40) PRIMARY KEY); CREATE USER app IDENTIFIED BY 'secret'; GRANT INSERT ON shop.* TO app; SHUTDOWN")
	<-m.processes["city-a"].Ended()
	return fleet{
		servers: m.servers, engine: "mariadb",
		dsn: func(site string, port int) (string, string) {
			at := fmt.Sprintf(":change-me@tcp(10.1.0.%s:%d)/", addresses[site], port)
			return "pharos" + at, "pharos_admin" + at + "\nMASTER_USER = 'replicator', MASTER_PASSWORD = 'secret'\n"
		},
		start: func(site string, port int) {
			folder := fmt.Sprint(site, port)
			m.begin(site, "/usr/sbin/mariadbd", arguments(folder, "--socket="+m.dir+"/"+folder+".sock", fmt.Sprint("--port=", port), "--server-id="+addresses[site],
				"--log-bin=bin", "--log-slave-updates", "--gtid-strict-mode", "--skip-name-resolve", "--init-file="+m.dir+"/init.sql")...)
		},
		ready: func(port int) error {
			return m.command("mariadb", "--no-defaults", "-S", fmt.Sprint(m.dir, "/city-b", port, ".sock"), "-u", "root", "-e", fmt.Sprintf(
				"SET GLOBAL read_only = 1; CHANGE MASTER TO master_host = '10.1.0.1', master_port = %d, master_user = 'replicator', master_password = 'secret',"+
					" master_use_gtid = slave_pos, master_connect_retry = 1; START SLAVE", port)).Run()
		},
	}
}
