package backup

import (
	"os"
	"strings"
	"testing"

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
