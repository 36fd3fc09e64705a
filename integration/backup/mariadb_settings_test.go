package backup

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup/dblog"
	db "github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/tier"
)

// restartWith restarts a server with further options.
func (m *mariadb) restartWith(options ...string) {
	m.t.Helper()
	m.kill()
	m.options = options
	m.start()
}

// The log has none of the settings of unusualServer, but each of unusualChanges depends on one.
var unusualServer = []string{
	"--lower-case-table-names=1", "--plugin-load-add=auth_ed25519", "--plugin-load-add=ha_archive", "--default-storage-engine=MyISAM",
	"--old-mode=", "--ft-min-word-len=2", "--ft-stopword-file=", "--div-precision-increment=9",
}

const unusualChanges = `USE stock; CREATE TABLE Invoices (n INT); INSERT INTO Invoices VALUES (1);
CREATE USER app IDENTIFIED VIA ed25519 USING PASSWORD('x');
CREATE TABLE past (n INT) ENGINE ARCHIVE;
CREATE TABLE words (w TEXT CHARSET utf8, FULLTEXT (w)); INSERT INTO words VALUES ('an ox');
ALTER TABLE Invoices ADD third DECIMAL(12, 10) AS (n / 3) STORED;
CREATE TABLE history (n INT) ENGINE InnoDB WITH SYSTEM VERSIONING; SET system_versioning_alter_history = KEEP; ALTER TABLE history ADD m INT`

const unusualState = `USE stock; SELECT * FROM INVOICES; SHOW CREATE TABLE words; SELECT engine FROM information_schema.tables WHERE table_name = 'past';
SELECT count(*) FROM words WHERE MATCH (w) AGAINST ('+an +ox' IN BOOLEAN MODE); SELECT plugin FROM mysql.user WHERE user = 'app'`

// TestMariaDBSettingsOfSource replays a log that depends on the configuration of its server, to a directory and to a place.
func TestMariaDBSettingsOfSource(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for _, method := range []string{"a dump", "mariadb-backup"} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			m, target, b := createMariaDB(t), newMariaDB(t), newBackup(t)
			if method == "mariadb-backup" {
				m.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
			}
			m.restartWith(unusualServer...)
			b.stream(m, true)
			point := b.base()
			p := newPreparation(t, db.MariaDB, m.dsn("pharos_backup:change-me"), target.server)
			m.sql(unusualChanges)
			b.wait()
			c, want := p.choose(m.moment()), m.sql(unusualState)
			p.stop()
			restored, _ := b.restoreDirectory(point)
			if got := restored.sql(unusualState); got != want || !strings.HasPrefix(b.method, method) {
				t.Errorf("%s: found\n%s\nwant\n%s", b.method, got, want)
			}
			if method == "a dump" {
				base, err := b.server.StartBaseBackup(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				_, err = b.server.Restore(t.Context(), dblog.Restore{Base: base, DSNFile: dsnFile(t, target.dsn("root"))})
				if _ = base.Close(); err == nil || !strings.Contains(err.Error(), "lower_case_table_names=1") {
					t.Errorf("found %v, expected that a server with other settings is refused", err)
				}
			}
			target.kill()
			if err := os.RemoveAll(target.dir + "/data"); err != nil {
				t.Fatal(err)
			}
			p.install(c)
			target.restartWith(unusualServer...)
			if got := target.sql(unusualState); got != want {
				t.Errorf("found\n%s\nat the place, want\n%s", got, want)
			}
		})
	}
}

// TestMariaDBBlockSizeOfAria restores to a server that starts only on system tables with its block size.
// The base backup is a dump, because mariadb-backup can't read such a server.
func TestMariaDBBlockSizeOfAria(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	const size = "--aria-block-size=16K"
	m, target, b := createMariaDB(t, size), newMariaDB(t, size), newBackup(t)
	b.stream(m, true)
	point := b.base()
	p := newPreparation(t, db.MariaDB, m.dsn("pharos_backup:change-me"), target.server)
	m.sql("CREATE TABLE stock.notes ENGINE Aria AS SELECT 'kept'")
	b.wait()
	c := p.choose(m.moment())
	p.stop()
	restored, _ := b.restoreDirectory(point)
	if got := restored.sql("SELECT @@aria_block_size, notes.* FROM stock.notes"); got != "16384\tkept" {
		t.Errorf("found %q, expected the block size and the row", got)
	}
	target.kill()
	if err := os.RemoveAll(target.dir + "/data"); err != nil {
		t.Fatal(err)
	}
	p.install(c)
	target.start()
	if got := target.sql("SELECT * FROM stock.notes"); got != "kept" {
		t.Errorf("found %q at the place, expected the row", got)
	}
}

// TestMariaDBSettingsChange loads a plugin after the base backup. The log then needs a new base backup.
func TestMariaDBSettingsChange(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m := createMariaDB(t)
	n := newBackupNode(t, "mariadb", m.dsn("pharos_backup:change-me"))
	first := n.await(func(s status) bool { return !s.CompleteTo.IsZero() })
	m.restartWith("--plugin-load-add=auth_ed25519")
	m.sql("CREATE USER app IDENTIFIED VIA ed25519 USING PASSWORD('x')")
	changed := m.moment()
	if s := n.await(func(s status) bool { return s.CompleteTo.After(changed) }); !s.Base.After(first.Base) {
		t.Errorf("found %+v, expected a new base backup", s)
	}
	if out, err := n.restore("stock", "--to", newServer(t, "mysql").dir+"/new"); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

// TestMariaDBSettingsChangeDuringMove lets a node without local files of the log continue it.
func TestMariaDBSettingsChangeDuringMove(t *testing.T) {
	tier.Soak(t, 20*time.Second)
	t.Parallel()
	m := createMariaDB(t)
	n := newBackupNode(t, "mariadb", m.dsn("pharos_backup:change-me"))
	base := n.await(func(s status) bool { return !s.CompleteTo.IsZero() }).Base
	for _, options := range [][]string{nil, {"--div-precision-increment=9"}} {
		n.Stop(10 * time.Second)
		if out, err := exec.Command("find", n.dir, "-name", "*.settings", "-delete").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		m.restartWith(options...)
		moved := m.moment()
		n.Start()
		s := n.await(func(s status) bool { return s.CompleteTo.After(moved) })
		if s.Base.After(base) != (options != nil) {
			t.Errorf("with %q: found %+v, expected a new base backup only after a change", options, s)
		}
	}
}

// summerTime differs from UTC for only half of the year.
const summerTime = "GMT0BST,M3.5.0/1,M10.5.0"

// createLocalMariaDB starts a server whose host has summerTime, and a file of stopwords.
func createLocalMariaDB(t *testing.T) *mariadb {
	t.Helper()
	m := createMariaDB(t)
	m.run("sh", "-c", "echo stock >stopwords")
	m.env = []string{"TZ=" + summerTime}
	m.restartWith("--ft-stopword-file=" + m.dir + "/stopwords")
	return m
}

// TestMariaDBHostOfSourceAtPlace replays a statement that depends on the time zone, on a host with that zone and on another.
func TestMariaDBHostOfSourceAtPlace(t *testing.T) {
	tier.System(t)
	m, target := createLocalMariaDB(t), newMariaDB(t)
	m.sql(documented(t, "recovery.md", "grant of mariadb-backup") + "; INSERT INTO stock.t (at) VALUES ('2026-07-01 12:00:00')")
	p := newPreparation(t, db.MariaDB, m.dsn("pharos_backup:change-me"), target.server)
	m.sql("ALTER TABLE stock.t MODIFY at DATETIME")
	c := p.choose(m.moment())
	p.stop()
	for zone, differs := range map[string]bool{summerTime: false, "UTC": true} {
		t.Setenv("TZ", zone)
		target.kill()
		warnings := strings.Join(p.install(c).Warnings, "\n")
		if strings.Contains(warnings, "time zone") != differs || !strings.Contains(warnings, m.dir+"/stopwords") {
			t.Errorf("%s: found the warnings %q, expected the stopwords, and the time zone only if it differs", zone, warnings)
		}
		target.start()
		if got := target.sql("SELECT at FROM stock.t"); (got != "2026-07-01 12:00:00") != differs {
			t.Errorf("%s: found %s", zone, got)
		}
	}
}

// TestMariaDBSourceInUTC replays the log of a source in UTC on a host with another zone.
func TestMariaDBSourceInUTC(t *testing.T) {
	tier.System(t)
	t.Setenv("TZ", summerTime)
	m, target := createMariaDB(t), newMariaDB(t)
	m.env = []string{"TZ=UTC"}
	m.restartWith()
	m.sql("INSERT INTO stock.t (at) VALUES ('2026-07-01 12:00:00')")
	p := newPreparation(t, db.MariaDB, m.dsn("pharos_backup:change-me"), target.server)
	m.sql("ALTER TABLE stock.t MODIFY at DATETIME")
	c := p.choose(m.moment())
	p.stop()
	target.kill()
	warnings := strings.Join(p.install(c).Warnings, "\n")
	target.start()
	if got := target.sql("SELECT at FROM stock.t"); got != "2026-07-01 12:00:00" || strings.Contains(warnings, "time zone") {
		t.Errorf("found %s and the warnings %q, expected 12:00, and none of the time zone", got, warnings)
	}
}

// TestMariaDBWarningsOfDump loads a dump into a new server like its source, and into another one with an account of the dump.
func TestMariaDBWarningsOfDump(t *testing.T) {
	tier.System(t)
	t.Parallel()
	m, alike, other := createLocalMariaDB(t), newMariaDB(t), newMariaDB(t)
	alike.env = m.env
	alike.restartWith(m.options...)
	alike.sql("CREATE USER unrelated")
	other.sql("CREATE USER app, unrelated")
	m.sql("CREATE USER app IDENTIFIED BY 'secret'")
	n := newBackupNode(t, "mariadb", m.dsn("pharos_backup:change-me"))
	n.await(func(s status) bool { return !s.CompleteTo.IsZero() })
	if out, err := n.restore("stock", "--dsn-file", dsnFile(t, alike.dsn("root"))); err != nil || strings.Contains(out, "Warning") {
		t.Errorf("found %v, expected no warning:\n%s", err, out)
	}
	out, err := n.restore("stock", "--dsn-file", dsnFile(t, other.dsn("root")))
	for _, want := range []string{"'app'@'%'", "+01:00", "ft_stopword_file"} {
		if err != nil || !strings.Contains(out, want) || strings.Contains(out, "unrelated") {
			t.Errorf("found %v, expected a warning with %s:\n%s", err, want, out)
		}
	}
}
