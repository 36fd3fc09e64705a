package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	db "github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// mariaDBValues has each data type with its extreme values.
var mariaDBValues = [][]string{
	{"TINYINT", "-128", "127"},
	{"SMALLINT", "-32768", "32767"},
	{"MEDIUMINT ZEROFILL", "0", "16777215"},
	{"INT", "-2147483648", "2147483647"},
	{"BIGINT", "-9223372036854775808", "9223372036854775807"},
	{"BIGINT UNSIGNED", "0", "18446744073709551615"},
	{"DECIMAL(65,30)", "-1e99", "1e99", "0.000000000000000000000000000001"},
	{"FLOAT", "1234567", "3.402823466e38", "1.4e-45", "-1e-60", "0.1", "16777215"},
	{"FLOAT(10,3)", "1234567.125", "-9999999.999", "0.001"},
	{"DOUBLE", "-1.7976931348623157e308", "4.9e-324", "0.1e0 + 0.2e0", "-0e0", "1e22", "123456789012345678e0"},
	{"DOUBLE(30,10)", "1e0 / 3", "12345678901234567890.0123456789"},
	{"BIT(1)", "0", "1"},
	{"BIT(64)", "~0", "1 << 63"},
	{"DATE", "'0000-00-00'", "'9999-12-31'", "'2026-02-31'", "'2026-00-00'"},
	{"TIME(6)", "'-838:59:59.999999'", "'838:59:59.999999'", "'-00:00:00.000001'"},
	{"DATETIME(6)", "'0000-00-00'", "'9999-12-31 23:59:59.999999'"},
	{"TIMESTAMP(6) NULL", "0", "FROM_UNIXTIME(1)", "FROM_UNIXTIME(2147483647.999999)"},
	{"YEAR", "0", "1901", "2155", "2000"},
	{"CHAR(255) CHARSET latin1", "''", "x'00275c0d0a1a81ff'", "'NULL'"},
	{"VARCHAR(99) CHARSET utf8mb4", "''", "x'f09f9880e280a8'", "' a '", `'\\'';-- /*'`},
	{"VARCHAR(9) CHARSET sjis", "x'955c'", "x'815f'"},
	{"VARCHAR(9) CHARSET utf16", "x'd83dde000027'"},
	{"CHAR(3) CHARSET utf32", "x'0001f600'"},
	{"BINARY(4)", "''", "x'e0275c'"},
	{"VARBINARY(300)", "RANDOM_BYTES(300)", "x'f05c27'"},
	{"TINYBLOB", "''", "RANDOM_BYTES(255)"},
	{"BLOB COMPRESSED", "REPEAT('a', 60000)"},
	{"MEDIUMBLOB", "REPEAT(RANDOM_BYTES(1024), 1100)"},
	{"LONGBLOB", "x'00'"},
	{"TINYTEXT", "'a\r\nb'"},
	{"TEXT", "'DELIMITER ;'"},
	{"MEDIUMTEXT", "''"},
	{"LONGTEXT", "REPEAT('x', 70000)"},
	{"JSON", `'{"a": 1e400,  "a": "\\u0000"}'`},
	{"ENUM('', '2', '1')", "1", "2", "3", "'invalid'"},
	{"SET('', 'a', '1')", "0", "1", "7"},
	{"UUID", "UUID()", "'00000000-0000-0000-0000-000000000000'", "'ffffffff-ffff-4fff-bfff-fffffffffffe'"},
	{"INET4", "'0.0.0.0'", "'255.255.255.255'"},
	{"INET6", "'::'", "'::ffff:1.2.3.4'"},
	{"GEOMETRY", "ST_GeomFromText('POINT(0.1 1e308)', 4326)"},
	{"POINT", "POINT(1e0 / 3, 0)"},
	{"LINESTRING", "ST_GeomFromText('LINESTRING(0 0,1 1)')"},
	{"POLYGON", "ST_GeomFromText('POLYGON((0 0,1 1,1 0,0 0))')"},
	{"MULTIPOINT", "ST_GeomFromText('MULTIPOINT(0 0,1 1)')"},
	{"MULTILINESTRING", "ST_GeomFromText('MULTILINESTRING((0 0,1 1))')"},
	{"MULTIPOLYGON", "ST_GeomFromText('MULTIPOLYGON(((0 0,1 1,1 0,0 0)))')"},
	{"GEOMETRYCOLLECTION", "ST_GeomFromText('GEOMETRYCOLLECTION(POINT(0 0))')"},
}

// allTypes returns the definitions of columns of all types, and the rest of a statement that inserts their values.
func allTypes() (columns, rows string) {
	var names, definitions, all []string
	for i, kind := range mariaDBValues {
		names, definitions = append(names, fmt.Sprint("c", i)), append(definitions, fmt.Sprint("c", i, " ", kind[0]))
	}
	for row := 1; row <= 7; row++ {
		var values []string
		for _, kind := range mariaDBValues {
			values = append(values, append(kind[:len(kind):len(kind)], "NULL")[min(row, len(kind))])
		}
		all = append(all, "("+strings.Join(values, ", ")+")")
	}
	return strings.Join(definitions, ", "), "(" + strings.Join(names, ", ") + ") VALUES " + strings.Join(all, ", ")
}

// restoreDirectory restores to a data directory, and starts the server with the command that the restore returns.
func (b *archiver) restoreDirectory(point backup.Point) (*mariadb, dblog.Replayed) {
	b.t.Helper()
	m := &mariadb{server: newServer(b.t, "mysql")}
	testkit.WriteFiles(b.t, m.dir, map[string]string{"data/pharos-restore-unfinished": "", "data/ibdata1": "of a restore that was killed"})
	done := b.restore(db.MariaDB, point, time.Time{}, m.dir+"/data")
	m.client = []string{"mariadb", "--no-defaults", "-S", m.dir + "/data/restored.sock", "-u", "root", "-NBe"}
	m.owner = nil // root, like the operator
	m.launch(func() error {
		_, err := m.try("SELECT 1")
		return err
	}, "sh", "-c", strings.Replace(done.Start, "setsid -f", "exec", 1))
	again := dblog.Restore{Base: strings.NewReader(""), To: m.dir + "/data"}
	if _, err := newSource(b.t, db.MariaDB, "", dblog.Options{}).Restore(b.t.Context(), again); err == nil || !strings.Contains(err.Error(), "a server runs in") {
		b.t.Errorf("found %v, want that the directory of a running server is refused", err)
	}
	return m, done
}

// TestMariaDBComesBackExactly has all types in tables without a primary key, whose rows the log finds by all their values.
func TestMariaDBComesBackExactly(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for _, method := range []string{"a dump", "mariadb-backup"} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			m := createMariaDB(t)
			if method == "mariadb-backup" {
				m.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
			}
			script, err := os.ReadFile("../../deploy/databases/mariadb.sql") // its tables break no rule
			if err != nil {
				t.Fatal(err)
			}
			m.sql(string(script))
			const lax = "USE stock; SET sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', time_zone = '+05:30';"
			columns, rows := allTypes()
			changes := "INSERT INTO plain " + rows + "; INSERT INTO versioned " + rows + `; UPDATE plain SET n = n + 1; UPDATE versioned SET n = n + 1;
				DELETE FROM versioned WHERE c0 = 127; INSERT INTO period (a) VALUES (NEXTVAL(s)); UPDATE period SET a = a + 1; INSERT INTO computed VALUES ();
				INSERT INTO far VALUES (1); BEGIN; INSERT INTO t (v) VALUES (1); SAVEPOINT a; INSERT INTO t (v) VALUES (2); ROLLBACK TO a; COMMIT;`
			m.sql(lax + "CREATE TABLE plain (n INT INVISIBLE DEFAULT 0, g INT AS (n + 1) STORED, " + columns + `);
				CREATE TABLE versioned (n INT DEFAULT 0, ` + columns + `) WITH SYSTEM VERSIONING;
				CREATE TABLE period (a FLOAT, s TIMESTAMP(6) AS ROW START, e TIMESTAMP(6) AS ROW END, PERIOD FOR SYSTEM_TIME (s, e)) WITH SYSTEM VERSIONING;
				CREATE TABLE far (a INT) DATA DIRECTORY '` + m.dir + `/far'; CREATE TABLE computed (a INT AS (1)); CREATE SEQUENCE s NOCACHE;
				CREATE TABLE far$parts (a INT) PARTITION BY HASH (a) (PARTITION p DATA DIRECTORY '` + m.dir + `/far', PARTITION q) AS SELECT 2 AS a;
				CREATE VIEW w AS SELECT * FROM t; INSERT INTO t (n) VALUES (0); CREATE ROLE clerk WITH ADMIN pharos_backup;
				CREATE TRIGGER counts AFTER INSERT ON plain FOR EACH ROW INSERT INTO t (v) VALUES (7);
				CREATE EVENT early ON SCHEDULE EVERY 1 SECOND DO INSERT INTO t (v) VALUES (8);` + changes)
			b := newBackup(t)
			b.stream(m, true)
			point := b.base()
			if !strings.HasPrefix(b.method, method) {
				t.Errorf("the base backup is %s", b.method)
			}
			m.sql(lax + changes + `SET GLOBAL gtid_strict_mode = 0; SET gtid_seq_no = 1; DELETE FROM far; FLUSH BINARY LOGS; CREATE EVENT late ON SCHEDULE EVERY 1 SECOND DO INSERT INTO t (v) VALUES (9);
				OPTIMIZE TABLE far, far$parts; CREATE TABLE farther (a INT) DATA DIRECTORY '` + m.dir + "/far';" + changes)
			if out, err := m.command("mariadb", "--no-defaults", "-S", m.dir+"/sock", "-upharos_backup", "-pchange-me", "-e", "GRANT clerk TO root@localhost").CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			b.wait()
			if reason := b.inexact.Load(); *reason != "" {
				t.Errorf("found the warning %q", *reason)
			}
			// A live server on this host would crash if the restored one deleted its temporary table.
			table, err := os.CreateTemp("", "#sql-temptable-")
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(table.Chown(int(m.owner.Uid), int(m.owner.Gid)), table.Close()); err != nil {
				t.Fatal(err)
			}
			defer func() {
				if err := os.Remove(table.Name()); err != nil {
					t.Errorf("the restore has deleted the temporary table of another server: %v", err)
				}
			}()
			const state = `USE stock; CHECKSUM TABLE plain, versioned, period, t, far, farther, far$parts; SELECT * FROM period FOR SYSTEM_TIME ALL ORDER BY s, a;
				SELECT count(*), sum(CRC32(row_start)), sum(CRC32(row_end)) FROM versioned FOR SYSTEM_TIME ALL; SELECT count(*) FROM computed, w; SELECT NEXTVAL(s);
				SELECT trigger_name FROM information_schema.triggers WHERE trigger_schema = 'stock'; SELECT user FROM mysql.user WHERE user LIKE 'pharos%'`
			restored, done := b.restoreDirectory(point)
			if got, want := restored.sql(state), m.sql(state); got != want {
				t.Errorf("found\n%s\nwant\n%s", got, want)
			}
			const isolation = "SELECT @@skip_networking, @@event_scheduler, (SELECT count(*) FROM mysql.event WHERE status = 'ENABLED'); SHOW ALL SLAVES STATUS"
			if got := restored.sql(isolation); got != "1\tOFF\t0" || done.Events != 2 {
				t.Errorf("found %q and %d disabled events, want no network, no scheduler and 2", got, done.Events)
			}
			if got := restored.sql(dblog.EnableEvents + "SELECT count(*) FROM mysql.event WHERE status = 'ENABLED'"); got != "2" {
				t.Errorf("enabled %s events, want 2", got)
			}
		})
	}
}

// await returns the first status of the dataset that a function accepts.
func (n *node) await(accept func(status) bool) (s status) {
	n.t.Helper()
	testkit.Eventually(n.t, func() error {
		all, err := n.status()
		for _, s = range all {
			if accept(s) {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("found %+v", all))
	})
	return s
}

// TestMariaDBTablesWithoutSnapshots makes base backups while a client writes to tables that have no transactions.
func TestMariaDBTablesWithoutSnapshots(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for method, engines := range map[string][]string{"a dump": {"MyISAM"}, "mariadb-backup": {"MyISAM", "Aria"}} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			m := createMariaDB(t)
			if method == "mariadb-backup" {
				m.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
			}
			writes, state := "", "SELECT count(*) FROM stock.t;"
			for _, engine := range engines { // like the search index of MediaWiki
				m.sql(fmt.Sprintf("CREATE TABLE stock.%s (page INT AUTO_INCREMENT PRIMARY KEY, words TEXT, FULLTEXT (words)) ENGINE %[1]s", engine))
				writes += fmt.Sprintf("INSERT INTO stock.%s (words) VALUES ('lighthouse');", engine)
				state += fmt.Sprintf("SELECT count(*), sum(page) FROM stock.%s WHERE MATCH (words) AGAINST ('lighthouse' IN BOOLEAN MODE);", engine)
			}
			b := newBackup(t)
			b.stream(m, true)
			ctx, stop := context.WithCancel(t.Context())
			var client sync.WaitGroup
			client.Go(func() {
				for ctx.Err() == nil {
					m.sql(strings.Repeat("BEGIN; INSERT INTO stock.t (v) VALUES (1);"+writes+"DO SLEEP(0.005); COMMIT;", 50))
				}
			})
			point := b.base()
			stop()
			client.Wait()
			b.wait()
			if !strings.HasPrefix(b.method, method) || b.tablesAtRisk != "" {
				t.Errorf("the base backup is %s, with the warning %q", b.method, b.tablesAtRisk)
			}
			restored, _ := b.restoreDirectory(point)
			if got, want := restored.sql(state), m.sql(state); got != want {
				t.Errorf("found\n%s\nwant\n%s", got, want)
			}
		})
	}
}

// A dump first reads the definitions after its snapshot. If it kept those, the log would create some tables again.
func TestMariaDBDumpBesideNewTables(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, b := createMariaDB(t), newBackup(t)
	b.stream(m, true)
	ctx, stop := context.WithCancel(t.Context())
	var client sync.WaitGroup
	client.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			m.sql(fmt.Sprintf("CREATE TABLE stock.new%d (n INT)", i))
		}
	})
	point := b.base()
	stop()
	client.Wait()
	b.wait()
	restored, _ := b.restoreDirectory(point)
	if got, want := restored.sql("SHOW TABLES IN stock"), m.sql("SHOW TABLES IN stock"); got != want || !strings.HasPrefix(b.method, "a dump") {
		t.Errorf("%s: found\n%s\nwant\n%s", b.method, got, want)
	}
}

// After a loss of power, a file can have its new size with zeros in place of the rows. The server's quick check misses that.
func TestMariaDBDumpOfCrashedTable(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, b := createMariaDB(t), newBackup(t)
	m.sql("CREATE TABLE stock.words (w TEXT) ENGINE MyISAM; INSERT INTO stock.words SELECT 'lighthouse' FROM stock.seq_1_to_10; FLUSH TABLES")
	file, err := os.OpenFile(strings.TrimSpace(m.sql("SELECT @@datadir"))+"stock/words.MYD", os.O_WRONLY, 0)
	if err == nil {
		_, err = file.WriteAt(make([]byte, 20), 180) // the last row
	}
	if err := errors.Join(err, file.Close()); err != nil {
		t.Fatal(err)
	}
	before, _ := os.ReadFile(file.Name())
	b.stream(m, true)
	base, err := b.server.StartBaseBackup(t.Context())
	if err == nil {
		_, err = io.Copy(io.Discard, base)
		_ = base.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "run REPAIR TABLE `stock`.`words`") {
		t.Errorf("found %v, expected the command that repairs the table", err)
	}
	if after, err := os.ReadFile(file.Name()); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the backup has changed the table (%v)", err)
	}
	m.sql("REPAIR TABLE stock.words")
	point := b.base()
	b.wait()
	restored, _ := b.restoreDirectory(point)
	if got := strings.TrimSpace(restored.sql("SELECT count(w) FROM stock.words")); got != "9" {
		t.Errorf("found %s rows, expected the 9 that are intact", got)
	}
}

// A server checks a table that a crash has left open when someone first opens it, and repairs it by itself. Under the lock of
// a dump, that check would wait for ever.
func TestMariaDBDumpAfterCrash(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, b := createMariaDB(t), newBackup(t)
	for _, table := range []string{"closed", "intact", "short"} {
		m.sql("CREATE TABLE stock." + table + " (w TEXT) ENGINE MyISAM; INSERT INTO stock." + table + " SELECT 'lighthouse' FROM stock.seq_1_to_9")
	}
	m.sql("FLUSH TABLES; INSERT INTO stock.intact VALUES ('lighthouse'); INSERT INTO stock.short VALUES ('lighthouse')")
	m.kill()
	short := m.dir + "/data/stock/short.MYD"
	if err := os.Truncate(short, 190); err != nil { // within the last row
		t.Fatal(err)
	}
	before, _ := os.ReadFile(short)
	m.start()
	b.stream(m, true)
	for range 2 { // the first attempt leaves the table marked as crashed
		ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
		_, err := b.server.StartBaseBackup(ctx)
		cancel()
		if err == nil || !strings.Contains(err.Error(), "run REPAIR TABLE `stock`.`short`") {
			t.Fatalf("found %v, expected the command that repairs the table", err)
		}
	}
	if after, err := os.ReadFile(short); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the backup has changed the table (%v)", err)
	}
	m.sql("REPAIR TABLE stock.short")
	point := b.base()
	b.wait()
	restored, _ := b.restoreDirectory(point)
	const counts = "SELECT (SELECT count(w) FROM stock.closed), (SELECT count(w) FROM stock.intact), (SELECT count(w) FROM stock.short)"
	if got := strings.Fields(restored.sql(counts)); !slices.Equal(got, []string{"9", "10", "9"}) {
		t.Errorf("found %s rows, expected 9, 10 and 9", got)
	}
}

// The short check of a table with rows of a fixed length reads only its index, and then clears the mark of the crash.
func TestMariaDBDumpAfterCrashChecksRows(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, b := createMariaDB(t), newBackup(t)
	m.sql("CREATE TABLE stock.codes (c CHAR(10) PRIMARY KEY) ENGINE MyISAM; INSERT INTO stock.codes VALUES ('lighthouse')")
	m.kill()
	rows, err := os.ReadFile(m.dir + "/data/stock/codes.MYD")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(m.dir+"/data/stock/codes.MYD", bytes.Replace(rows, []byte("light"), []byte("night"), 1), 0); err != nil {
		t.Fatal(err)
	}
	m.start()
	b.stream(m, true)
	for range 2 {
		base, err := b.server.StartBaseBackup(t.Context())
		if err == nil {
			_ = base.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "run REPAIR TABLE `stock`.`codes`") {
			t.Fatalf("found %v, expected the command that repairs the table", err)
		}
	}
}

// The server also repairs a CSV table by itself, and no check prevents that. The dump must not keep its lock meanwhile.
func TestMariaDBDumpGivesUpItsLock(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, b := withCrashedCSV(t), newBackup(t)
	b.stream(m, true)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	if _, err := b.server.StartBaseBackup(ctx); err == nil || !strings.Contains(err.Error(), "run REPAIR TABLE `stock`.`notes`") {
		t.Fatalf("found %v, expected the command that repairs the table", err)
	}
	m.sql("REPAIR TABLE stock.notes")
	b.base()
}

func withCrashedCSV(t *testing.T) *mariadb {
	m := createMariaDB(t)
	m.sql("CREATE TABLE stock.notes (w TEXT NOT NULL) ENGINE CSV; INSERT INTO stock.notes VALUES ('lighthouse')")
	m.kill()
	m.start()
	return m
}

// The crashed table keeps the dump under its lock for long enough to freeze its node there.
func TestMariaDBDumpOfFrozenNodeLosesItsLock(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m := withCrashedCSV(t)
	n := newBackupNode(t, "mariadb", m.dsn("pharos_backup:change-me"))
	testkit.Until(t, "a dump under its lock", func() bool { return strings.Contains(m.sql("SHOW PROCESSLIST"), "Waiting for backup lock") })
	n.Signal(syscall.SIGSTOP)
	defer n.Signal(syscall.SIGCONT)
	m.sql("SET lock_wait_timeout = 120; CREATE TABLE stock.later (n INT)")
}

// The server keeps a MyISAM table locked for as long as it waits to send its rows.
func TestMariaDBDumpOfFrozenNodeReleasesItsTable(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m := createMariaDB(t)
	m.sql("CREATE TABLE stock.counts (n INT) ENGINE MyISAM; INSERT INTO stock.counts SELECT seq FROM stock.seq_1_to_9000000")
	n := newBackupNode(t, "mariadb", m.dsn("pharos_backup:change-me"))
	testkit.Until(t, "a dump that reads the table", func() bool { return strings.Contains(m.sql("SHOW PROCESSLIST"), "FROM `stock`.`counts`") })
	n.Signal(syscall.SIGSTOP)
	defer n.Signal(syscall.SIGCONT)
	m.sql("SET lock_wait_timeout = 60; UPDATE stock.counts SET n = 0 LIMIT 1")
}

// TestMariaDBScratchTable expects that a table that no base backup can have exactly is named everywhere, until it is
// accepted. The dataset does not fail.
func TestMariaDBScratchTable(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	const table = "stock.old (MEMORY)"
	m := createMariaDB(t)
	m.sql("CREATE TABLE stock.old (n INT) ENGINE MEMORY")
	n := newBackupNode(t, "mariadb", m.dsn("pharos_backup:change-me"))
	warned := n.await(func(s status) bool { return !s.CompleteTo.IsZero() && strings.Contains(s.Reason, table) })
	n.alarm(table)
	n.await(func(s status) bool { return s.CompleteTo.After(warned.CompleteTo) && s.Condition == "in sync" })
	points, err := n.Command("backup", "list", "stock", "--config", "pharos.yaml").CombinedOutput()
	for _, want := range []string{"METHOD", " dump ", "privilege PROCESS", table} {
		if err != nil || !strings.Contains(string(points), want) {
			t.Errorf("%v: found no %q in\n%s", err, want, points)
		}
	}
	var exit *exec.ExitError
	out, err := n.restore("stock", "--to", newServer(t, "mysql").dir+"/new")
	if !errors.As(err, &exit) || exit.ExitCode() != 3 || !strings.Contains(out, "Warning: the base backup") || !strings.Contains(out, table) {
		t.Errorf("%v: %s", err, out)
	}
	config, err := os.ReadFile(n.Config)
	if err != nil {
		t.Fatal(err)
	}
	testkit.WriteFiles(t, n.dir, map[string]string{"pharos.yaml": strings.Replace(string(config), "daily", "daily, inexact_tables: [stock.old]", 1)})
	for _, command := range [][]string{{"reload"}, {"replication", "run", "stock"}} {
		if out, err := n.Run(command...); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	n.await(func(s status) bool { return s.Condition == "in sync" && s.Reason == "" })
}

// TestMariaDBRules expects that a node notices each broken rule while it runs, and makes a new base backup afterwards.
func TestMariaDBRules(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	m := createMariaDB(t)
	m.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
	n := newBackupNode(t, "mariadb", m.dsn("pharos_backup:change-me"))
	good := n.await(func(s status) bool { return !s.CompleteTo.IsZero() })
	var inexact string // a time in a gap
	for _, c := range [][3]string{
		{"SET GLOBAL binlog_format = MIXED", "binlog_format = MIXED", "SET GLOBAL binlog_format = ROW"},
		{"SET binlog_format = STATEMENT;" + insert, "logs statements", ""},
	} {
		m.sql(c[0])
		failing := n.await(func(s status) bool { return s.Condition == "failed" && strings.Contains(s.Reason, c[1]) })
		n.alarm(c[1])
		time.Sleep(3 * time.Second)
		if s := n.await(func(status) bool { return true }); !s.CompleteTo.Equal(failing.CompleteTo) {
			t.Errorf("%s: the copy is complete to %v, want %v", c[1], s.CompleteTo, failing.CompleteTo)
		}
		if c[2] != "" {
			inexact = time.Now().Add(-time.Second).UTC().Format(time.DateTime)
			m.sql(c[2])
			good = n.await(func(s status) bool { return s.Base.After(good.Base) && s.CompleteTo.After(s.Base) })
		}
	}
	empty := newMariaDB(t)
	if out, err := n.restore(good.Dataset, "--dsn-file", dsnFile(t, empty.dsn("root"))); err == nil || !strings.Contains(out, "use --to") {
		t.Errorf("files were not refused for a running server: %s", out)
	}
	if out, err := n.restore(good.Dataset, "--to", empty.dir+"/gap", "--at", inexact); err == nil || !strings.Contains(out, "the log has a gap") {
		t.Errorf("a time in the gap was not refused: %s", out)
	}
	if out, err := n.restore(good.Dataset, "--to", empty.dir+"/gap", "--at", inexact, "--base", inexact); err == nil || !strings.Contains(out, "binlog_format = MIXED") {
		t.Errorf("%v: %s", err, out)
	}
	if out, err := n.restore(good.Dataset, "--to", empty.dir+"/new"); err == nil || !strings.Contains(out, "logs statements") {
		t.Errorf("%v: %s", err, out)
	}
}

// TestMariaDBLogIsCut has a file that ends inside of an event, as after a full disk. The server sends nothing after it.
func TestMariaDBLogIsCut(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	m := createMariaDB(t)
	b := newBackup(t)
	b.stream(m, true)
	b.base()
	b.wait()
	b.stop()
	m.sql(insert)
	file := filepath.Join(m.dir, "data", strings.Fields(m.sql("SHOW MASTER STATUS"))[0])
	m.kill()
	info, err := os.Stat(file)
	if err == nil {
		err = os.Truncate(file, info.Size()-40)
	}
	if err != nil {
		t.Fatal(err)
	}
	m.start()
	b.stream(m, true)
	point := b.base()
	m.sql(insert)
	b.wait()
	b.check(m, point, time.Time{}, m.sql("SELECT count(*) FROM stock.t"))
}

// TestMariaDBRunsNoEvents restores to a server whose scheduler is on.
func TestMariaDBRunsNoEvents(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	m, restored := createMariaDB(t), newMariaDB(t)
	m.sql("CREATE EVENT stock.e ON SCHEDULE EVERY 1 SECOND DO " + insert)
	restored.sql("SET GLOBAL event_scheduler = ON")
	b := newBackup(t)
	b.stream(m, true)
	b.restore(db.MariaDB, b.base(), time.Time{}, dsnFile(t, restored.dsn("root")))
	restored.kill()
	restored.start()
	if got := restored.sql("SET GLOBAL event_scheduler = ON; DO SLEEP(2); SELECT count(*) FROM stock.t"); got != "0" {
		t.Errorf("the event has inserted %s rows", got)
	}
}

// TestMariaDBFilesEndInALaterFile has a copy of files during which the log is rotated and an XA transaction is prepared.
func TestMariaDBFilesEndInALaterFile(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	m := createMariaDB(t)
	m.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
	b := newBackup(t)
	b.stream(m, true)
	earlier := b.base().Position
	m.sql(insert + "; XA START 'x'; " + insert + "; XA END 'x'; XA PREPARE 'x'")
	point := b.base()
	point.Position = earlier
	m.sql("XA COMMIT 'x'; XA START 'y'; " + insert + "; XA END 'y'; XA PREPARE 'y'; XA COMMIT 'y'")
	b.wait()
	restored, _ := b.restoreDirectory(point)
	if got := restored.sql("SELECT count(*) FROM stock.t"); got != "3" || *b.inexact.Load() != "" {
		t.Errorf("found %s rows and the warning %q, want 3 rows", got, *b.inexact.Load())
	}
}

// TestMariaDBFallsBackToADump has a mariadb-backup that fails after its first bytes, as it does for unreadable tables.
func TestMariaDBFallsBackToADump(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	m, programs := createMariaDB(t), t.TempDir()
	m.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
	if err := os.WriteFile(programs+"/mariadb-backup", []byte("#!/bin/sh\nhead -c 13000 /dev/zero; echo unreadable >&2; exit 1\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	b := newBackup(t)
	b.stream(m, true)
	b.base()
	if !strings.HasPrefix(b.method, "a dump") || !strings.Contains(b.method, "unreadable") {
		t.Errorf("the base backup is %s", b.method)
	}
}
