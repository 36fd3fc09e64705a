package recovery

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/recovery/dblog"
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

func TestAnotherServerIsNotTheLatest(t *testing.T) {
	tier.Soak(t, time.Minute)
	for engine, create := range map[string]func(*testing.T) (*server, database, string){"postgresql": vaultOfPostgreSQL, "mariadb": vaultOfMariaDB} {
		t.Run(engine, func(t *testing.T) {
			s, lost, dsn := create(t)
			v := startVault(t, engine, dsn, lost)
			v.add()
			v.awaitStored()
			lost.kill()
			s.run("rm", "-r", "data")
			if p, is := lost.(postgresql); is {
				p.run(postgresBin(t)+"initdb", "--auth=trust", "--no-sync", "--pgdata=data")
				p.start()
				p.sql(documented(t, "recovery.md", "grants of postgresql") + "CREATE SCHEMA stock; CREATE TABLE stock.t (n serial PRIMARY KEY, v int)")
			} else {
				s.run("mariadb-install-db", "--no-defaults", "--auth-root-authentication-method=normal", "--skip-test-db", "--tmpdir="+s.dir, "--datadir="+s.dir+"/data")
				lost.start()
				lost.sql("DELETE FROM mysql.global_priv WHERE user = ''; FLUSH PRIVILEGES;" + documented(t, "recovery.md", "grants of mariadb") + "CREATE DATABASE stock; CREATE TABLE stock.t (n INT)")
			}
			v.alarm("Another server has taken the place of stock")
			if rows, err := v.rowsAt(time.Time{}); rows != "1" {
				t.Errorf("the latest state has %q rows (%v), expected that of the lost server", rows, err)
			}
			if out, err := v.Run("backup", "run", "stock", "--accept"); err != nil {
				t.Fatal(out)
			}
			v.awaitStored()
			if rows, err := v.rowsAt(time.Time{}); rows != "0" {
				t.Errorf("the latest state has %q rows (%v), expected that of the accepted server", rows, err)
			}
		})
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
