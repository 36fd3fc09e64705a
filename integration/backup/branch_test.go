package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication"
)

// branches replaces the data of the only member of a database by hand, while its node runs.
type branches struct {
	*node
	database
	files *server
	stop  func() // shuts the server down
	fence string
	// outage is the last time at which no server ran.
	outage *time.Time
}

func newBranches(t *testing.T, engine string) branches {
	if engine == "mariadb" {
		m := createMariaDB(t)
		m.sql(documented(t, "recovery.md", "grant of mariadb-backup"))
		stop := func() { m.sql("SHUTDOWN"); testkit.Until(t, "the end of the server", m.ended); m.kill() }
		return branches{newBackupNode(t, engine, m.dsn("pharos_backup:change-me")), m, m.server, stop, "SET GLOBAL read_only = 1", new(time.Time)}
	}
	p := createPostgreSQL(t)
	p.sql("CREATE DATABASE shop")
	stop := func() { p.run(postgresBin(t)+"pg_ctl", "-D", "data", "-m", "fast", "stop"); p.kill() }
	return branches{newBackupNode(t, engine, p.dsn()), p, p.server, stop, "ALTER DATABASE shop ALLOW_CONNECTIONS false", new(time.Time)}
}

func (b branches) pharos(args ...string) string {
	b.t.Helper()
	out, err := b.Run(append([]string{"replication"}, args...)...)
	if err != nil {
		b.t.Fatal(err)
	}
	return out
}

// add inserts a value, and returns a time at which it is the last value in the stored log.
func (b branches) add(value int) time.Time {
	b.t.Helper()
	b.complete()
	b.sql(fmt.Sprintf("INSERT INTO stock.t (v) VALUES (%d)", value))
	defer b.complete()
	return b.moment()
}

// restoreTo restores the state at a time, or the latest state, to a folder beside the data directory.
func (b branches) restoreTo(name string, at time.Time) {
	b.t.Helper()
	args := []string{"--to", filepath.Join(b.files.dir, name)}
	if !at.IsZero() {
		args = append(args, "--at", at.UTC().Format("2006-01-02 15:04:05.999999Z"))
	}
	if out, err := b.restore("stock", args...); err != nil {
		b.t.Fatalf("%s: %v: %s", name, err, out)
	}
}

// install starts the server with the data in a folder, which gets the former data. Commands can be run in between.
func (b branches) install(name, commands, want string) {
	b.t.Helper()
	b.stop()
	b.files.run("sh", "-ec", "mv data swap; mv $0 data; mv swap $0; "+commands, name)
	*b.outage = time.Now()
	b.start()
	if got := strings.Join(strings.Fields(b.sql("SELECT v FROM stock.t ORDER BY v")), " "); got != want {
		b.t.Fatalf("%s: found the rows %q, want %q", name, got, want)
	}
}

// storedAfterFence expects that a time after a fence can be restored.
func (b branches) storedAfterFence() {
	b.t.Helper()
	b.sql(b.fence)
	fenced := time.Now()
	testkit.Eventually(b.t, func() error {
		var found replication.Restorable
		err := json.Unmarshal([]byte(b.must("backup", "list", "stock", "-o", "json")), &found)
		if n := len(found.Ranges); n == 0 || !found.Ranges[n-1].To.After(fenced) {
			return errors.Join(err, fmt.Errorf("found %v, want a time after %v", found.Ranges, fenced))
		}
		return nil
	})
}

// TestBranches restores a dropped table, corrects the time, and restores the latest state, all with one folder.
func TestBranches(t *testing.T) {
	tier.Soak(t, 90*time.Second)
	for engine := range engines {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			b := newBranches(t, engine)
			early := b.add(1)
			b.sql("INSERT INTO stock.t (v) VALUES (2)")
			b.pharos("run", "stock") // this base backup will be abandoned
			late := b.add(3)
			b.sql("DROP TABLE stock.t")
			b.storedAfterFence()
			if engine == "postgresql" {
				b.pharos("pause", "stock") // its branches need no new base backup
			}
			b.restoreTo("first", early)
			b.restoreTo("twin", early)
			b.install("first", "cp first/stock-bin.* data || true", "1") // as if the binary log were outside of the data directory
			abandoned := b.add(4)
			if out, _ := b.restore("stock", "--to", b.files.dir+"/outage", "--at", b.outage.UTC().Format("2006-01-02 15:04:05.999999Z")); !strings.Contains(out, "the log has a gap") {
				t.Errorf("found %q, expected that a time between two servers is refused", out)
			}
			b.restoreTo("second", late)
			b.install("second", "", "1 2 3")
			b.add(5)
			b.restoreTo("latest", time.Time{})
			b.install("latest", "", "1 2 3 5")
			b.complete()
			b.restoreTo("abandoned", abandoned)
			b.install("abandoned", "", "1 4")
			b.complete()
			b.pharos("resume", "stock")

			b.install("twin", "", "1") // it has the timeline of the first restore
			b.add(6)
			b.install("latest", "", "1 2 3 5") // a former primary
			b.alarm("is a former primary")
			b.sql("INSERT INTO stock.t (v) VALUES (7)")
			b.restoreTo("unchanged", time.Time{})
			_, _ = b.Run("replication", "run", "stock", "--accept") // the new branch interrupts this run
			b.add(8)
			b.restoreTo("accepted", time.Time{})
			b.install("accepted", "", "1 2 3 5 7 8")
			b.install("unchanged", "", "1 6")
		})
	}
}
