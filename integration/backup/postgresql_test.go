package backup

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	db "github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// The documents name the programs and a data directory of one version of PostgreSQL.
var (
	debianBin  = regexp.MustCompile(`/usr/lib/postgresql/\d+/bin/`)
	debianData = regexp.MustCompile(`/var/lib/postgresql/\d+/shopdb`)
)

// postgresBin returns the folder with the programs of the tested version, and a slash.
func postgresBin(t *testing.T) string { return testkit.PostgreSQL(t) + "/" }

type postgresql struct {
	*server
	connections int // max_connections, which is not in the data directory
}

// newPostgreSQL returns the folder of a server with the default settings.
func newPostgreSQL(t *testing.T) postgresql {
	t.Helper()
	p := postgresql{newServer(t, "postgres"), 100}
	p.client = []string{"psql", "-h", p.dir, "-qAtX", "-v", "ON_ERROR_STOP=1", "postgres", "-c"}
	return p
}

// createPostgreSQL starts a new server with an empty table and the documented account for backups.
func createPostgreSQL(t *testing.T) postgresql {
	t.Helper()
	p := newPostgreSQL(t)
	p.connections = 300
	p.create(postgresBin(t)+"initdb", "--auth=trust", "--no-sync", "--pgdata=")
	p.start()
	p.sql(documented(t, "recovery.md", "grants of postgresql") + "CREATE SCHEMA stock; CREATE TABLE stock.t (n serial PRIMARY KEY, v int)")
	return p
}

func (p postgresql) start() {
	p.t.Helper()
	p.launchUntil("f")
}

// launchUntil starts the server until it is a replica (t) or not (f).
func (p postgresql) launchUntil(replica string) {
	p.t.Helper()
	p.launch(func() error {
		out, err := p.try("SELECT pg_is_in_recovery()")
		if err == nil && out != replica {
			err = errors.New("the server is still recovering")
		}
		return err
	}, postgresBin(p.t)+"postgres", "-D", "data", "-k", p.dir, "-c", "listen_addresses=", "-c", "shared_buffers=16MB", "-c", "fsync=off",
		"-c", "track_commit_timestamp=on", "-c", "wal_keep_size=64MB", "-c", "wal_init_zero=off",
		"-c", "max_connections="+strconv.Itoa(p.connections))
}

// replica returns a running replica.
func (p postgresql) replica() postgresql {
	p.t.Helper()
	r := newPostgreSQL(p.t)
	r.connections = p.connections
	r.run(postgresBin(p.t)+"pg_basebackup", "-h", p.dir, "-D", "data", "-X", "stream", "-R", "-c", "fast", "--no-sync")
	r.launchUntil("t")
	return r
}

// operate runs commands that start the server after a restore to new/data, as an operator would. Its socket is in its own
// folder. Other names in the commands can be replaced: see strings.NewReplacer.
func (p postgresql) operate(commands string, names ...string) {
	p.t.Helper()
	names = append(names, "sudo -u postgres", "runuser -u postgres --", "-p 5433", "-h '' -k "+p.dir)
	commands = debianData.ReplaceAllLiteralString(commands, p.dir+"/new/data")
	commands = strings.NewReplacer(names...).Replace(debianBin.ReplaceAllLiteralString(commands, postgresBin(p.t)))
	if out, err := exec.Command("sh", "-ec", commands).CombinedOutput(); err != nil {
		p.t.Fatalf("%s: %v: %s", commands, err, out)
	}
	p.t.Cleanup(func() { p.run(postgresBin(p.t)+"pg_ctl", "-D", "new/data", "-m", "immediate", "stop") })
	testkit.Eventually(p.t, func() error {
		_, err := p.try("CREATE TABLE committed ()") // without standbys
		return err
	})
}

// copyBack runs a documented command that copies the table to a live server.
func (p postgresql) copyBack(live postgresql, comment string) {
	p.t.Helper()
	names := strings.NewReplacer("sudo -u postgres ", postgresBin(p.t), "-p 5433", "-h "+p.dir, "-p 5432", "-h "+live.dir, "sales.invoices", "stock.t", " shop", " postgres")
	p.run("bash", "-o", "pipefail", "-c", names.Replace(documented(p.t, "recovery.md", comment)))
}

// TestUnsupportedPostgreSQL changes the size of the WAL segments of a server whose backup is in sync.
func TestUnsupportedPostgreSQL(t *testing.T) {
	tier.System(t)
	t.Parallel()
	p := createPostgreSQL(t)
	n := newBackupNode(t, "postgresql", p.dsn())
	n.complete()
	p.run(postgresBin(t)+"pg_ctl", "-D", "data", "-m", "fast", "stop")
	p.run(postgresBin(t)+"pg_resetwal", "--wal-segsize=32", "data")
	p.start()
	const want = "found wal_segment_size = 32MB, expected 16MB"
	n.failsWith(want)
	n.alarm(want)
	if _, err := p.source(dblog.Options{}).StartBaseBackup(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("found the error %v of a base backup, want %q", err, want)
	}
}

func (p postgresql) rotate() { p.sql("SELECT pg_switch_wal()") }

func (p postgresql) moment() time.Time {
	p.t.Helper()
	return p.time("clock_timestamp()")
}

// time returns the value of an expression.
func (p postgresql) time(expression string) time.Time {
	p.t.Helper()
	at, err := time.Parse("2006-01-02 15:04:05.999999", p.sql("SELECT "+expression+" AT TIME ZONE 'UTC'"))
	if err != nil {
		p.t.Fatal(err)
	}
	return at
}

func (p postgresql) until(at time.Time) string {
	p.t.Helper()
	return p.sql("SELECT count(*) FROM stock.t WHERE pg_xact_commit_timestamp(xmin) <= '" + at.UTC().Format(time.RFC3339Nano) + "'")
}

func (p postgresql) dsn() string { return "host=" + p.dir + " user=pharos_backup dbname=postgres" }

func (p postgresql) connect(ctx context.Context) (run func(string) error, end func(), err error) {
	c, err := pgconn.Connect(ctx, "host="+p.dir+" user=postgres dbname=postgres")
	if err != nil {
		return nil, nil, err
	}
	return func(text string) error {
		_, err := c.Exec(ctx, text).ReadAll()
		return err
	}, func() { _ = c.Close(context.Background()) }, nil
}

// background runs pgbench at a fixed rate. It starts again when it has lost its connection.
func (p postgresql) background() (stop func()) {
	p.t.Helper()
	p.run(postgresBin(p.t)+"pgbench", "-h", p.dir, "-iq", "postgres")
	ctx, cancel := context.WithCancel(p.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			cmd := p.command(postgresBin(p.t)+"pgbench", "-h", p.dir, "-R", "50", "-c", "2", "-T", "3600", "postgres")
			if cmd.Start() == nil {
				end := context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })
				_ = cmd.Wait()
				end()
			}
			time.Sleep(100 * time.Millisecond)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

func (p postgresql) source(to dblog.Options) dblog.Server {
	return newSource(p.t, db.PostgreSQL, p.dsn(), to)
}

func (p postgresql) restored(b *archiver, point backup.Point, at time.Time) database {
	p.t.Helper()
	t := b.t
	restored := newPostgreSQL(t)
	b.restore(db.PostgreSQL, point, at, filepath.Join(restored.dir, "data"))
	restored.start()
	return restored
}
