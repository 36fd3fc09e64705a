package backup

import (
	"strings"
	"testing"
	"time"

	db "github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/tier"
)

func TestRestoreNamesOtherCollation(t *testing.T) {
	tier.Soak(t, 15*time.Second)
	t.Parallel()
	p := createPostgreSQL(t)
	p.sql("CREATE DATABASE unversioned")
	p.sql("CREATE DATABASE current")
	p.sql("CREATE DATABASE former")
	_, own, _ := strings.Cut(commandOutput(t, p, "getconf", "GNU_LIBC_VERSION"), " ")
	p.sql("UPDATE pg_database SET datcollversion = '" + own + "' WHERE datname = 'current'")
	p.sql("UPDATE pg_database SET datcollversion = '1.0' WHERE datname = 'former'") // as on a host with another C library
	b := newBackup(t)
	b.stream(p, true)
	point := b.base()
	b.wait()
	done := b.restore(db.PostgreSQL, point, time.Time{}, newPostgreSQL(t).dir+"/data")
	if len(done.Warnings) != 1 || !strings.Contains(done.Warnings[0], "indexes of database former with") {
		t.Errorf("found the warnings %q, want one about the database former", done.Warnings)
	}
}

func commandOutput(t *testing.T, p postgresql, name string, args ...string) string {
	t.Helper()
	out, err := p.command(name, args...).Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

// Each restore waits for the lock of the XA transaction until innodb_lock_wait_timeout.
func TestRestoreNamesLockedLinkedTable(t *testing.T) {
	tier.Soak(t, 70*time.Second)
	t.Parallel()
	create := func(t *testing.T) *mariadb {
		m := createMariaDB(t)
		m.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
		m.sql("CREATE TABLE stock.locked (a INT) DATA DIRECTORY '" + m.dir + "/far'; CREATE TABLE stock.free (a INT) DATA DIRECTORY '" + m.dir + "/far'")
		m.sql("XA START 'x'; INSERT INTO stock.locked VALUES (1); XA END 'x'; XA PREPARE 'x'")
		return m
	}
	expect := func(t *testing.T, warnings []string) {
		if found := strings.Join(warnings, "\n"); !strings.Contains(found, "stock.locked") || strings.Contains(found, "stock.free") {
			t.Errorf("found the warnings %q, want only the locked table", found)
		}
	}
	t.Run("directory", func(t *testing.T) {
		t.Parallel()
		m, b := create(t), newBackup(t)
		b.stream(m, true)
		point := b.base()
		m.sql("XA COMMIT 'x'")
		b.wait()
		restored, done := b.restoreDirectory(point)
		expect(t, done.Warnings)
		restored.sql("ALTER TABLE stock.locked FORCE, ALGORITHM = COPY; OPTIMIZE TABLE stock.locked") // the remedy
	})
	t.Run("plan", func(t *testing.T) {
		t.Parallel()
		m, target := create(t), newMariaDB(t)
		target.kill()
		p := newPreparation(t, db.MariaDB, m.dsn("pharos_backup:change-me"), target.server)
		m.sql(insert)
		c := p.choose(m.moment())
		p.stop()
		expect(t, p.install(c).Warnings)
	})
}

// wantWarning fails unless a restore has a warning with a text.
func wantWarning(t *testing.T, restore string, warnings []string, text string) {
	t.Helper()
	if !strings.Contains(strings.Join(warnings, "\n"), text) {
		t.Errorf("%s: found the warnings %q, want %q", restore, warnings, text)
	}
}

func TestRestoreNamesMissingExtension(t *testing.T) {
	tier.Soak(t, 20*time.Second)
	t.Parallel()
	create := func() postgresql {
		p := createPostgreSQL(t)
		p.sql("CREATE EXTENSION hstore; UPDATE pg_extension SET extname = 'gone' WHERE extname = 'hstore'") // as on a host with another package
		return p
	}
	b := newBackup(t)
	b.stream(create(), true)
	point := b.base()
	b.wait()
	const want = "lacks extensions that the source had (gone)"
	wantWarning(t, "to a directory", b.restore(db.PostgreSQL, point, time.Time{}, newPostgreSQL(t).dir+"/data").Warnings, want)

	source := create() // the slot of the first server is in use
	p := newPreparation(t, db.PostgreSQL, source.dsn(), newPostgreSQL(t).server)
	source.sql("INSERT INTO stock.t (v) VALUES (1)")
	c := p.choose(source.moment())
	p.stop()
	wantWarning(t, "to a place", p.install(c).Warnings, want)
}

func TestRestoreNamesMissingPlugin(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	m, target, b := createMariaDB(t), newMariaDB(t), newBackup(t)
	m.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
	m.run("sh", "-c", "mkdir plugins && cp /usr/lib/mysql/plugin/auth_ed25519.so plugins && cp /usr/lib/mysql/plugin/ha_archive.so plugins/gone.so")
	m.restartWith("--plugin-dir="+m.dir+"/plugins", "--plugin-load-add=auth_ed25519", "--plugin-load-add=gone")
	b.stream(m, true)
	point := b.base()
	p := newPreparation(t, db.MariaDB, m.dsn("pharos_backup:change-me"), target.server)
	m.sql("INSERT INTO stock.t (v) VALUES (1)")
	b.wait()
	c := p.choose(m.moment())
	p.stop()
	const want = "lacks plugins that the source had (gone.so)"
	_, done := b.restoreDirectory(point)
	wantWarning(t, "to a directory", done.Warnings, want)
	target.kill()
	wantWarning(t, "to a place", p.install(c).Warnings, want)
}
