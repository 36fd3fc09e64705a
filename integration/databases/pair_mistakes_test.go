package databases

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
)

// pairMistake is a situation that operators create.
type pairMistake struct {
	name   string
	engine string // "" for both
	after  string // failover.after; long enough for the restart of a server
	test   func(*pair)
}

var pairMistakes = []pairMistake{
	{"reverted-primary", "", "8s", func(p *pair) { p.testRevertedPrimary("city-b") }},
	{"reverted-primary-kept", "postgresql", "8s", func(p *pair) { p.testRevertedPrimary("city-a") }},
	{"rewound-then-reverted", "postgresql", "8s", func(p *pair) { p.testRevertAfterPromotionByHand("city-b") }},
	{"rewound-then-reverted-kept", "postgresql", "8s", func(p *pair) { p.testRevertAfterPromotionByHand("city-a") }},
	{"reverted-former-primary", "", "2s", (*pair).testRevertedFormerPrimary},
	{"overwritten-remote", "postgresql", "2s", (*pair).testOverwrittenRemote},
	{"reverted-former-primary-same-end", "mariadb", "2s", (*pair).testRevertToTheSameEnd},
	{"restarted-former-primary", "mariadb", "2s", (*pair).testRestartedFormerPrimary},
	{"empty-primary", "", "4s", func(p *pair) { p.testEmptyPrimary(false) }},
	{"empty-primary-with-accounts", "", "4s", func(p *pair) { p.testEmptyPrimary(true) }},
	{"empty-replica", "", "2s", (*pair).testEmptyReplica},
	{"replica-reverted-to-primary", "", "2s", func(p *pair) { p.testReplicaRevertedToPrimary(false) }},
	{"replica-reverted-to-lone-primary", "", "4s", func(p *pair) { p.testReplicaRevertedToPrimary(true) }},
	{"writable-replica", "mariadb", "2s", (*pair).testWritableReplica},
	{"replica-rebuilt-by-hand", "mariadb", "8s", (*pair).testReplicaRebuiltByHand},
	{"broken-replica", "mariadb", "2s", (*pair).testBrokenReplica},
	{"primary-dies-in-fence", "", "2s", (*pair).testPrimaryDiesInFence},
	{"replica-dies-without-nodes", "", "2s", (*pair).testReplicaDiesWithoutNodes},
	{"full-former-primary", "", "2s", (*pair).testFullFormerPrimary},
	{"invalid-database", "postgresql", "2s", (*pair).testInvalidDatabase},
	{"lingering-client", "", "2s", (*pair).testLingeringClient},
	{"remote-lacks-log", "", "2s", (*pair).testRemoteLacksLog},
}

// writesContinue limits the gap of a customer in a benchmark.
const writesContinue = 6 * time.Second

// snapshot copies the data of a running server. revert replaces the data of the stopped server by that copy.
func (p *pair) snapshot(site string) (revert func()) {
	thaw := p.freeze(site)
	p.servers.run(site, "cp", "-a", site, site+".snapshot")
	thaw()
	return func() { p.replaceData(site, site+".snapshot") }
}

// freezeNodes stops the processes of all nodes, which keep their memory.
func (p *pair) freezeNodes() (thaw func()) {
	each := func(do func(*cluster, string) error) {
		for _, node := range sites {
			if err := do(p.cluster, node); err != nil {
				p.t.Fatal(err)
			}
		}
	}
	freeze := ownerFaults[slices.IndexFunc(ownerFaults, func(f ownerFault) bool { return f.name == "frozen" })]
	each(freeze.begin)
	return func() { each(freeze.end) }
}

func (p *pair) replaceData(site, folder string) {
	p.servers.run(site, "mv", site, site+".before")
	p.servers.run(site, "mv", folder, site)
}

// awaitCritical waits until the node at the remote site has a critical problem that contains a text.
func (p *pair) awaitCritical(text string) {
	p.t.Helper()
	testkit.Eventually(p.t, func() error {
		out, _ := p.pharos("remote", "", "status", "-o", "json")
		var status struct {
			Summary struct {
				Problems []struct {
					policy.Fault
					Severity, Advice string
				}
			}
		}
		_ = json.Unmarshal([]byte(out), &status)
		for _, problem := range status.Summary.Problems {
			if problem.Severity == "critical" && strings.Contains(problem.Headline()+problem.Advice, text) {
				return nil
			}
		}
		return fmt.Errorf("found the problems %q, expected a critical one with %q", status.Summary.Problems, text)
	})
}

// checkNotPossible fails the test if a node offers an automatic failover from city-a.
func (p *pair) checkNotPossible() {
	p.t.Helper()
	for _, node := range sites {
		if out, _ := p.pharos(node, "", "databases", "orders"); strings.Contains(out, "city-b is possible now") {
			p.t.Errorf("the members differ, but %s shows\n%s", node, out)
		}
	}
}

// checkSameRows waits until all members have the rows of a primary.
func (p *pair) checkSameRows(primary string) {
	p.t.Helper()
	want := slices.Sorted(slices.Values(p.servers.rows(primary)))
	for _, site := range sites {
		testkit.Eventually(p.t, func() error {
			if found := slices.Sorted(slices.Values(p.servers.rows(site))); !slices.Equal(found, want) {
				return fmt.Errorf("%s has %d rows, and %s has %d or others", site, len(found), primary, len(want))
			}
			return nil
		})
	}
}

// checkKept fails the test if an acknowledged row is neither at the primary nor in the copy of the other member.
// Then it forgets these rows.
func (p *pair) checkKept(primary string) {
	p.t.Helper()
	copies, _ := filepath.Glob(filepath.Join(p.servers.dir, otherCity(primary)+".lost-*"))
	if len(copies) != 1 {
		p.t.Fatalf("found the copies %q, expected one of %s", copies, otherCity(primary))
	}
	var kept string
	if dump, err := exec.Command("zcat", copies[0]+"/rows.sql.gz").Output(); err == nil {
		kept = strings.ReplaceAll(string(dump), "\n", `"`)
	} else {
		kept = p.servers.readCopy(copies[0])
	}
	for _, l := range p.loads {
		lost, _ := l.lost(p.servers.rows(primary))
		if i := slices.IndexFunc(lost, func(row string) bool { return !strings.Contains(kept, `"`+row+`"`) }); i >= 0 {
			p.t.Errorf("the acknowledged row %s is neither at %s nor in %s", lost[i], primary, copies[0])
		}
	}
	p.startClients("second")
}

// testRevertedPrimary starts the primary from a snapshot of 6 s earlier, before the voters count it as down.
// MariaDB then acknowledges nothing. The replica of PostgreSQL confirms at once, so the operator must choose.
func (p *pair) testRevertedPrimary(chosen string) {
	revert := p.snapshot("city-a")
	time.Sleep(6 * time.Second)
	if p.servers.name == "postgresql" { // its restart alone must not write past its former position
		p.servers.sql("city-a", "INSERT INTO t SELECT generate_series(1, 2000)")
	}
	start := p.kill("city-a")
	revert()
	reach := func() {}
	if chosen == "city-a" { // it writes past its former position before the voters can read it
		reach = p.freezeNodes()
	}
	start()
	if chosen == "city-a" {
		p.servers.sql("city-a", "SET synchronous_commit = local; CREATE TABLE filler AS SELECT generate_series(1, 10000)")
	}
	reach()
	if p.servers.name == "mariadb" {
		p.awaitWrites("city-b", cities...)
		p.awaitSync()
		p.stopClients()
		p.checkSameRows("city-b")
		return
	}
	returned := time.Now()
	p.awaitCritical("went back from")
	p.killNodes("")() // the finding must not depend on the memory of the voters
	time.Sleep(faultTime)
	p.checkNotPossible()
	p.checkNoPromotion("city-a", returned)
	if late := p.writes("city-a", returned.Add(faultTime)); len(late) > 0 {
		p.t.Errorf("city-a has acknowledged %d rows after failover.after", len(late))
	}
	p.stopClients()
	if chosen == "city-a" {
		if out, err := p.pharos("city-b", "yes\nyes\n", "databases", "failover", "orders", "--to", "city-b", "--reason", "INC-12"); err == nil || !strings.Contains(out, "overwritten") {
			p.t.Fatalf("found %v, expected that the replica is not promoted:\n%s", err, out)
		}
	}
	out := p.must(chosen, "yes\nyes\n", "databases", "failover", "orders", "--to", chosen, "--reason", "INC-12")
	if want := "the changes that only " + otherCity(chosen) + " has accepted"; !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
		p.t.Errorf("found no %q", want)
	}
	p.awaitSync()
	p.checkSameRows(chosen)
	p.checkKept(chosen)
}

// testRevertedFormerPrimary starts a replaced primary from a snapshot, while its clients still try to write.
func (p *pair) testRevertedFormerPrimary() {
	revert := p.snapshot("city-a")
	time.Sleep(3 * time.Second)
	start := p.kill("city-a")
	p.awaitWrites("city-b", cities...)
	revert()
	startNodes := p.killNodes("") // they forget its position
	start()
	time.Sleep(time.Second)
	startNodes()
	p.awaitSync()
	p.stopClients()
	p.checkSameRows("city-b")
}

// testOverwrittenRemote lets remote connect to a reverted former primary that has written past its position, while no node
// runs. It then finds no valid record there, and ends each new connection at once, also to the new primary.
func (p *pair) testOverwrittenRemote() {
	s := p.servers
	revert := p.snapshot("city-a")
	time.Sleep(time.Second)
	start := p.kill("city-a")
	s.network.unplug("remote", "replicas") // it must not learn of the new timeline
	p.awaitWrites("city-b", cities...)
	p.stopClients()
	startNodes := p.killNodes("")
	revert()
	start()
	s.sql("city-a", "SET synchronous_commit = local; CREATE TABLE other AS SELECT 0::int8 FROM generate_series(1, 20000)")
	s.sql("remote", "ALTER SYSTEM SET primary_conninfo = 'host=10.1.0.1 user=replicator'; SELECT pg_reload_conf()")
	s.network.plug("remote", "replicas")
	s.await("remote", "SELECT pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn()", "t")
	start = p.kill("city-a")
	s.run("city-a", "mv", "city-a", "city-a.reverted") // only the damage at remote is to stay
	s.run("city-a", "mv", "city-a.before", "city-a")
	start()
	startNodes()
	p.awaitSync()
	p.checkSameRows("city-b")
	if kept := strings.Join(s.copies(), " "); !strings.Contains(kept, "/remote") {
		p.t.Errorf("found %q, expected the former data of a full copy", kept)
	}
}

// testRevertToTheSameEnd lets a reverted former primary give its last position to another transaction.
func (p *pair) testRevertToTheSameEnd() {
	const position = "SELECT @@gtid_binlog_pos"
	p.checkRows()
	revert := p.snapshot("city-a")
	p.servers.sql("city-a", "INSERT INTO shop.acknowledged VALUES ('confirmed')")
	end := p.servers.sql("city-a", position)
	source := func() string { return strings.Split(p.servers.sql("remote", "SHOW SLAVE STATUS"), "\t")[1] }
	former := source()
	start := p.replacePrimary()
	revert()
	startNodes := p.killNodes("") // they forget its position
	start()
	var background sync.WaitGroup
	defer background.Wait()
	ctx, stop := context.WithCancel(p.t.Context())
	defer stop()
	background.Go(func() {
		c := p.servers.at("city-a")(0)
		defer c.close()
		_ = c.insert(ctx, "waiting") // no replica confirms it
	})
	testkit.Until(p.t, "city-a is at its former position", func() bool { return p.servers.sql("city-a", position) == end })

	// The replica outside the pair connects once more. It confirms nothing.
	const repoint = "STOP SLAVE; CHANGE MASTER TO MASTER_HOST = '%s'; START SLAVE"
	successor := source()
	p.servers.sql("remote", fmt.Sprintf(repoint, former))
	testkit.Until(p.t, "a connection of remote", func() bool {
		return p.servers.sql("city-a", "SHOW GLOBAL STATUS LIKE 'Slave_connections'") != "Slave_connections\t0"
	})
	p.servers.sql("remote", fmt.Sprintf(repoint, successor))
	startNodes()
	p.awaitSync()
	p.checkSameRows("city-b")
}

// testRestartedFormerPrimary is the counterpart: a former primary that has all its log needs no copy.
func (p *pair) testRestartedFormerPrimary() {
	p.checkRows()
	p.servers.sql("city-a", "INSERT INTO shop.acknowledged VALUES ('confirmed')")
	p.replacePrimary()()
	p.awaitSync()
	p.checkSameRows("city-b")
	if copies, _ := filepath.Glob(filepath.Join(p.servers.dir, "*.lost-*")); len(copies) > 0 {
		p.t.Errorf("found the copies %q, expected no rebuild", copies)
	}
}

// replacePrimary kills city-a, which has no clients, and waits until the remote replica follows city-b.
func (p *pair) replacePrimary() (start func()) {
	start = p.kill("city-a")
	p.startClients("second")
	p.awaitWrites("city-b", cities...)
	p.stopClients()
	p.servers.sql("city-b", "INSERT INTO shop.acknowledged VALUES ('promoted')")
	testkit.Until(p.t, "remote follows city-b", func() bool { return slices.Contains(p.servers.rows("remote"), "promoted") })
	return start
}

// testEmptyPrimary starts the primary with a new data folder.
func (p *pair) testEmptyPrimary(accounts bool) {
	p.servers.createEmpty("city-a", "empty", accounts)
	p.awaitWrites("city-a", cities...)
	p.customers["city-b"].longestGap()
	start := p.kill("city-a")
	p.replaceData("city-a", "empty")
	start()
	p.awaitWrites("city-b", cities...)
	gap := p.customers["city-b"].longestGap()
	p.t.Logf("gap between writes with after: 4s: %v", gap)
	limit(p.t, "gap", gap, writesContinue)
	if !accounts { // otherwise, Pharos can fence and rebuild it
		args := map[string]string{"postgresql": "--full 10.1.0.2:5432", "mariadb": "10.1.0.2:3306"}[p.servers.name]
		advice := "rebuild city-a " + args
		testkit.Until(p.t, "a node says "+advice, func() bool {
			return slices.ContainsFunc(sites, func(node string) bool {
				out, _ := p.pharos(node, "", "databases", "orders")
				return strings.Contains(strings.Join(strings.Fields(out), " "), advice)
			})
		})
		if p.servers.name == "mariadb" {
			p.servers.sql("city-a", "SET GLOBAL read_only = 1") // as the script demands
		}
		if err := p.servers.rebuild("city-a", args); err != nil {
			p.t.Fatal(err)
		}
	}
	p.awaitSync()
}

// testEmptyReplica starts the replica with a new data folder that has the accounts of Pharos. It is a primary then.
func (p *pair) testEmptyReplica() {
	p.members.stop() // it would report two writable servers
	p.servers.createEmpty("city-b", "empty", true)
	start := p.kill("city-b")
	p.replaceData("city-b", "empty")
	start()
	p.awaitWrites("city-a", cities...)
	p.awaitSync()
	p.stopClients()
	p.checkSameRows("city-a")
}

// testReplicaRevertedToPrimary starts the replica from a snapshot of its time as the primary, in which it may have run alone.
func (p *pair) testReplicaRevertedToPrimary(alone bool) {
	startReplica := func() {}
	if alone {
		p.members.stop() // it would report two writable servers
		startReplica = p.kill("city-b")
		p.awaitWrites("city-a", cities...)
	}
	revert := p.snapshot("city-a")
	startReplica()
	p.awaitSync()
	p.must("city-b", "", "databases", "switchover", "orders", "--to", "city-b", "--reason", "CHG-310")
	p.awaitSync()
	start := p.kill("city-a")
	revert()
	start()
	p.awaitWrites("city-b", cities...)
	p.awaitSync()
	p.stopClients()
	p.checkSameRows("city-b")
}

// testWritableReplica restarts a replica without its fence, and lets it acknowledge a row.
func (p *pair) testWritableReplica() {
	p.members.stop() // it would report two writable servers
	p.servers.sql("city-b", "CALL pharos.keep_fence(FALSE)")
	startNodes := p.killNodes("")
	p.kill("city-b")()
	p.servers.sql("city-b", "INSERT INTO shop.acknowledged VALUES ('errant')")
	startNodes()
	p.awaitCritical("up to GTID 0-2-")
	p.awaitWrites("city-a", cities...)
	p.kill("city-b")()
	if fenced := p.servers.sql("city-b", "SELECT @@read_only"); fenced != "1" {
		p.t.Error("the replica accepts writes after its next restart")
	}
	time.Sleep(faultTime)
	p.checkNotPossible()
	if !slices.Contains(p.servers.rows("city-b"), "errant") {
		p.t.Error("the row of the replica was deleted")
	}
	if err := p.servers.rebuild("city-b", "10.1.0.1:3306"); err != nil {
		p.t.Fatal(err)
	}
	p.awaitSync()
}

// testReplicaRebuiltByHand ends the rebuild of a working replica before the primary runs alone. It returns as a fenced primary.
func (p *pair) testReplicaRebuiltByHand() {
	p.stopClients() // their waiting commits would delay the copy
	if err := p.servers.rebuild("city-b", "10.1.0.1:3306"); err != nil {
		p.t.Fatal(err)
	}
	p.startClients("second")
	p.awaitSync()
	if copies, _ := filepath.Glob(filepath.Join(p.servers.dir, "city-b.lost-*")); len(copies) != 1 {
		p.t.Errorf("found the copies %q, expected one rebuild", copies)
	}
}

// testBrokenReplica has a replica that can't apply the log, and has no transactions of its own.
func (p *pair) testBrokenReplica() {
	p.servers.sql("city-b", "SET sql_log_bin = 0; DROP TABLE shop.t")
	p.servers.sql("city-a", "INSERT INTO shop.t VALUES ()")
	start := p.kill("city-b")
	p.awaitWrites("city-a", cities...)
	start()
	p.awaitSync()
	p.servers.sql("city-b", "SELECT * FROM shop.t")
}

// testPrimaryDiesInFence keeps a switchover in its step fence with the lock of the primary.
func (p *pair) testPrimaryDiesInFence() {
	hold := map[string]string{
		"postgresql": "SELECT pg_advisory_lock(x'706861726f73'::bigint), pg_sleep(600)", "mariadb": "SELECT GET_LOCK('pharos', 5), SLEEP(600)",
	}[p.servers.name]
	// It ends with the server. A wait for it would turn each failure before the kill into a hang.
	go func() { _, _ = p.servers.try("city-a", hold) }()
	time.Sleep(time.Second)
	logs := p.watchLogs()
	node := p.nodes["city-b"]
	command := node.Command("databases", "switchover", "orders", "--to", "city-b", "--reason", "CHG-310")
	switchover := testkit.Start(p.t, node.Host, command, testkit.NewLog(p.t, "the switchover"))
	logs.owner("step=fence")
	time.Sleep(time.Second) // all voters have the record of the run
	p.customers["city-b"].longestGap()
	start := p.kill("city-a")
	p.awaitWrites("city-b", cities...)
	gap := p.customers["city-b"].longestGap()
	p.t.Logf("gap between writes: %v", gap)
	limit(p.t, "gap", gap, writesContinue)
	testkit.Until(p.t, "the command has ended", func() bool { return !switchover.Running() })
	if out, _ := p.pharos("city-b", "", "plan", "status"); !strings.Contains(strings.Join(strings.Fields(out), " "), "meanwhile (automatic failover)") {
		p.t.Errorf("expected that the run gives way to the automatic failover, found\n%s", out)
	}
	start()
	p.awaitSync()
}

// testReplicaDiesWithoutNodes lets the primary run alone only when all voters have returned.
func (p *pair) testReplicaDiesWithoutNodes() {
	p.killNodes("")
	start := p.kill("city-b")
	time.Sleep(time.Second)
	died := time.Now()
	p.nodes["city-a"].Start()
	p.nodes["remote"].Start()
	time.Sleep(faultTime)
	if len(p.writes("city-a", died)) > 0 {
		p.t.Error("the primary runs alone, although the missing voter may have promoted the replica")
	}
	p.nodes["city-b"].Start()
	p.awaitWrites("city-a", cities...)
	start()
	p.awaitSync()
}

// testFullFormerPrimary lets waiting commits take all connections of a former primary before a node reaches it.
func (p *pair) testFullFormerPrimary() {
	start := p.kill("city-a")
	p.awaitWrites("city-b", cities...)
	startNodes := p.killNodes("")
	start()
	ctx, stop := context.WithCancel(p.t.Context())
	var clients sync.WaitGroup
	var rejected atomic.Bool
	for i := range 170 {
		clients.Go(func() {
			c := p.servers.at("city-a")(0)
			defer c.close()
			if err := c.insert(ctx, fmt.Sprint("waiting-", i)); err != nil && regexp.MustCompile(`53300|1040`).MatchString(err.Error()) {
				rejected.Store(true)
			}
		})
		time.Sleep(10 * time.Millisecond)
	}
	testkit.Until(p.t, "the server is full", rejected.Load)
	startNodes()
	if p.servers.name == "postgresql" { // it reserves no connection for Pharos, unless that is configured
		p.awaitCritical("at city-a can't be blocked")
		p.kill("city-a")()
	}
	p.awaitSync()
	stop()
	clients.Wait()
}

// testRemoteLacksLog deletes log that the remote replica needs, as PostgreSQL does by default.
func (p *pair) testRemoteLacksLog() {
	start := p.kill("remote")
	p.awaitWrites("city-a", cities...)
	if p.servers.name == "postgresql" {
		p.servers.sql("city-a", "ALTER SYSTEM SET wal_keep_size = 0; SELECT pg_reload_conf();"+
			strings.Repeat("INSERT INTO t DEFAULT VALUES; SELECT pg_switch_wal(); INSERT INTO t DEFAULT VALUES; CHECKPOINT;", 3))
	} else {
		p.servers.sql("city-a", "FLUSH BINARY LOGS")
		testkit.Eventually(p.t, func() error { // the server keeps a log until its next checkpoint
			logs, err := p.servers.try("city-a", "PURGE BINARY LOGS BEFORE now() + INTERVAL 1 DAY; SHOW BINARY LOGS")
			if strings.Contains(logs, "\n") {
				err = fmt.Errorf("found the logs %q, expected one", logs)
			}
			return err
		})
	}
	start()
	p.awaitSync()
}

// createEmpty makes the data folder of a new server, which may have the accounts of Pharos.
func (e engineOfPlan) createEmpty(site, folder string, accounts bool) {
	e.t.Helper()
	setup, err := os.ReadFile("../../deploy/databases/" + e.name + ".sql")
	if err != nil {
		e.t.Fatal(err)
	}
	if e.name == "postgresql" {
		programs := testkit.PostgreSQL(e.t) + "/"
		e.run(site, programs+"initdb", "-D", folder, "-U", "postgres", "--auth=trust", "--no-sync")
		e.write("setup.sql", "CREATE ROLE shop LOGIN; CREATE DATABASE shop OWNER shop;\n"+string(setup))
		if accounts {
			e.run(site, "sh", "-ec", `$0pg_ctl -D $1 -o "-p 5433 -k $PWD" -l empty.log start; psql -qX -h $PWD -p 5433 -U postgres -f setup.sql; $0pg_ctl -D $1 stop`, programs, folder)
		}
		e.run(site, "cp", site+"/postgresql.conf", site+"/pg_hba.conf", folder)
		return
	}
	e.run(site, "mariadb-install-db", "--no-defaults", "--datadir="+e.dir+"/"+folder, "--auth-root-authentication-method=normal", "--skip-test-db")
	e.write("setup.sql", string(setup))
	if accounts {
		e.run(site, "sh", "-ec", `/usr/sbin/mariadbd --no-defaults --datadir=$PWD/$0 --skip-networking --socket=$PWD/$0.sock >empty.log 2>&1 &
client() { mariadb --no-defaults -S $PWD/$0.sock -u root "$@"; }
until client -e 'SELECT 1'; do sleep 0.1; done; client <setup.sql; client -e SHUTDOWN; wait`, folder)
	}
}
