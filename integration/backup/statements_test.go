package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// Any session may set the time of its events, also one without privileges.
func TestMariaDBTimesOfClientsEndNoReplay(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoSystem)
	t.Parallel()
	m, b := createMariaDB(t), newBackup(t)
	b.stream(m, true)
	point := b.base()
	shifted := func(seconds int) { m.sql(fmt.Sprintf("SET timestamp = UNIX_TIMESTAMP() + %d; %s", seconds, insert)) }
	shifted(86400)
	m.sql("SET timestamp = UNIX_TIMESTAMP() + 86400; FLUSH BINARY LOGS") // as if its event had filled the file
	m.sql("INSERT INTO stock.t (v) SELECT 1 FROM stock.seq_1_to_50")
	b.wait()
	m.sql("SET timestamp = 1000; FLUSH BINARY LOGS; SET timestamp = DEFAULT; INSERT INTO stock.t (v) SELECT 1 FROM stock.seq_1_to_49")
	b.wait()
	if err := b.log.Trim(t.Context(), dblog.Needed{From: point.Position}); err != nil { // it follows the order of the names
		t.Fatal(err)
	}
	at := m.moment()
	time.Sleep(time.Until(at.Add(time.Second)))
	b.wait()
	shifted(-86400)
	b.wait()
	b.check(m, point, at, "100")
}

func TestMariaDBDumpHasTheStateOfItsServer(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoSystem)
	t.Parallel()
	m, b := createMariaDB(t), newBackup(t)
	m.run("sh", "-c", "mariadb-tzinfo-to-sql /usr/share/zoneinfo | mariadb --no-defaults -S sock -u root mysql")
	m.sql("SET time_zone = 'Europe/Berlin'; CREATE EVENT stock.e ON SCHEDULE EVERY 1 DAY DO DELETE FROM stock.t")
	var columns []string
	for i := range 60 {
		columns = append(columns, fmt.Sprintf("c%d VARCHAR(200)", i))
	}
	m.sql("SET innodb_strict_mode = OFF; CREATE TABLE stock.wide (" + strings.Join(columns, ", ") + ") CHARSET latin1")
	m.sql("INSTALL SONAME 'ha_archive'; CREATE TABLE stock.archived (n INT) ENGINE ARCHIVE")
	b.stream(m, true)
	point := b.base()
	m.sql("SET time_zone = 'Europe/Berlin'; " + insert)
	b.wait()
	restored, _ := b.restoreDirectory(point)
	const facts = "SELECT (SELECT time_zone FROM mysql.event), (SELECT count(*) FROM stock.wide), (SELECT count(*) FROM stock.t)"
	if got := restored.sql(facts); got != "Europe/Berlin\t0\t1" {
		t.Errorf("found %q, expected the event, the wide table and the row", got)
	}
}

func TestLossBeforeAChangeOfMethodIsSuspect(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	m := createMariaDB(t)
	m.sql("USE stock; CREATE TABLE large AS SELECT repeat('x', 1000) AS v FROM seq_1_to_12000; ANALYZE TABLE large")
	n := newBackupNode(t, "mariadb", m.dsn("pharos_backup:change-me"))
	n.complete()
	m.sql("DROP TABLE stock.large;" + documented(t, "recovery.md", "grant of mariadb-backup"))
	if out, _ := n.Run("backup", "run", "stock"); !strings.Contains(out, " suspect ") {
		t.Errorf("found %s, expected a suspect base backup", out)
	}
}

func TestAnotherServerIsNotTheLatest(t *testing.T) {
	tier.Soak(t, time.Minute)
	for engine, create := range map[string]func(*testing.T) (*server, database, string){"postgresql": vaultOfPostgreSQL, "mariadb": vaultOfMariaDB} {
		t.Run(engine, func(t *testing.T) {
			s, lost, dsn := create(t)
			v := startVault(t, engine, dsn, lost)
			v.add()
			v.awaitStored()
			if p, is := lost.(postgresql); is {
				p.kill()
				s.run("rm", "-r", "data")
				p.run(postgresBin(t)+"initdb", "--auth=trust", "--no-sync", "--pgdata=data")
				p.start()
				p.sql(documented(t, "recovery.md", "grants of postgresql") + "CREATE SCHEMA stock; CREATE TABLE stock.t (n serial PRIMARY KEY, v int)")
			} else {
				lost.(*mariadb).reinstall()
			}
			v.expectOtherServer()
		})
	}
}

// The empty server is a copy of the lost one from the day of its installation.
func TestServerFromTheSameImageIsNotTheLatest(t *testing.T) {
	tier.Soak(t, time.Minute)
	for engine, create := range map[string]func(*testing.T) (*server, database, string){"postgresql": vaultOfPostgreSQL, "mariadb": vaultOfMariaDB} {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			s, lost, dsn := create(t)
			lost.kill()
			s.run("cp", "-a", "data", "image")
			lost.start()
			for range 20 {
				lost.sql("CREATE TABLE stock.history (n INT); DROP TABLE stock.history")
				lost.rotate()
			}
			v := startVault(t, engine, dsn, lost)
			v.add()
			v.awaitStored()
			lost.kill()
			s.run("sh", "-ec", "rm -r data; mv image data")
			lost.start()
			v.expectOtherServer()
		})
	}
}

// reinstall replaces a server by one with an empty table. Unlike createMariaDB, it copies no installation.
func (m *mariadb) reinstall() {
	m.t.Helper()
	m.kill()
	m.run("rm", "-r", "data")
	m.run("mariadb-install-db", "--no-defaults", "--auth-root-authentication-method=normal", "--skip-test-db", "--tmpdir="+m.dir, "--datadir="+m.dir+"/data")
	m.start()
	m.sql("DELETE FROM mysql.global_priv WHERE user = ''; FLUSH PRIVILEGES;" + documented(m.t, "recovery.md", "grants of mariadb") + "CREATE DATABASE stock; CREATE TABLE stock.t (n INT)")
}

// expectOtherServer expects that a lost server with one row stays the latest state until its empty successor is accepted.
func (v *vault) expectOtherServer() {
	v.t.Helper()
	v.alarm("Another server has taken the place of stock")
	v.expectLatest("1", "the lost server")
	if out, err := v.Run("backup", "run", "stock", "--accept"); err != nil {
		v.t.Fatal(out)
	}
	v.awaitStored()
	v.expectLatest("0", "the accepted server")
}

func (v *vault) expectLatest(want, of string) {
	v.t.Helper()
	if rows, err := v.rowsAt(time.Time{}); rows != want {
		v.t.Errorf("the latest state has %q rows (%v), expected the %s of %s", rows, err, want, of)
	}
}

// Each member of MariaDB has an installation of its own, so that alone does not show whether it has the data.
func TestAnotherMemberOfMariaDB(t *testing.T) {
	tier.Soak(t, 3*time.Minute)
	// start stores a pair with one row, and then kills its primary a. The statements precede the first backup.
	start := func(t *testing.T, statements string) (v *vault, a, b *mariadb) {
		a, b = newMariaDB(t), newMariaDB(t)
		a.port = testkit.FreePort(t)
		a.reinstall()
		a.sql(statements)
		b.reinstall()
		b.follow(a)
		v = &vault{engine: "mariadb", source: a}
		v.node = newBackupNode(t, v.engine, a.dsn("pharos_backup:change-me"), b.dsn("pharos_backup:change-me"))
		v.complete()
		a.sql("INSERT INTO stock.t VALUES (1)")
		b.catchUp(a)
		v.awaitStored()
		a.kill()
		return v, a, b
	}
	const promote = "STOP SLAVE; RESET SLAVE ALL; SET GLOBAL read_only = 0"
	t.Run("promoted", func(t *testing.T) {
		v, _, b := start(t, "DO 0")
		b.sql(promote + "; INSERT INTO stock.t VALUES (2)")
		v.awaitStored()
		v.expectLatest("2", "the promoted replica")
	})
	t.Run("empty", func(t *testing.T) {
		v, _, b := start(t, "DO 0")
		b.reinstall()
		v.expectOtherServer()
	})
	t.Run("empty after a restore", func(t *testing.T) {
		v, _, b := start(t, "CREATE TABLE mysql.pharos_restore (n INT) COMMENT = 'ABCDEFGHIJKL'")
		b.reinstall()
		v.expectOtherServer()
	})
	t.Run("replica of an empty server", func(t *testing.T) {
		v, a, b := start(t, "DO 0")
		b.sql("STOP SLAVE; RESET SLAVE ALL; TRUNCATE stock.t")
		a.reinstall()
		v.alarm("Another server has taken the place of stock")
		b.follow(a)
		a.kill()
		b.sql(promote)
		v.awaitStored()
		v.expectOtherServer()
	})
	t.Run("replica in a new pair", func(t *testing.T) {
		v, a, b := start(t, "FLUSH TABLES") // one transaction more than a new server has
		v.Stop(time.Minute)
		a.reinstall()
		b.reinstall()
		b.follow(a)
		a.kill()
		b.sql(promote)
		v.Start()
		v.expectOtherServer()
	})
}

// follow makes a server the replica of another one with the same data.
func (m *mariadb) follow(primary *mariadb) {
	m.t.Helper()
	m.sql(fmt.Sprintf("SET GLOBAL read_only = 1; RESET MASTER; SET GLOBAL gtid_slave_pos = '%s'", primary.sql("SELECT @@gtid_binlog_pos")))
	m.sql(fmt.Sprintf("CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = %d, MASTER_USER = 'root', MASTER_USE_GTID = slave_pos; START SLAVE", primary.port))
}

func (m *mariadb) catchUp(primary *mariadb) {
	m.t.Helper()
	if result := m.sql("SELECT MASTER_GTID_WAIT('" + primary.sql("SELECT @@gtid_binlog_pos") + "', 30)"); result != "0" {
		m.t.Fatalf("the replica has not caught up: %s", m.sql("SHOW SLAVE STATUS"))
	}
}

func TestAnotherKeyIsNoDamage(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	_, p, dsn := vaultOfPostgreSQL(t)
	v := startVault(t, "postgresql", dsn, p)
	v.Stop(time.Minute)
	if err := os.Remove(filepath.Join(v.dir, "recovery.key")); err != nil {
		t.Fatal(err)
	}
	newKey(t, v.dir)
	v.Start()
	testkit.Eventually(t, func() error {
		out, _ := v.Run("replication", "status", "stock")
		if strings.Contains(out, "damaged") || strings.Contains(out, "remove") {
			return testkit.Final(fmt.Errorf("found %s", out))
		}
		return testkit.Shows(out, "this key does not fit")
	})
}
