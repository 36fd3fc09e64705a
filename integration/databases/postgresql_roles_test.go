package databases

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// control opens a session of the documented administrator.
func (p postgres) control(site string) *database.Control {
	p.t.Helper()
	file := filepath.Join(p.t.TempDir(), "admin.dsn")
	if err := os.WriteFile(file, []byte("host=10.1.0."+addresses[site]+" user=pharos_admin"), 0o600); err != nil {
		p.t.Fatal(err)
	}
	var control *database.Control
	testkit.Eventually(p.t, func() error {
		return p.network.hosts["edge"].Do(func() (err error) {
			control, err = database.Connect(p.t.Context(), database.PostgreSQL, database.Login{File: file})
			return err
		})
	})
	p.t.Cleanup(control.Close)
	return control
}

// rebuild runs the script on the host of a server. The test starts the server itself, so that it ends with the test.
func (p postgres) rebuild(site, primary string) {
	p.t.Helper()
	if err := p.tryRebuild(site, primary); err != nil {
		p.t.Fatal(err)
	}
}

func (p postgres) tryRebuild(site, primary string) error {
	p.t.Helper()
	script, out := p.startRebuild(site, primary)
	if err := script.How(); err != nil {
		return fmt.Errorf("%s: %w\n%s", site, err, out)
	}
	p.start(site)
	return nil
}

func (p postgres) startRebuild(site, primary string) (*host.Process, *bytes.Buffer) {
	p.t.Helper()
	program, err := filepath.Abs("../../deploy/databases/rebuild-postgresql")
	if err != nil {
		p.t.Fatal(err)
	}
	p.write(site+".rebuild", "bin="+p.programs+"\ndata="+p.dir+"/"+site+"\nconfig=$data/postgresql.conf\nstart=true\nstop=\"$bin/pg_ctl -D $data -m fast stop\"\nown=\"host=127.0.0.1 user=postgres dbname=postgres\"\n")
	cmd, out := p.command(program, strings.Fields(primary)...), &bytes.Buffer{}
	cmd.Env = append(cmd.Env, "REBUILD_SETTINGS="+p.dir+"/"+site+".rebuild")
	cmd.Stdout, cmd.Stderr = out, out
	script, err := p.network.hosts[site].Start(cmd)
	if err != nil {
		p.t.Fatal(err)
	}
	return script, out
}

// crashRebuild kills the script while it changes the data. That must not be in its place until it is a replica.
func (p postgres) crashRebuild(site, primary string) {
	p.t.Helper()
	script, _ := p.startRebuild(site, primary)
	data := filepath.Join(p.dir, site)
	testkit.Eventually(p.t, func() error {
		_, err := os.Stat(data + ".incomplete")
		return err
	})
	if err := syscall.Kill(-script.PID, syscall.SIGKILL); err != nil {
		p.t.Fatal(err)
	}
	<-script.Ended()
	if _, err := os.Stat(data); err == nil {
		_, err = os.Stat(filepath.Join(data, "standby.signal"))
		if err != nil {
			p.t.Errorf("the data of an interrupted rebuild can be started: %v", err)
		}
	}
}

func (p postgres) rows(site string) []string {
	p.t.Helper()
	var out string
	testkit.Eventually(p.t, func() (err error) { // a replica accepts clients a little later than its primary
		out, err = p.try(site, "\\c shop\nSELECT * FROM orders")
		return err
	})
	return strings.Fields(out)
}

// operator changes the roles of the servers like a plan.
type operator struct {
	postgres
	members map[string]*database.Control
	close   func()
}

// lock connects to servers and takes their locks, until close.
func (o *operator) lock(sites ...string) {
	o.t.Helper()
	ctx, cancel := context.WithCancel(o.t.Context())
	var pings sync.WaitGroup
	o.members = map[string]*database.Control{}
	for _, site := range sites {
		c := o.control(site)
		o.members[site] = c
		testkit.Eventually(o.t, func() error { return c.Lock(ctx) })
		pings.Go(func() {
			for tick := time.NewTicker(time.Second); ctx.Err() == nil; {
				select {
				case <-tick.C:
					_ = c.Ping(ctx) // it fails if the test has stopped the server
				case <-ctx.Done():
				}
			}
		})
	}
	o.close = func() {
		cancel()
		pings.Wait()
		for _, c := range o.members {
			c.Close()
		}
	}
}

// waitFor waits until the condition of a server is met.
func (o *operator) waitFor(site, text string, met func(database.Condition) bool) database.Condition {
	o.t.Helper()
	var found database.Condition
	testkit.Eventually(o.t, func() error {
		var err error
		found, err = o.members[site].Inspect(o.t.Context())
		if err == nil && !met(found) {
			err = fmt.Errorf("%s: found %+v, expected that it %s", site, found, text)
		}
		return err
	})
	return found
}

// switchover moves the role of the primary from one site to another, and returns the time without writes.
func (o *operator) switchover(from, to string) time.Duration {
	o.t.Helper()
	o.lock(sites...)
	defer o.close()
	start := time.Now()
	if _, err := o.members[from].Fence(o.t.Context()); err != nil {
		o.t.Fatal(err)
	}
	written := o.waitFor(from, "accepts no writes", func(c database.Condition) bool { return !c.Writable && c.Clients == 0 }).Written
	o.waitFor(to, "has all data", func(c database.Condition) bool { return c.Applied.Covers(written) })
	others := slices.DeleteFunc(slices.Clone(sites), func(s string) bool { return s == from || s == to })
	o.follow(others, to)
	if err := o.members[to].Promote(o.t.Context()); err != nil {
		o.t.Fatal(err)
	}
	o.waitFor(to, "is a primary", func(c database.Condition) bool { return c.Role == database.Primary })
	if err := o.members[to].Open(o.t.Context()); err != nil {
		o.t.Fatal(err)
	}
	o.waitFor(to, "accepts writes", func(c database.Condition) bool { return c.Writable })
	outage := time.Since(start)
	o.sql(from, "SET synchronous_commit = local; VACUUM ANALYZE; CHECKPOINT")
	wantErrant(o.t, o.members[from], o.members[to], "")
	wantErrantSince(o.t, o.members[from], written, "")
	primary := o.members[to].Address()
	o.demote(from, primary)
	o.waitFor(others[0], "follows "+to, func(c database.Condition) bool { return c.Follows == primary })
	return outage
}

// demote turns a server into a replica of the primary at an address.
func (o *operator) demote(site, primary string) {
	o.t.Helper()
	switch err := o.members[site].Follow(o.t.Context(), primary); {
	case errors.Is(err, database.ErrRebuild):
		o.rebuild(site, primary)
		o.members[site].Close()
		o.members[site] = o.control(site)
	case err != nil:
		o.t.Fatal(err)
	}
	o.waitFor(site, "follows "+primary, func(c database.Condition) bool { return c.Follows == primary })
}

func (o *operator) follow(replicas []string, site string) {
	o.t.Helper()
	for _, r := range replicas {
		if err := o.members[r].Follow(o.t.Context(), o.members[site].Address()); err != nil {
			o.t.Fatal(err)
		}
		o.waitFor(r, "follows "+site, func(c database.Condition) bool { return c.Follows == o.members[site].Address() })
	}
}

// TestPostgreSQLRoles changes the roles of three servers with the documented privileges only.
func TestPostgreSQLRoles(t *testing.T) {
	tier.System(t)
	p := newPostgres(t, newNetwork(t))
	p.limitDisk("remote")
	p.create()
	p.sql("city-a", "\\c shop shop\nCREATE TABLE orders (name text)")
	o := &operator{postgres: p}
	frozen := p.control("remote")
	if err := frozen.Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.testObstacles()
	p.testReview()
	p.testFull()
	o.testFence()
	p.testFrozenOwner(frozen)
	o.testPlanned()
	o.testDeletedLog()
	o.testLoss()
	o.testRejected()
	o.testErrant()
}

// testObstacles revokes each documented privilege, and restores it with the statement that Inspect returns.
func (p postgres) testObstacles() {
	p.t.Helper()
	control := p.control("city-a")
	defer control.Close()
	obstacles := func() []string {
		p.t.Helper()
		found, err := control.Inspect(p.t.Context())
		if err != nil {
			p.t.Fatal(err)
		}
		return texts(found.Obstacles)
	}
	if found := obstacles(); len(found) > 0 {
		p.t.Fatalf("found the obstacles %q, expected none", found)
	}
	for _, privilege := range []string{
		"pg_monitor", "pg_signal_backend", "shop",
		"EXECUTE ON FUNCTION pg_promote(boolean, integer)", "EXECUTE ON FUNCTION pg_reload_conf()",
		"ALTER SYSTEM ON PARAMETER primary_conninfo", "ALTER SYSTEM ON PARAMETER primary_slot_name",
		"ALTER SYSTEM ON PARAMETER synchronous_standby_names",
	} {
		p.sql("city-a", "REVOKE "+privilege+" FROM pharos_admin")
		remedy := "GRANT " + privilege + " TO pharos_admin"
		if found := obstacles(); !slices.Equal(found, []string{"privilege missing: run " + remedy}) {
			p.t.Errorf("found the obstacles %q, expected %s", found, remedy)
		}
		p.sql("city-a", remedy)
	}
}

// testFrozenOwner checks that a promotion has no effect if its owner gave no sign of life for a time.
func (p postgres) testFrozenOwner(frozen *database.Control) {
	p.t.Helper()
	next := p.control("remote")
	defer next.Close()
	testkit.Eventually(p.t, func() error {
		if err := next.Lock(p.t.Context()); !errors.Is(err, database.ErrLocked) {
			return err
		}
		return errors.Join(errors.New("the lock does not expire"), next.Ping(p.t.Context()))
	})
	if err := frozen.Promote(p.t.Context()); err == nil {
		p.t.Error("the promotion by a frozen owner was accepted")
	}
	if found, err := next.Inspect(p.t.Context()); err != nil || found.Role != database.Replica {
		p.t.Errorf("found %+v, %v, expected a replica", found, err)
	}
}

// testPlanned changes the primary twice under load.
func (o *operator) testPlanned() {
	o.t.Helper()
	l := startLoad(o.t, "planned", 4, o.inTurn)
	l.more(o.t)
	o.t.Logf("switchover: no writes for %s", o.switchover("city-a", "remote"))
	l.more(o.t)
	o.t.Logf("failback: no writes for %s", o.switchover("remote", "city-a"))
	l.more(o.t)
	l.stop()
	if err := l.missing(o.rows("city-a")); err != nil {
		o.t.Error(err)
	}
	if copies := o.copies("*"); len(copies) > 0 {
		o.t.Errorf("found the copies %s, expected none because no transaction was lost", copies)
	}
}

// deleteLog makes a primary delete all log files but the current one, as it does in time.
func (p postgres) deleteLog(site string) {
	p.t.Helper()
	p.sql(site, "ALTER SYSTEM SET wal_keep_size = 0; SELECT pg_reload_conf(); SELECT pg_switch_wal();")
	testkit.Eventually(p.t, func() error {
		if p.sql(site, "SELECT count(*) FROM pg_stat_replication WHERE flush_lsn < pg_current_wal_lsn()") != "0" {
			return errors.New("a replica is behind")
		}
		if p.sql(site, "CHECKPOINT; SELECT count(*) FROM pg_ls_waldir() WHERE right(name, 16) < right(pg_walfile_name(pg_current_wal_lsn()), 16)") != "0" {
			return errors.New("the primary still has old log files")
		}
		return nil
	})
	p.sql(site, "ALTER SYSTEM RESET wal_keep_size; SELECT pg_reload_conf();")
}

// testDeletedLog rebuilds a replica that was down for so long that its primary no longer has the log it needs. The disk
// has no room for two copies of the data.
func (o *operator) testDeletedLog() {
	o.t.Helper()
	if err := o.processes["remote"].Kill(); err != nil {
		o.t.Fatal(err)
	}
	o.deleteLog("city-a")
	o.start("remote")
	o.lock("city-a", "remote")
	defer func() { o.close() }()
	replica := o.waitFor("remote", "is stopped", func(c database.Condition) bool { return c.Stopped != "" })
	if needed, err := o.members["city-a"].NeedsRebuild(o.t.Context(), replica.State); err != nil || !needed {
		o.t.Fatalf("found %v, %v, expected that the replica needs a rebuild", needed, err)
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(o.disk("remote"), &disk); err != nil {
		o.t.Fatal(err)
	}
	resizeDisk(o.t, o.disk("remote"), int64(disk.Blocks-disk.Bfree)*disk.Bsize+25<<20)
	const primary = "[::ffff:10.1.0.1]:5432" // an IPv6 address of city-a
	script, out := o.startRebuild("remote", primary)
	if err := script.How(); err != nil || !strings.Contains(out.String(), "no room for two copies") {
		o.t.Fatalf("found %v, expected that the former data was deleted:\n%s", err, out)
	}
	resizeDisk(o.t, o.disk("remote"), diskSize)
	o.start("remote")
	o.members["remote"] = o.control("remote")
	o.waitFor("remote", "follows city-a", func(c database.Condition) bool { return c.Follows == primary })
}

// copies returns the directories with the lost transactions of a server.
func (p postgres) copies(site string) []string {
	found, err := filepath.Glob(filepath.Join(p.dir, site+".lost-*"))
	if err != nil {
		p.t.Fatal(err)
	}
	return found
}

// testFence blocks the writes while the synchronous replica is down and commits wait for it. The fence survives a crash.
func (o *operator) testFence() {
	o.t.Helper()
	o.lock("city-a", "city-b")
	defer func() { o.close() }()
	replica := o.waitFor("city-b", "is a replica", func(c database.Condition) bool { return c.Role == database.Replica })
	if err := o.members["city-a"].WaitFor(o.t.Context(), replica.State); err != nil {
		o.t.Fatal(err)
	}
	o.waitFor("city-a", "waits for city-b", func(c database.Condition) bool {
		return slices.ContainsFunc(c.Standbys, func(s database.Standby) bool { return s.Name == "city-b" && s.Sync })
	})
	l := startLoad(o.t, "fence", 4, o.inTurn)
	l.more(o.t)
	if err := o.processes["city-b"].Kill(); err != nil {
		o.t.Fatal(err)
	}
	testkit.Eventually(o.t, func() error {
		found, err := o.members["city-a"].Pair(o.t.Context())
		if err == nil && (!found.Waits || found.Waiting < 4) {
			err = fmt.Errorf("found %+v, expected 4 commits that wait for a replica", found)
		}
		return err
	})
	if n, err := o.members["city-a"].Fence(o.t.Context()); n < 4 || err != nil {
		o.t.Fatalf("%d sessions were ended, %v, expected 4 or more", n, err)
	}
	if err := o.processes["city-a"].Kill(); err != nil {
		o.t.Fatal(err)
	}
	o.start("city-a")
	o.close()
	o.lock("city-a")
	o.waitFor("city-a", "accepts no writes", func(c database.Condition) bool { return c.Role == database.Primary && !c.Writable })
	if err := o.members["city-a"].StopWaiting(o.t.Context()); err != nil {
		o.t.Fatal(err)
	}
	if err := o.members["city-a"].Open(o.t.Context()); err != nil {
		o.t.Fatal(err)
	}
	l.more(o.t)
	l.stop()
	o.start("city-b")
}

// promoteLate checks that a promotion which hangs is reported as pending, because it happens after its owner has gone.
func (o *operator) promoteLate(site string) {
	o.t.Helper()
	o.lock(site)
	recovery, err := strconv.Atoi(o.sql(site, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"))
	if err != nil {
		o.t.Fatal(err)
	}
	if err := syscall.Kill(recovery, syscall.SIGSTOP); err != nil {
		o.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Second)
	defer cancel()
	if err := o.members[site].Promote(ctx); !errors.Is(err, database.ErrPending) {
		o.t.Errorf("found %v, expected a pending promotion", err)
	}
	o.close()
	o.lock(site) // the server has released the lock, although the promotion still hangs
	defer o.close()
	if err := syscall.Kill(recovery, syscall.SIGCONT); err != nil {
		o.t.Fatal(err)
	}
	o.waitFor(site, "is a primary", func(c database.Condition) bool { return c.Role == database.Primary })
}

// readCopy returns the rows in the data of a former primary.
func (p postgres) readCopy(dir string) string {
	p.t.Helper()
	cmd := p.command(p.programs+"postgres", "--single", "-D", dir, "shop")
	cmd.Stdin = strings.NewReader("SELECT name FROM orders")
	out, err := cmd.CombinedOutput()
	if err != nil {
		p.t.Fatalf("%s: %v\n%s", dir, err, out)
	}
	return string(out)
}

// testLoss promotes a replica that lacks transactions. The copy of the former primary has them.
func (o *operator) testLoss() {
	o.t.Helper()
	l := startLoad(o.t, "loss", 4, o.inTurn)
	l.more(o.t)
	o.network.unplug("remote", "replicas")
	l.more(o.t)
	l.stop()
	testkit.Eventually(o.t, func() error { return l.missing(o.rows("city-b")) })
	// The kernel of city-a would send the rest of the log to remote, even after its server is killed.
	if err := errors.Join(o.processes["city-a"].Kill(), o.processes["remote"].Kill()); err != nil {
		o.t.Fatal(err)
	}
	o.start("remote")
	o.network.plug("remote", "replicas")
	o.promoteLate("remote")
	o.lock("city-b", "remote")
	defer func() { o.close() }()
	if err := o.members["remote"].Promote(o.t.Context()); err != nil {
		o.t.Fatal(err)
	}
	primary := o.members["remote"].Address()
	testkit.Eventually(o.t, func() error { // city-b has more transactions than remote
		if err := o.members["city-b"].Follow(o.t.Context(), primary); !errors.Is(err, database.ErrRebuild) {
			return fmt.Errorf("found %v, expected that city-b needs a rebuild", err)
		}
		return nil
	})
	o.waitFor("city-b", "waits", func(c database.Condition) bool {
		return strings.Contains(c.Stopped, "transactions that the primary lacks")
	})
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end); { // it connects again and again
		if c, err := o.members["city-b"].Inspect(o.t.Context()); err != nil || c.Follows != "" {
			o.t.Fatalf("found %+v, %v, expected that city-b does not follow a primary", c, err)
		}
	}
	o.crashRebuild("city-b", primary)
	o.deleteLog("remote")
	for _, site := range []string{"city-a", "city-b"} {
		o.rebuild(site, primary)
		o.members[site] = o.control(site)
		o.waitFor(site, "follows remote", func(c database.Condition) bool { return c.Follows == primary })
		copies := o.copies(site)
		if err := l.missing(o.rows("remote")); err == nil || len(copies) != 1 {
			o.t.Fatalf("found %v and the copies %s, expected lost rows and one copy", err, copies)
		}
		if err := l.missing(strings.Split(o.readCopy(copies[0]), `"`)); err != nil {
			o.t.Errorf("%s: %v", copies[0], err)
		}
	}
}

// testRejected promotes city-a, which lacks a whole segment of the log that city-b has. The new primary rejects city-b, and SQL
// shows neither a connection nor an error.
func (o *operator) testRejected() {
	o.t.Helper()
	o.network.unplug("city-a", "replicas")
	end := strings.Fields(o.sql("remote", "SELECT pg_switch_wal(); CHECKPOINT; SELECT pg_current_wal_lsn()"))[1]
	testkit.Eventually(o.t, func() error {
		if o.sql("city-b", "SELECT pg_last_wal_replay_lsn() >= '"+end+"'") != "t" {
			return fmt.Errorf("city-b has not applied the log up to %s", end)
		}
		return nil
	})
	if err := o.processes["remote"].Kill(); err != nil {
		o.t.Fatal(err)
	}
	o.network.plug("city-a", "replicas")
	o.lock("city-a", "city-b")
	defer o.close()
	if err := o.members["city-a"].Promote(o.t.Context()); err != nil {
		o.t.Fatal(err)
	}
	testkit.Eventually(o.t, func() error {
		err := o.members["city-b"].Follow(o.t.Context(), o.members["city-a"].Address())
		if !errors.Is(err, database.ErrRebuild) {
			return fmt.Errorf("found %v, expected that city-b needs a rebuild", err)
		}
		return nil
	})
}

// testErrant starts the primary that testRejected has replaced, and counts its transactions. Maintenance adds none.
func (o *operator) testErrant() {
	o.t.Helper()
	o.start("remote")
	former, primary := o.control("remote"), o.control("city-a")
	wantErrant(o.t, former, primary, "")
	before, err := former.InspectRole(o.t.Context())
	if err != nil {
		o.t.Fatal(err)
	}
	o.sql("remote", "ALTER DATABASE shop ALLOW_CONNECTIONS true;\n\\c shop\nINSERT INTO orders VALUES ('a');\n"+
		"BEGIN; SAVEPOINT s; DELETE FROM orders; COMMIT;\nBEGIN; INSERT INTO orders VALUES ('b'); ROLLBACK;\nVACUUM ANALYZE orders; CHECKPOINT")
	wantErrant(o.t, former, primary, "2 after LSN ")
	wantErrantSince(o.t, former, before.Written, "2 after LSN ")
}
