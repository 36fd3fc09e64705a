package databases

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy/words"
)

const comparedConfig = `
sites: {city-a: {metro: city}, city-b: {metro: city}, remote: {metro: far}}
nodes: {edge: {site: city-a, address: 10.2.0.4, roles: [probe]}}
databases:
  shopdb:
    engine: %s
    credentials_file: credentials/edge/edge.credentials
    members: [{site: city-a, address: 10.2.0.1}, {site: city-b, address: 10.2.0.2}, {site: remote, address: 10.2.0.3}]
`

// compared has servers, and a host with the account that pharos databases setup has created.
type compared struct {
	*servers
	edge *testkit.Node
	dir  string // of its files
}

func newCompared(s *servers, engine, superuser string) compared {
	s.t.Helper()
	dir := testkit.ShortDir(s.t)
	testkit.WriteFiles(s.t, dir, map[string]string{"pharos.yaml": fmt.Sprintf(comparedConfig, engine), "root.dsn": superuser})
	c := compared{s, testkit.NewNode(s.t, s.network.hosts["edge"], dir, "edge"), dir}
	c.expect(1, "run pharos databases setup shopdb --compare NODE")
	for _, flags := range []string{"--compare edge --new-password monitor", ""} { // a repetition keeps the account
		if _, err := c.edge.Run(strings.Fields("databases setup shopdb --config pharos.yaml --dsn-file root.dsn --yes " + flags)...); err != nil {
			s.t.Fatal(err)
		}
	}
	return c
}

// compare runs the command, and returns its exit code and its standard output, or else its error output.
func (c compared) compare(flags ...string) (code int, out []byte) {
	c.t.Helper()
	cmd := c.edge.Command(append([]string{"databases", "compare", "shopdb", "--config", "pharos.yaml"}, flags...)...)
	err := c.edge.Host.Do(func() (err error) { out, err = cmd.Output(); return err })
	if exit, is := errors.AsType[*exec.ExitError](err); is && len(out) == 0 {
		out = exit.Stderr
	} else if !is && err != nil {
		c.t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), out
}

func (c compared) expect(code int, text string, flags ...string) {
	c.t.Helper()
	if found, out := c.compare(flags...); found != code || !strings.Contains(strings.Join(strings.Fields(string(out)), " "), text) {
		c.t.Errorf("found the exit code %d, expected %d and %q:\n%s", found, code, text, out)
	}
}

// finds checks the differences and the omissions at a site. Whether busy rows are equal at some reading depends on timing.
func (c compared) finds(site string, code int, want ...string) database.Comparison {
	c.t.Helper()
	exit, out := c.compare("--site", site, "-o", "json")
	var all []database.Comparison
	if err := json.Unmarshal(out, &all); err != nil || len(all) != 1 || exit != code || all[0].Error != "" {
		c.t.Fatalf("found the exit code %d, expected %d: %v\n%s", exit, code, err, out)
	}
	omitted := slices.DeleteFunc(all[0].NotCompared, func(o database.Omission) bool { return o.Reason == "the row always changes" })
	found := append(words.Each(all[0].Differences, database.Difference.String), words.Each(omitted, database.Omission.String)...)
	if diff := cmp.Diff(strings.Join(want, "\n"), strings.Join(found, "\n")); diff != "" {
		c.t.Errorf("%s (-expected +found):\n%s", site, diff)
	}
	return all[0]
}

// write changes rows at the primary until stop: random orders with even numbers, a flag that alternates, a counter and a queue.
func (c compared) write(begin string, orders int) (stop func()) {
	c.t.Helper()
	cmd := c.client("city-a")
	in, err := cmd.StdinPipe()
	if err != nil {
		c.t.Fatal(err)
	}
	client := testkit.Start(c.t, c.network.hosts["city-a"], cmd, testkit.NewLog(c.t, "the writer"))
	done := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() {
		defer in.Close()
		_, _ = io.WriteString(in, begin)
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for i := 10; ; i++ {
			select {
			case <-done:
				return
			case <-tick.C:
			}
			for range 4 {
				fmt.Fprintf(in, "UPDATE orders SET amount = amount + 1 WHERE id = %d;\n", 2+2*rand.N(orders/2))
			}
			fmt.Fprintf(in, "UPDATE busy SET n = CASE id WHEN 1 THEN 1 - n ELSE n + 1 END; INSERT INTO busy VALUES (%d, 0); DELETE FROM busy WHERE id = %[1]d;\n", i)
		}
	})
	stop = sync.OnceFunc(func() {
		if !client.Running() {
			c.t.Error("the writer has ended early")
		}
		close(done)
		_ = client.Kill() // it ends a blocked write
		writer.Wait()
	})
	c.t.Cleanup(stop)
	return stop
}

// hideCommit checks that a row is no difference while its commit waits for another replica, so that the primary does not show it.
func (c compared) hideCommit(site, table, release string) {
	c.t.Helper()
	var waiting sync.WaitGroup
	waiting.Go(func() { _, _ = c.try("city-a", "INSERT INTO "+table+" VALUES (77)") })
	testkit.Until(c.t, "the replica has the row", func() bool { return c.sql(site, "SELECT max(id) FROM "+table) == "77" })
	waiting.Go(func() {
		time.Sleep(5 * time.Second) // longer than all readings of a row
		_, _ = c.try("city-a", release)
	})
	c.expect(0, "No differences", "--site", site)
	waiting.Wait() // not deferred: after an early failure, nothing would release the commit
}

const busyTable = "CREATE TABLE busy (id INT PRIMARY KEY, n INT); INSERT INTO busy VALUES (1, 0), (2, 0);"

func (m mariadb) createCompared(orders int, bufferPool string) compared {
	m.t.Helper()
	m.createWith("innodb-buffer-pool-size = " + bufferPool)
	m.sql("city-a", "CREATE USER boss IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO boss WITH GRANT OPTION; USE shop;"+busyTable+fmt.Sprintf(`
CREATE TABLE orders (id INT PRIMARY KEY, amount INT, customer VARCHAR(40), note VARCHAR(100), placed TIMESTAMP);
INSERT INTO orders SELECT seq, seq %% 1000, concat('customer ', seq), md5(seq), from_unixtime(1700000000 + seq) FROM seq_1_to_%d;`, orders))
	return newCompared(m.servers, "mariadb", "boss:secret@tcp(10.2.0.1:3306)/")
}

// caughtUp waits until the replicas have all changes.
func (m mariadb) caughtUp() {
	position := m.sql("city-a", "SELECT @@gtid_binlog_pos")
	for _, site := range sites[1:] {
		m.sql(site, "SELECT MASTER_GTID_WAIT('"+position+"', 300)")
	}
}

// mariaShapes has keys and values that have misled other tools. Tables of 300 rows have several ranges.
const mariaShapes = `SET NAMES utf8mb4; USE shop;
CREATE TABLE enums (e ENUM('z', 'a', 'm'), b VARBINARY(4), v INT, PRIMARY KEY (e, b));
INSERT INTO enums SELECT 1 + seq % 3, unhex(concat('ff27', lpad(hex(seq), 4, '0'))), 0 FROM seq_1_to_300;
CREATE TABLE texts (name VARCHAR(20) CHARSET latin1 COLLATE latin1_german1_ci PRIMARY KEY, a TEXT CHARSET utf8mb4, b TEXT CHARSET ucs2);
INSERT INTO texts SELECT concat(elt(1 + seq % 3, 'ä', 'B', 'c'), seq), 'x,', 'y' FROM seq_1_to_300; INSERT INTO texts VALUES ('', NULL, '');
CREATE TABLE times (at TIMESTAMP(3), u UUID, i INET6, d DECIMAL(30, 2), f BIT(9), y YEAR, v INT, PRIMARY KEY (at, u, i, d, f, y));
INSERT INTO times SELECT from_unixtime(1700000000.5 + seq DIV 150), uuid(), '::1', -seq, seq, 2000, 0 FROM seq_1_to_300;
CREATE TABLE numbers (id INT PRIMARY KEY, f FLOAT, d DOUBLE, at TIMESTAMP NULL, g POINT, j JSON, hidden INT INVISIBLE, random DOUBLE AS (rand()) VIRTUAL);
INSERT INTO numbers (id, f, d, at, g, j) SELECT seq, 1234567, 0.1, from_unixtime(1700000000), point(1, 2), '{}' FROM seq_1_to_6;
CREATE TABLE swapped (id INT PRIMARY KEY, v INT); INSERT INTO swapped VALUES (1, 1), (2, 2);
CREATE TABLE keyless (v INT); INSERT INTO keyless VALUES (1), (1);
CREATE TABLE ` + "`it's ``empty```" + ` (id INT NOT NULL UNIQUE);
CREATE TABLE versioned (id INT PRIMARY KEY) WITH SYSTEM VERSIONING;
CREATE TABLE altered (id INT PRIMARY KEY); CREATE TABLE lost (id INT); CREATE VIEW a_view AS SELECT now() AS t;`

const mariaDamage = `SET NAMES utf8mb4; SET sql_log_bin = 0; USE shop;
UPDATE enums SET v = 1 WHERE b = 0xff270100;
UPDATE texts SET a = '' WHERE name = ''; UPDATE texts SET a = 'x', b = ',y' WHERE name = 'B1'; UPDATE texts SET a = 'X,' WHERE name = 'ä297';
UPDATE numbers SET f = 1234568 WHERE id = 1; UPDATE numbers SET d = 0.10000000000000002 WHERE id = 2; UPDATE numbers SET at = at + INTERVAL 1 HOUR WHERE id = 3;
UPDATE numbers SET g = point(2, 1) WHERE id = 4; UPDATE numbers SET hidden = 0 WHERE id = 5;
UPDATE swapped SET v = 3 - v; UPDATE keyless SET v = 2; INSERT INTO ` + "`it's ``empty```" + ` VALUES (7);
ALTER TABLE altered ADD more INT; RENAME TABLE lost TO found;`

const versioned = "shop.versioned: the former versions of its rows"

func damagedOrders(orders int) (statements string, differences []string) {
	return fmt.Sprintf("SET sql_log_bin = 0; USE shop; UPDATE orders SET note = 'x' WHERE id = 101; DELETE FROM orders WHERE id = 1501; INSERT INTO orders (id) VALUES (-1), (%d);", 10*orders),
		[]string{
			"shop.orders, id = -1: only the replica has the row", "shop.orders, id = 101: the row has other values",
			"shop.orders, id = 1501: the replica lacks the row", fmt.Sprintf("shop.orders, id = %d: only the replica has the row", 10*orders),
		}
}

func TestCompareMariaDB(t *testing.T) {
	tier.Soak(t, 90*time.Second, tier.AlsoSystem)
	const orders = 3000
	m := newMariaDB(t, newNetwork(t))
	c := m.createCompared(orders, "16M")
	m.sql("city-a", mariaShapes)
	m.caughtUp()
	m.sql("city-b", "SET GLOBAL time_zone = '+05:00', GLOBAL sql_mode = 'ANSI_QUOTES,PAD_CHAR_TO_FULL_LENGTH', GLOBAL sql_select_limit = 1")
	damage, inOrders := damagedOrders(orders)
	m.sql("remote", damage+mariaDamage)
	stop := c.write("USE shop;", orders)
	if found := c.finds("city-b", 0, versioned); found.Tables != 13 || found.Rows < orders+900 || found.Rows > orders+915 {
		t.Errorf("found %d rows in %d tables, expected each row once", found.Rows, found.Tables)
	}
	const changed = ": the row has other values"
	c.finds("remote", 3, slices.Concat([]string{
		"shop.altered: the definitions differ: only the replica has more int(11)", "shop.enums, (e, b) = (2, 0xff270100)" + changed,
		"shop.found: only the replica has the table", "shop.it's `empty`, id = 7: only the replica has the row",
		"shop.keyless: the rows differ: 2 at the primary, 2 at the replica", "shop.lost: the replica lacks the table",
	}, words.Each([]string{"1", "2", "3", "4", "5"}, func(id string) string { return "shop.numbers, id = " + id + changed }), inOrders, []string{
		"shop.swapped, id = 1" + changed, "shop.swapped, id = 2" + changed,
		"shop.texts, name = ''" + changed, "shop.texts, name = 'B1'" + changed, "shop.texts, name = 0xe4323937" + changed,
		"shop.altered: the definitions differ", versioned,
	})...)
	stop()
	m.sql("remote", "STOP SLAVE; RESET SLAVE ALL")
	c.expect(1, "both accept writes")
	m.sql("remote", "SET GLOBAL read_only = 1")
	c.expect(1, "the member at remote is no replica", "--site", "remote")
	testkit.WriteFiles(t, c.dir, map[string]string{"pharos.yaml": strings.Replace(fmt.Sprintf(comparedConfig, "mariadb"), "10.2.0.3", "10.2.0.3, replica: false", 1)})
	c.expect(0, "shopdb at city-b")
	m.sql("city-a", "REVOKE SELECT ON *.* FROM pharos_compare")
	c.expect(1, "the account compare lacks SELECT", "--site", "city-b")
	if tier.Long() {
		m.sql("city-a", "GRANT SELECT ON *.* TO pharos_compare")
		m.sql("city-b", "STOP SLAVE; SET GLOBAL rpl_semi_sync_slave_enabled = 0; START SLAVE")
		m.sql("city-a", "SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC, GLOBAL rpl_semi_sync_master_timeout = 3600000, GLOBAL rpl_semi_sync_master_enabled = 0; SET GLOBAL rpl_semi_sync_master_enabled = 1")
		c.hideCommit("city-b", "shop.t", "SET GLOBAL rpl_semi_sync_master_enabled = 0")
		m.sql("city-b", "STOP SLAVE; CHANGE MASTER TO master_delay = 3600; START SLAVE")
		m.sql("city-a", "INSERT INTO shop.t VALUES ()")
		c.expect(1, "is more than 30s behind", "--site", "city-b")
		var meanwhile sync.WaitGroup
		meanwhile.Go(func() { c.expect(1, "the member at city-b is no replica", "--site", "city-b") })
		testkit.Until(t, "the comparison waits", func() bool { return strings.Contains(m.sql("city-b", "SHOW PROCESSLIST"), "pharos_compare") })
		m.sql("city-b", "SET GLOBAL read_only = 1; STOP SLAVE; RESET SLAVE ALL")
		meanwhile.Wait()
	}
	m.sql("city-a", "SET GLOBAL read_only = 1")
	c.expect(1, "no member accepts writes")
}

func (p postgres) createCompared(orders int) compared {
	p.t.Helper()
	p.create()
	p.sql("city-a", "\\c shop shop\n"+busyTable+fmt.Sprintf(`
CREATE TABLE orders (id int PRIMARY KEY, amount int, customer text, note text, placed timestamptz);
INSERT INTO orders SELECT i, i %% 1000, 'customer ' || i, md5(i::text), to_timestamp(1700000000 + i) FROM generate_series(1, %d) i;`, orders))
	return newCompared(p.servers, "postgresql", "host=10.2.0.1 user=postgres")
}

// asynchronous lets clients see commits that the primary has not sent yet.
const asynchronous = "\\c shop shop\nSET synchronous_commit = off;\n"

const pgShapes = `\c shop shop
CREATE TYPE mood AS ENUM ('z', 'a'); CREATE DOMAIN feeling AS mood;
CREATE TABLE "It's" (b bytea, m mood, t text, c char(3), at timestamptz, f float8, i interval, j json, PRIMARY KEY (m, t, c, at, b) INCLUDE (f));
INSERT INTO "It's" SELECT '\xff27', 'a', 'ä''\' || i % 2, 'x', to_timestamp(i), 0.1 + 1.0 / i, '1 day', '{}' FROM generate_series(1, 300) i;
CREATE TABLE feelings (f feeling, i int, PRIMARY KEY (f, i)); INSERT INTO feelings SELECT 'a', generate_series(1, 300);
CREATE TABLE keyless (v text); INSERT INTO keyless SELECT 'value ' || i FROM generate_series(1, 900) i;
CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF parts DEFAULT; INSERT INTO parts VALUES (1);
CREATE TABLE secret (id int PRIMARY KEY); INSERT INTO secret VALUES (1); ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
CREATE UNLOGGED TABLE carts (id int); CREATE TABLE nothing (); SELECT lo_from_bytea(0, 'large');`

func TestComparePostgreSQL(t *testing.T) {
	tier.Soak(t, 90*time.Second, tier.AlsoSystem)
	const orders, unlogged = 3000, "shop.public.carts: an unlogged table is not replicated"
	p := newPostgres(t, newNetwork(t))
	c := p.createCompared(orders)
	p.sql("city-a", pgShapes)
	p.sql("city-b", "ALTER SYSTEM SET timezone = 'Asia/Tokyo'; ALTER SYSTEM SET extra_float_digits = -3; ALTER SYSTEM SET bytea_output = escape; SELECT pg_reload_conf()")
	// A physical replica differs only after damage to its files.
	file := p.dir + "/remote/" + p.sql("city-a", "\\c shop\nSELECT pg_relation_filepath('keyless')")
	p.sql("city-a", "\\c shop\nVACUUM FREEZE keyless; CHECKPOINT") // no later image of the page repairs it
	position := p.sql("city-a", "SELECT pg_current_wal_flush_lsn()")
	testkit.Until(t, "remote has caught up", func() bool { return p.sql("remote", "SELECT pg_last_wal_replay_lsn() >= '"+position+"'") == "t" })
	p.sql("remote", "CHECKPOINT")
	if err := p.processes["remote"].Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "remote has stopped", func() bool { return !p.processes["remote"].Running() })
	data, err := os.ReadFile(file)
	if err = errors.Join(err, os.WriteFile(file, []byte(strings.Replace(string(data), "value 777", "value 778", 1)), 0o600)); err != nil {
		t.Fatal(err)
	}
	p.start("remote")
	stop := c.write(asynchronous, orders)
	if found := c.finds("city-b", 0, unlogged); found.Tables != 10 || found.Rows < orders+1503 || found.Rows > orders+1506 {
		t.Errorf("found %d rows in %d tables, expected each row once", found.Rows, found.Tables)
	}
	place := p.sql("city-a", "\\c shop\nSELECT ctid FROM keyless WHERE v = 'value 777'")
	c.expect(3, "differs: shop.public.keyless, ctid = '"+place+"': the row has other values", "--site", "remote")
	stop()
	p.sql("city-a", "ALTER ROLE pharos_compare NOBYPASSRLS")
	c.expect(1, "not compared: shop.public.secret: at city-a: privilege missing", "--site", "city-b")
	if tier.Long() {
		p.sql("city-a", "ALTER ROLE pharos_compare BYPASSRLS; ALTER SYSTEM SET synchronous_standby_names = 'none'; SELECT pg_reload_conf()")
		c.hideCommit("city-b", "t", requireOne)
		// The primary shows an asynchronous commit seconds before it sends it.
		p.sql("city-a", "ALTER SYSTEM SET wal_writer_delay = '5s'; ALTER SYSTEM SET wal_writer_flush_after = '100MB'; SELECT pg_reload_conf()")
		for range 2 { // the first commit can wake the WAL writer
			p.sql("city-a", "SET synchronous_commit = off; INSERT INTO t DEFAULT VALUES;")
			c.expect(0, "No differences", "--site", "city-b")
		}
		p.sql("remote", "SELECT pg_wal_replay_pause()")
		p.sql("city-a", "INSERT INTO t DEFAULT VALUES")
		c.expect(1, "the replica at remote has stopped (replay is paused)", "--site", "remote")
	}
}

// TestCompareMillion compares a million rows under load, and measures the time beside pt-table-checksum.
func TestCompareMillion(t *testing.T) {
	tier.Bench(t)
	const runs, orders = 20, 1_000_000
	timed := func(f func()) time.Duration { began := time.Now(); f(); return time.Since(began) }
	t.Run("postgresql", func(t *testing.T) {
		p := newPostgres(t, newNetwork(t))
		c := p.createCompared(orders)
		c.write(asynchronous, orders)
		var times []time.Duration
		for range runs {
			times = append(times, timed(func() { c.finds("city-b", 0) }))
		}
		t.Logf("no difference in %d runs, median %s", runs, median(times))
	})
	t.Run("mariadb", func(t *testing.T) {
		m := newMariaDB(t, newNetwork(t))
		c := m.createCompared(orders, "256M")
		m.caughtUp()
		c.write("USE shop;", orders)
		for range runs {
			c.finds("city-b", 0)
		}
		t.Logf("no difference in %d runs", runs)
		m.sql("remote", "SET GLOBAL read_only = 1; STOP SLAVE") // it would repeat the work of pt-table-checksum on the same processors
		damage, differences := damagedOrders(orders)
		m.sql("city-b", damage)
		m.sql("city-a", "CREATE TABLE mysql.dsns (id INT PRIMARY KEY, parent_id INT, dsn TEXT); INSERT INTO mysql.dsns VALUES (1, NULL, 'h=10.2.0.2')")
		var ours, theirs []time.Duration
		for range 3 {
			ours = append(ours, timed(func() { c.finds("city-b", 3, differences...) }))
			theirs = append(theirs, timed(func() {
				const differs = "exit status 16"
				out, err := c.edge.Host.Run(t.Context(), "pt-table-checksum", "h=10.2.0.1,u=boss,p=secret", "--databases=shop", "--replicate=mysql.checksums",
					"--recursion-method=dsn=D=mysql,t=dsns", "--no-check-binlog-format", "--no-version-check")
				if err == nil || !strings.Contains(err.Error(), differs) {
					t.Fatalf("found %v, expected %s:\n%s", err, differs, out)
				}
			}))
		}
		ratio := median(ours).Seconds() / median(theirs).Seconds()
		t.Logf("Pharos %s, pt-table-checksum %s: %.2f", ours, theirs, ratio)
		if ratio > 1.2 {
			t.Error("expected at most 1.2")
		}
	})
}
