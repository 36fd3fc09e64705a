package backup

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	db "github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
)

type mariadb struct {
	*server
	id      int      // server-id
	port    uint16   // 0 for only a Unix socket
	options []string // besides the usual ones
	env     []string // further variables of the server
}

var mariadbs atomic.Int64

// newMariaDB starts a server without databases.
func newMariaDB(t *testing.T, options ...string) *mariadb {
	t.Helper()
	m := &mariadb{server: newServer(t, "mysql"), id: int(mariadbs.Add(1)), options: options}
	m.client = []string{"mariadb", "--no-defaults", "-S", m.dir + "/sock", "-u", "root", "-NBe"}
	usual := []string{"--no-defaults", "--auth-root-authentication-method=normal", "--skip-test-db", "--tmpdir=" + m.dir}
	if len(options) == 0 {
		m.create("mariadb-install-db", append(usual, "--datadir=")...)
	} else { // the shared template has the defaults
		m.run("mariadb-install-db", slices.Concat(usual, options, []string{"--datadir=" + m.dir + "/data"})...)
	}
	m.start()
	m.sql("DELETE FROM mysql.global_priv WHERE host NOT IN ('localhost', '%'); DELETE FROM mysql.proxies_priv WHERE host <> 'localhost'; FLUSH PRIVILEGES")
	return m
}

// createMariaDB starts a new server with an empty table and the documented account for backups.
func createMariaDB(t *testing.T, options ...string) *mariadb {
	t.Helper()
	m := newMariaDB(t, options...)
	m.sql(documented(t, "recovery.md", "grants of mariadb") + "CREATE DATABASE stock; CREATE TABLE stock.t (n INT AUTO_INCREMENT PRIMARY KEY, v INT, at TIMESTAMP DEFAULT CURRENT_TIMESTAMP)")
	return m
}

func (m *mariadb) start() {
	m.t.Helper()
	usual := []string{
		"--no-defaults", "--datadir=" + m.dir + "/data", "--socket=" + m.dir + "/sock", "--pid-file=" + m.dir + "/pid", "--tmpdir=" + m.dir,
		"--skip-networking=" + strconv.FormatBool(m.port == 0), "--bind-address=127.0.0.1", "--port=" + strconv.Itoa(int(m.port)),
		"--server-id=" + strconv.Itoa(m.id), "--log-bin=stock-bin", "--binlog-format=ROW", "--gtid-strict-mode", "--innodb-buffer-pool-size=16M", "--innodb-log-file-size=8M",
	}
	m.launch(func() error {
		_, err := m.try("SELECT 1")
		return err
	}, "/usr/bin/env", slices.Concat(m.env, []string{"/usr/sbin/mariadbd"}, usual, m.options)...)
}

func (m *mariadb) rotate() { m.sql("FLUSH BINARY LOGS") }

// moment waits for the next second, because times in the log have that resolution.
func (m *mariadb) moment() time.Time {
	m.t.Helper()
	next := time.Unix(time.Now().Unix()+1, 0)
	testkit.Eventually(m.t, func() error {
		if time.Now().Before(next) {
			return errors.New("the clock has stopped")
		}
		return nil
	})
	return next
}

func (m *mariadb) until(at time.Time) string {
	m.t.Helper()
	return m.sql("SELECT count(*) FROM stock.t WHERE at < FROM_UNIXTIME(" + strconv.FormatInt(at.Unix(), 10) + ")")
}

// betweenRows returns the first second from a time on at whose start a stopped load had no insert under way. A row has the
// time at which it began, but may follow a later event in the log, such as a rotation.
func (m *mariadb) betweenRows(l *load, at time.Time) time.Time {
	m.t.Helper()
	for at = at.Truncate(time.Second); ; at = at.Add(time.Second) {
		last, err := strconv.Atoi(m.sql("SELECT max(v) FROM stock.t WHERE at < FROM_UNIXTIME(" + strconv.FormatInt(at.Unix(), 10) + ")"))
		if err != nil || l.confirmed[last].Before(at) { // NULL without rows
			return at
		}
	}
}

func (m *mariadb) dsn(user string) string { return user + "@unix(" + m.dir + "/sock)/" }

func (m *mariadb) connect(ctx context.Context) (run func(string) error, end func(), err error) {
	c, err := sql.Open("mysql", m.dsn("root"))
	if err != nil {
		return nil, nil, err
	}
	return func(text string) error {
		_, err := c.ExecContext(ctx, text)
		return err
	}, func() { _ = c.Close() }, nil
}

func (m *mariadb) background() (stop func()) { return func() {} }

func (m *mariadb) source(to dblog.Options) dblog.Server {
	return newSource(m.t, db.MariaDB, m.dsn("pharos_backup:change-me"), to)
}

func (m *mariadb) restored(b *archiver, point backup.Point, at time.Time) database {
	t := b.t
	t.Helper()
	restored := newMariaDB(t)
	b.restore(db.MariaDB, point, at, dsnFile(t, restored.dsn("root")))
	return restored
}
