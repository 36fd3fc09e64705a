package backup

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	db "github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/meter"
)

// preparation stores a server with a replicator in this process, and prepares its data beside another server's directory.
type preparation struct {
	t       *testing.T
	dataset replication.Dataset
	engine  db.Engine
	target  *server
	stop    func()
}

func newPreparation(t *testing.T, engine db.Engine, dsn string, target *server) *preparation {
	t.Helper()
	dir, vault := t.TempDir(), t.TempDir()
	newKey(t, dir)
	public, key, _ := ed25519.GenerateKey(nil)
	cfg := replication.Config{Node: "a", Active: true, Folder: dir, Signers: map[string]replication.Signer{"a": {Key: public, Replicates: true}}}
	cfg.Datasets = []replication.Dataset{{
		Name: "stock", Incremental: replication.Every(24 * time.Hour), MaxChange: 1,
		Targets: []replication.Location{{Name: "vault", Dir: vault, Prefix: "stock/"}},
		Points: &replication.Points{
			KeyFile: dir + "/recovery.key", Retention: backup.Retention{Daily: 2}, Places: []replication.RestorePlace{{Path: target.dir + "/data"}},
			Database: &replication.Database{Name: "stock", Engine: engine, Logins: []db.Login{{File: dsnFile(t, dsn)}}, SlotLimit: 1 << 30},
		},
	}}
	ctx, cancel := context.WithCancel(t.Context())
	ended, r := make(chan struct{}), replication.New(cfg, replication.Cluster{Key: key}, slog.New(slog.DiscardHandler))
	go func() {
		defer close(ended)
		_ = r.Run(ctx)
	}()
	p := &preparation{t: t, engine: engine, target: target, stop: func() { cancel(); <-ended }}
	t.Cleanup(p.stop)
	p.dataset, _ = cfg.Find("stock")
	testkit.Eventually(t, func() error {
		if all := r.Status(); len(all) == 0 || all[0].Base.IsZero() {
			return fmt.Errorf("found %+v, expected a base backup", all)
		}
		return nil
	})
	return p
}

// choose waits until the log is known to be complete to a time.
func (p *preparation) choose(at time.Time) (c replication.Choice) {
	p.t.Helper()
	testkit.Eventually(p.t, func() error {
		choices, err := replication.Choose(p.t.Context(), []replication.Dataset{p.dataset}, at)
		if err == nil {
			c = choices[0]
		}
		if c.Warning != "" {
			return errors.New(c.Warning)
		}
		return err
	})
	if obstacles := p.dataset.InspectDestination(p.target.dir + "/data").Obstacles(c); len(obstacles) > 0 || c.Version == "" {
		p.t.Fatalf("found %+v with the obstacles %v", c, obstacles)
	}
	return c
}

// install prepares a state in a directory whose path is too long for a socket, and makes it the data directory of the target.
func (p *preparation) install(c replication.Choice) replication.Prepared {
	t := p.t
	t.Helper()
	data := p.target.dir + "/data"
	dir, progress := data+".restore-"+strings.Repeat("x", 100), &meter.Progress{}
	if _, err := p.dataset.Fetch(t.Context(), c, dir, &meter.Progress{}); err != nil { // like a node that is killed
		t.Fatal(err)
	}
	done, err := p.dataset.Prepare(t.Context(), c, dir, progress)
	if err == nil {
		err = errors.Join(os.RemoveAll(data), os.Rename(dir, data))
	}
	if err != nil {
		t.Fatal(err)
	}
	if progress.DoneBytes.Load() <= c.Size || done.LastCommit.After(c.Until) || !done.LastCommit.After(c.Point.Add(-time.Second)) {
		t.Errorf("found %+v after %d bytes for %+v", done, progress.DoneBytes.Load(), c)
	}
	for _, name := range []string{"postmaster.pid", "ibtmp1", "ddl_recovery.log"} {
		if _, err := os.Stat(data + "/" + name); err == nil {
			t.Errorf("found %s, which package restorer takes for the sign of a running server", name)
		}
	}
	if _, err := p.dataset.Fetch(t.Context(), c, data, progress); err == nil || !strings.Contains(err.Error(), "is not empty") {
		t.Fatalf("found %v, expected that installed data is never replaced", err)
	}
	return done
}

// drill applies the log and serves the result in a process that is not root. It kills that process after use.
func (p *preparation) drill(c replication.Choice, name, rows string, use func(address string) error) {
	t := p.t
	t.Helper()
	dir, address := p.target.dir+"/drill", testkit.FreeAddress(t).String()
	if _, err := p.dataset.Fetch(t.Context(), c, dir, &meter.Progress{}); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), "PHAROS_SERVE="+p.engine.Name+" "+dir+" "+address, "TMPDIR="+p.target.dir)
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr = "/", os.Stderr, &syscall.SysProcAttr{Credential: p.target.owner}
	out, err := cmd.StdoutPipe()
	if err = errors.Join(err, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	limit := time.AfterFunc(5*time.Minute, func() { _ = cmd.Process.Kill() })
	defer limit.Stop()
	if line, _ := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
		t.Errorf("found %q, expected a server", line)
	} else if got, err := dblog.Query(t.Context(), p.engine, dir, name, "SELECT count(*) FROM t"); !slices.Equal(got, []string{rows}) {
		t.Errorf("found %q rows, %v, want %s", got, err, rows)
	} else if err := use(address); err != nil {
		t.Error(err)
	}
	_, _ = cmd.Process.Kill(), cmd.Wait()
	testkit.Eventually(t, func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return nil
		}
		return errors.Join(errors.New("the server has survived its parent"), conn.Close())
	})
}

// serveForParent is the process of preparation.drill. Its arguments are the engine, the folder and the address.
func serveForParent(args []string) {
	engine := db.Engines()[slices.IndexFunc(db.Engines(), func(e db.Engine) bool { return e.Name == args[0] })]
	_, err := dblog.Replay(context.Background(), engine, args[1], dblog.ReplayOptions{})
	if err == nil {
		err = dblog.Serve(context.Background(), engine, args[1], args[2], func() { fmt.Println("ready") })
	}
	fmt.Printf("%q\n", err)
}

// losePiece removes a piece of the log, and expects that the latest state can't be fetched.
func (p *preparation) losePiece(c replication.Choice, pattern string) {
	p.t.Helper()
	pieces, _ := filepath.Glob(p.dataset.Targets[0].Dir + "/stock/log/" + pattern)
	if err := os.Remove(pieces[len(pieces)-1]); err != nil {
		p.t.Fatal(err)
	}
	if _, err := p.dataset.Fetch(p.t.Context(), c, p.target.dir+"/gap", &meter.Progress{}); err == nil || !strings.Contains(err.Error(), "has a gap") {
		p.t.Errorf("found %v, expected a gap", err)
	}
}

// TestPreparePostgreSQL returns to the time before a database was dropped. The settings of the backup must have no effect.
func TestPreparePostgreSQL(t *testing.T) {
	tier.Soak(t, 90*time.Second, tier.AlsoSystem)
	t.Parallel()
	source, target := createPostgreSQL(t), newPostgreSQL(t)
	inShop := func(p postgresql, text string) (string, error) {
		out, err := p.command("psql", "-h", p.dir, "-qAtX", "shop", "-c", text).CombinedOutput()
		return strings.TrimSpace(string(out)), err
	}
	source.sql("CREATE DATABASE shop")
	source.sql("CREATE DATABASE former")
	source.sql("UPDATE pg_database SET datcollversion = '1.0' WHERE datname = 'former'") // as on a host with another C library
	for _, setting := range []string{
		"archive_mode = on", "archive_command = 'touch " + target.dir + "/reached'", "shared_preload_libraries = missing", "synchronous_standby_names = b", "port = 1",
	} {
		source.sql("ALTER SYSTEM SET " + setting)
	}
	p := newPreparation(t, db.PostgreSQL, source.dsn(), target.server)
	if out, err := inShop(source, "CREATE TABLE t AS SELECT 1"); err != nil {
		t.Fatal(out)
	}
	at := source.moment()
	source.sql("DROP DATABASE shop")
	end := p.choose(source.moment())
	c := p.choose(at)
	p.stop()

	target.run("sh", "-c", "mkdir -p data; echo 'PAY US' > data/postgresql.auto.conf")
	if _, err := p.dataset.Prepare(t.Context(), c, target.dir+"/data.restore-1", &meter.Progress{}); err == nil || !strings.Contains(err.Error(), "repair or remove") {
		t.Errorf("found %v, expected that the settings of the host are checked", err)
	}
	target.run("sh", "-c", `echo "session_preload_libraries = 'missing'" > data/postgresql.auto.conf`)
	done := p.install(c)
	if len(done.Warnings) != 2 || !strings.Contains(done.Warnings[0], "indexes of database former") {
		t.Fatalf("found the warnings %q, want two, the first about the collation", done.Warnings)
	}
	if !strings.Contains(done.Warnings[1], "archive_command") || !strings.Contains(done.Warnings[1], "session_preload") {
		t.Errorf("found the warnings %q, want one about the settings", done.Warnings)
	}
	target.start()
	if out, _ := inShop(target, "SELECT 1"); !strings.Contains(out, "not currently accepting connections") {
		t.Errorf("found %q, expected a fence", out)
	}
	target.sql("ALTER DATABASE shop ALLOW_CONNECTIONS true")
	if out, _ := inShop(target, "SELECT count(*), current_setting('archive_mode'), current_setting('max_worker_processes') FROM t"); out != "1|off|8" {
		t.Errorf("found %q, expected one row and the default settings", out)
	}
	target.kill()
	if _, err := os.Stat(target.dir + "/reached"); err == nil {
		t.Error("the archive_command of the backup has run")
	}
	if !tier.Long() {
		return
	}
	p.drill(c, "shop", "1", func(address string) error {
		conn, err := pgconn.Connect(t.Context(), "postgres://postgres:any@"+address+"/shop?sslmode=require")
		if err == nil {
			_, err = conn.Exec(t.Context(), "INSERT INTO t VALUES (2)").ReadAll()
		}
		return err
	})
	end.WholeLog = true
	p.losePiece(end, "*-00000001/*")
}

func TestPrepareMariaDB(t *testing.T) {
	tier.Soak(t, 90*time.Second)
	for _, method := range []string{"dump", "files"} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			source, target := createMariaDB(t), newMariaDB(t)
			target.kill()
			source.run("sh", "-c", "mariadb --no-defaults -S sock -u root <<'END'\n"+deployed(t, "mariadb.sql")+"END")
			source.sql("CREATE USER shop IDENTIFIED BY 'secret'; GRANT ALL ON stock.* TO shop; INSERT INTO pharos.pair VALUES (1, 'primary');" +
				"CREATE EVENT stock.e ON SCHEDULE EVERY 1 SECOND DO INSERT INTO stock.t (v) VALUES (0)")
			source.sql("CREATE TABLE stock.far (a INT) DATA DIRECTORY '" + source.dir + "/far'")
			if method == "files" {
				source.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
			}
			p := newPreparation(t, db.MariaDB, source.dsn("pharos_backup:change-me"), target.server)
			source.sql("OPTIMIZE TABLE stock.far; CREATE TABLE stock.farther (a INT) DATA DIRECTORY '" + source.dir + "/far'")
			source.sql(insert)
			source.rotate()
			source.sql(insert)
			at := source.moment()
			source.sql("DROP TABLE stock.t")
			c := p.choose(at)
			p.stop()

			if done := p.install(c); len(done.Warnings) > 0 || c.Dump != (method == "dump") {
				t.Errorf("found the warnings %q for %+v", done.Warnings, c)
			}
			target.start()
			const facts = `SELECT (SELECT count(*) FROM stock.t), (SELECT count(*) FROM pharos.fence), (SELECT count(*) FROM pharos.pair),
(SELECT status FROM mysql.event), (SELECT count(*) FROM mysql.global_priv WHERE user = 'pharos_restore')`
			if got := target.sql(facts); got != "2\t1\t0\tENABLED\t0" {
				t.Errorf("found %q, want two rows, a fence, no role in a pair, the event, and no private account", got)
			}
			target.kill()
			p.drill(c, "other", "2", func(address string) error {
				client, err := sql.Open("mysql", "shop:secret@tcp("+address+")/stock?tls=skip-verify")
				if err == nil {
					_, err = client.ExecContext(t.Context(), insert)
					err = errors.Join(err, client.Close())
				}
				return err
			})
		})
	}
}

func deployed(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../deploy/databases/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestPrepareTablespaces has a tablespace in the base backup and another one in the log, which also raises max_connections.
// The live tablespaces are on this host.
func TestPrepareTablespaces(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	source, target := createPostgreSQL(t), newPostgreSQL(t)
	create := func(name string) {
		source.run("mkdir", name)
		source.sql(fmt.Sprintf("CREATE TABLESPACE %s LOCATION '%s/%[1]s'", name, source.dir))
		source.sql(fmt.Sprintf("CREATE TABLE %s TABLESPACE %[1]s AS SELECT 1", name))
	}
	create("early")
	source.run("chmod", "400", "data/postgresql.auto.conf")
	p := newPreparation(t, db.PostgreSQL, source.dsn(), target.server)
	source.run("chmod", "600", "data/postgresql.auto.conf")
	source.sql("ALTER SYSTEM SET max_locks_per_transaction = 200")
	source.connections = 400
	source.kill()
	source.start()
	create("late")
	c := p.choose(source.moment())
	p.stop()

	if done := p.install(c); !strings.Contains(strings.Join(done.Warnings, "; "), "its tablespaces are folders") {
		t.Errorf("found the warnings %q, want one about tablespaces", done.Warnings)
	}
	target.start()
	target.sql("INSERT INTO early VALUES (2); INSERT INTO late VALUES (2); CHECKPOINT")
	source.kill()
	source.start()
	const rows = "SELECT (SELECT count(*) FROM early), (SELECT count(*) FROM late)"
	if restored, live := target.sql(rows), source.sql(rows); restored != "2|2" || live != "1|1" {
		t.Errorf("found %s restored and %s live rows, want 2|2 and 1|1", restored, live)
	}
}
