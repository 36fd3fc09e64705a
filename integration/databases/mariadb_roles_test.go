package databases

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// control opens a session of the documented account for changes of roles.
func (m mariadb) control(site string) *database.Control {
	m.t.Helper()
	file := filepath.Join(m.t.TempDir(), "admin.dsn")
	text := "pharos_admin:change-me@tcp(10.2.0." + addresses[site] + ":3306)/\nMASTER_USER = 'replicator', MASTER_PASSWORD = 'secret', MASTER_CONNECT_RETRY = 1\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		m.t.Fatal(err)
	}
	var c *database.Control
	err := m.network.hosts["edge"].Do(func() (err error) {
		c, err = database.Connect(m.t.Context(), database.MariaDB, database.Login{File: file})
		return err
	})
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(c.Close)
	return c
}

// locked returns a session for each member, with its lock.
func (m mariadb) locked(members ...string) map[string]*database.Control {
	m.t.Helper()
	all := map[string]*database.Control{}
	for _, site := range members {
		all[site] = m.control(site)
		if err := all[site].Lock(m.t.Context()); err != nil {
			m.t.Fatal(err)
		}
	}
	return all
}

// missing returns an error if a member lacks acknowledged rows.
func (m mariadb) missing(l *load, site string) error {
	if err := l.missing(m.rows(site)); err != nil {
		return fmt.Errorf("%s: %w", site, err)
	}
	return nil
}

func (m mariadb) rows(site string) []string {
	m.t.Helper()
	var out string
	testkit.Eventually(m.t, func() (err error) { // a rebuild restarts the server
		out, err = m.try(site, "SELECT name FROM shop.acknowledged")
		return err
	})
	return strings.Fields(out)
}

// inspect returns the condition of a member, which must have no obstacles.
func inspect(t *testing.T, c *database.Control) database.Condition {
	t.Helper()
	found, err := c.Inspect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(found.Obstacles) > 0 {
		t.Fatalf("%s: found the obstacles %q", c.Address(), found.Obstacles)
	}
	return found
}

// wantErrant compares a member with the primary. The description of its own transactions must begin with want, or be
// empty like want.
func wantErrant(t *testing.T, member, primary *database.Control, want string) {
	t.Helper()
	history, err := primary.History(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	found, err := member.Errant(t.Context(), history)
	if err != nil || !strings.HasPrefix(found, want) || want == "" && found != "" {
		t.Fatalf("%s: found the transactions %q, %v, expected %q", member.Address(), found, err, want)
	}
}

// wantErrantSince is wantErrant for the transactions after an earlier position of the member.
func wantErrantSince(t *testing.T, member *database.Control, position database.Position, want string) {
	t.Helper()
	found, err := member.ErrantSince(t.Context(), position.String())
	if err != nil || !strings.HasPrefix(found, want) || want == "" && found != "" {
		t.Fatalf("%s: found the transactions %q after %s, %v, expected %q", member.Address(), found, position, err, want)
	}
}

// switchover makes another member the primary, as a plan does.
func (m mariadb) switchover(from, to string) {
	m.t.Helper()
	ctx := m.t.Context()
	all := m.locked(sites...)
	defer func() {
		for _, c := range all {
			c.Close()
		}
	}()
	began := time.Now()
	if n, err := all[from].Fence(ctx); err != nil || n == 0 {
		m.t.Fatalf("fence: %d clients disconnected, %v", n, err)
	}
	source := inspect(m.t, all[from])
	if source.Writable {
		m.t.Fatalf("found %+v, expected a fenced server", source)
	}
	testkit.Eventually(m.t, func() error {
		if target := inspect(m.t, all[to]); !target.Applied.Covers(source.Written) {
			return fmt.Errorf("%s has applied %s, expected %s", to, target.Applied, source.Written)
		}
		return nil
	})
	if err := errors.Join(all[to].Promote(ctx), all[to].Open(ctx)); err != nil {
		m.t.Fatal(err)
	}
	m.t.Logf("%s to %s: no writes for %s", from, to, time.Since(began).Round(time.Millisecond))
	if target := inspect(m.t, all[to]); !target.Writable || target.Role != database.Primary {
		m.t.Fatalf("found %+v, expected a writable primary", target)
	}
	for _, site := range sites {
		if site == to {
			continue
		}
		wantErrant(m.t, all[site], all[to], "")
		if err := all[site].Follow(ctx, all[to].Address()); err != nil {
			m.t.Fatalf("%s: %v", site, err)
		}
		if member := inspect(m.t, all[site]); member.Follows != all[to].Address() || member.Writable || member.Stopped != "" {
			m.t.Fatalf("%s: found %+v, expected a replica of %s", site, member, to)
		}
	}
}

// listObstacles causes each obstacle in turn. The last part of the documented statements repairs the last one.
func (m mariadb) listObstacles(documented string) {
	m.t.Helper()
	_, functions, _ := strings.Cut(documented, "CREATE DATABASE")
	for _, tc := range []struct{ cause, repair, want string }{
		{"REVOKE RELOAD ON *.* FROM pharos_admin", "GRANT RELOAD ON *.* TO pharos_admin", "privilege missing: run GRANT RELOAD ON *.* TO 'pharos_admin'@'%'"},
		{
			"REVOKE SLAVE MONITOR ON *.* FROM pharos_admin", "GRANT SLAVE MONITOR ON *.* TO pharos_admin",
			"privilege missing: run SET STATEMENT sql_log_bin = 0 FOR GRANT SLAVE MONITOR ON *.* TO 'pharos_admin'@'%'",
		},
		{
			"GRANT ALL PRIVILEGES ON *.* TO app", "REVOKE ALL PRIVILEGES ON *.* FROM app",
			"account 'app'@'%' can write to a read-only server: run REVOKE READ_ONLY ADMIN ON *.* FROM 'app'@'%'",
		},
		{
			"SET GLOBAL event_scheduler = ON; CREATE EVENT shop.e ON SCHEDULE EVERY 1 DAY DO DELETE FROM shop.t", "SET GLOBAL event_scheduler = OFF; DROP EVENT shop.e",
			"event shop.e can write to a read-only server: change its definer, root@localhost",
		},
		{
			"CREATE PROCEDURE shop.p() INSERT INTO shop.t VALUES ()", "ALTER PROCEDURE shop.p SQL SECURITY INVOKER",
			"procedure shop.p can write to a read-only server as root@localhost: create it with a definer without READ_ONLY ADMIN, or with SQL SECURITY INVOKER",
		},
		{
			"CREATE FUNCTION shop.f() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER RETURN 1; CREATE VIEW shop.v AS SELECT shop.f() AS f", "DROP VIEW shop.v; DROP FUNCTION shop.f",
			"view shop.v calls a function as root@localhost, which can write to a read-only server: create it with another definer, or with SQL SECURITY INVOKER",
		},
		{
			"CREATE ROLE dba; GRANT READ_ONLY ADMIN ON *.* TO dba; GRANT dba TO app", "REVOKE READ_ONLY ADMIN ON *.* FROM 'dba'",
			"role dba can write to a read-only server: run REVOKE READ_ONLY ADMIN ON *.* FROM 'dba'",
		},
		{
			"DROP FUNCTION pharos.fence_gaps", "CREATE DATABASE" + functions,
			"the fence has gaps that are not visible: run deploy/databases/mariadb.sql",
		},
	} {
		m.sql("city-a", tc.cause)
		c := m.control("city-a")
		found, err := c.Inspect(m.t.Context())
		if err == nil && len(found.Obstacles) == 0 { // a review needs all privileges
			var review database.Review
			review, err = c.Review(m.t.Context())
			found.Obstacles = review.Obstacles
		}
		if err != nil || !slices.Equal(texts(found.Obstacles), []string{tc.want}) {
			m.t.Errorf("%s: found the obstacles %q, %v, expected %q", tc.cause, found.Obstacles, err, tc.want)
		}
		c.Close()
		m.sql("city-a", tc.repair)
	}
}

// fenceWithoutReplica blocks writes while commits wait for a semi-synchronous replica that is unreachable.
func (m mariadb) fenceWithoutReplica(primary, replica *database.Control) {
	m.t.Helper()
	ctx := m.t.Context()
	if err := primary.WaitFor(ctx, inspect(m.t, replica).State); err != nil {
		m.t.Fatal(err)
	}
	if found := inspect(m.t, primary); found.Required == 0 || !found.Waiting {
		m.t.Fatalf("found %+v, expected semi-synchronous replication", found)
	}
	m.network.unplug("city-b", "clients")
	l := startLoad(m.t, "waiting", 4, m.inTurn)
	testkit.Eventually(m.t, func() error {
		if out := m.sql("city-a", "SHOW PROCESSLIST"); !strings.Contains(out, "Waiting for semi-sync ACK") {
			return fmt.Errorf("found no waiting commit:\n%s", out)
		}
		return nil
	})
	began := time.Now()
	n, err := primary.Fence(ctx)
	if found := inspect(m.t, primary); err != nil || n == 0 || found.Writable {
		m.t.Fatalf("found %+v after %d clients were disconnected, %v; expected a fenced server", found, n, err)
	}
	m.t.Logf("fence without the semi-synchronous replica: %s", time.Since(began).Round(time.Millisecond))
	l.stop()
	if len(l.rows) > 0 {
		m.t.Errorf("found the acknowledged rows %v, expected none without the replica", l.rows)
	}
	m.network.plug("city-b", "clients")
}

// loseLock checks that the late command of an owner that froze has no effect.
func (m mariadb) loseLock(frozen *database.Control) {
	m.t.Helper()
	next := m.control("city-a")
	if err := next.Lock(m.t.Context()); !errors.Is(err, database.ErrLocked) || !strings.Contains(err.Error(), "pharos_admin from 10.2.0.4") {
		m.t.Fatalf("found %v, expected the owner of the lock", err)
	}
	testkit.Eventually(m.t, func() error { return next.Lock(m.t.Context()) })
	if err := frozen.Open(m.t.Context()); err == nil || inspect(m.t, next).Writable {
		m.t.Fatalf("a late command opened the server: %v", err)
	}
}

// restartFenced checks that a fence survives the crash of the server, unless its configuration lacks the init file.
func (m mariadb) restartFenced() {
	m.t.Helper()
	restart := func(options ...string) database.Condition {
		if err := m.processes["city-a"].Kill(); err != nil {
			m.t.Fatal(err)
		}
		m.launch("city-a", "/usr/sbin/mariadbd", append([]string{"--defaults-file=" + m.dir + "/city-a.cnf"}, options...)...)
		found, err := m.control("city-a").Inspect(m.t.Context())
		if err != nil {
			m.t.Fatal(err)
		}
		return found
	}
	if found := restart(); found.Writable {
		m.t.Fatalf("found %+v, expected that the fence survives a crash", found)
	}
	if found := restart("--read-only"); !found.ReadOnly || m.sql("city-a", "SELECT pharos.read_only_settings()") != "the command line of its last start" {
		m.t.Fatalf("found %+v, expected that the start has recorded the origin of read_only", found)
	}
	if found := restart("--init-file="); !found.Writable || !strings.Contains(strings.Join(texts(found.Obstacles), ""), "a restart would end the fence") {
		m.t.Fatalf("found %+v, expected the obstacle that a restart ends the fence", found)
	}
	all := m.locked("city-a")
	defer all["city-a"].Close()
	if err := all["city-a"].Open(m.t.Context()); err != nil {
		m.t.Fatal(err)
	}
	if found := restart(); !found.Writable {
		m.t.Fatalf("found %+v, expected that an open server stays open", found)
	}
	if found, err := m.control("city-a").Pair(m.t.Context()); err != nil || !found.Waits {
		m.t.Fatalf("found %+v, %v, expected that the primary of a pair waits after a restart", found, err)
	}
}

// runRebuild runs the rebuild script on the host of a site, with further lines in its settings.
func (m mariadb) runRebuild(site, primary string, settings ...string) (string, error) {
	m.t.Helper()
	source := slices.IndexFunc(sites, func(s string) bool {
		return strings.HasSuffix(strings.Replace(primary, "]", "", 1), "."+addresses[s]+":3306")
	})
	m.run(site, "mkdir", "-p", site+".options")
	m.write("included.cnf", "!include "+m.dir+"/"+site+".cnf\n!includedir "+m.dir+"/"+site+".options\n")
	m.write("rebuild.conf", fmt.Sprintf(`
datadir=%[1]s/%[2]s
options=%[1]s/%[2]s.options/rebuild.cnf
client() { mariadb --no-defaults -S %[1]s/%[2]s.sock -u root -N; }
backup() { getent ahosts "$1" >/dev/null && mariadb-backup --backup --stream=mbstream -S %[1]s/%[3]s.sock -u root; }
stop() { # like systemctl, it also succeeds if the server has crashed
  kill "$(cat %[1]s/%[2]s.pid)" || rm -f %[1]s/%[2]s.pid
  while [ -e %[1]s/%[2]s.pid ]; do sleep 0.1; done
}
start() {
  mariadbd --defaults-file=%[1]s/included.cnf --user=mysql >/dev/null 2>&1 &
  until client <<<"SELECT 1"; do sleep 0.1; done
}
`, m.dir, site, sites[source])+strings.Join(settings, "\n"))
	script, err := filepath.Abs("../../deploy/databases/rebuild-mariadb")
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() {
		text, _ := os.ReadFile(m.dir + "/" + site + ".pid")
		if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	})
	return m.network.hosts[site].Run(m.t.Context(), "env", "REBUILD_SETTINGS="+m.dir+"/rebuild.conf", script, primary)
}

// rebuild turns a former primary into a replica, and returns the directory of the former data.
func (m mariadb) rebuild(site, primary string) string {
	m.t.Helper()
	out, err := m.runRebuild(site, primary)
	if err != nil {
		m.t.Fatal(err)
	}
	former, err := filepath.Glob(m.dir + "/" + site + ".lost-*")
	if err != nil || len(former) != 1 {
		m.t.Fatalf("found the directories %q, %v, expected one with the former data:\n%s", former, err, out)
	}
	return former[0]
}

// failover promotes the semi-synchronous replica of a primary that is cut off, and later turns that into a replica.
func (m mariadb) failover() {
	m.t.Helper()
	ctx := m.t.Context()
	all := m.locked(sites...)
	m.sql("city-a", "SET GLOBAL rpl_semi_sync_master_timeout = 86400000")
	testkit.Eventually(m.t, func() error {
		if found := inspect(m.t, all["city-a"]); !found.Waiting {
			return fmt.Errorf("found %+v, expected semi-synchronous replication", found)
		}
		return nil
	})
	m.sql("remote", "STOP SLAVE IO_THREAD") // otherwise, it could be ahead of city-b
	l := startLoad(m.t, "failover", 4, m.inTurn)
	l.more(m.t)
	m.network.unplug("city-a", "clients")
	began := time.Now()
	if err := errors.Join(all["city-b"].Promote(ctx), all["city-b"].Open(ctx)); err != nil {
		m.t.Fatal(err)
	}
	m.t.Logf("promotion after the link was cut: %s", time.Since(began).Round(time.Millisecond))
	l.more(m.t)
	l.stop()
	if err := m.missing(l, "city-b"); err != nil {
		m.t.Fatal(err)
	}
	m.sql("city-a", "SET GLOBAL rpl_semi_sync_master_enabled = 0; INSERT INTO shop.acknowledged VALUES ('lost')")
	m.network.plug("city-a", "clients")

	primary := all["city-b"].Address()
	if err := all["remote"].Follow(ctx, primary); err != nil {
		m.t.Fatal(err)
	}
	m.discard(all["remote"], primary)
	all["city-a"].Close()
	former := m.locked("city-a")["city-a"]
	wantErrant(m.t, former, m.control("city-b"), "up to GTID 0-1-")
	wantErrantSince(m.t, former, inspect(m.t, former).Written, "")
	wantErrantSince(m.t, former, database.GTIDs{{Server: 1, Sequence: 1}}, "up to GTID 0-1-")
	if err := former.Follow(ctx, primary); !errors.Is(err, database.ErrRebuild) || inspect(m.t, former).Writable {
		m.t.Fatalf("found %v, expected a fenced server that needs a rebuild", err)
	}
	m.rejoin(primary, l)
}

// discard lets a transaction of city-b fail at remote, which then gives it up, and can still follow a server.
func (m mariadb) discard(remote *database.Control, primary string) {
	m.t.Helper()
	m.sql("city-b", "SET sql_log_bin = 0; CREATE DATABASE clash; SET sql_log_bin = 1; CREATE TABLE clash.t (n int); DROP DATABASE clash")
	testkit.Eventually(m.t, func() error {
		if found := inspect(m.t, remote); !strings.Contains(found.StoppedError, "clash") || found.Applied.Covers(found.Received) {
			return fmt.Errorf("found %+v, expected a transaction that fails", found)
		}
		return nil
	})
	err := remote.Discard(m.t.Context())
	if found := inspect(m.t, remote); err != nil || found.Role != database.Replica || !found.Applied.Covers(found.Received) {
		m.t.Fatalf("found %+v and %v, expected a replica that has applied its whole log", found, err)
	}
	m.sql("remote", "SET sql_log_bin = 0; CREATE DATABASE clash")
	if err := remote.Follow(m.t.Context(), primary); err != nil {
		m.t.Fatal(err)
	}
}

// rejoin copies the new primary to city-a, which then has all rows of the new primary. Its own are kept aside.
func (m mariadb) rejoin(primary string, l *load) {
	m.t.Helper()
	m.sql("city-a", "SET GLOBAL read_only = 0")
	if _, err := m.runRebuild("city-a", primary); err == nil || !strings.Contains(err.Error(), "this server accepts writes") {
		m.t.Fatalf("found %v, expected that the script refuses to replace a primary", err)
	}
	m.sql("city-a", "SET GLOBAL read_only = 1")
	data := m.rebuild("city-a", "[::ffff:10.2.0."+addresses["city-b"]+"]:3306")
	if err := m.locked("city-a")["city-a"].Follow(m.t.Context(), primary); err != nil {
		m.t.Fatal(err)
	}
	m.sql("city-b", "INSERT INTO shop.acknowledged VALUES ('new')")
	l.acknowledged("new")
	for _, site := range sites {
		testkit.Eventually(m.t, func() error { return m.missing(l, site) })
	}
	if err := m.missing(&load{rows: []row{{name: "lost"}}}, "city-a"); err == nil {
		m.t.Fatal("city-a still has the lost transaction")
	}
	if !strings.Contains(m.readCopy(data), "'lost'") {
		m.t.Fatal("the former data lacks the lost transaction")
	}
}

// readCopy returns the transactions in the log of a former primary.
func (m mariadb) readCopy(dir string) string {
	m.t.Helper()
	logs, _ := filepath.Glob(dir + "/bin.0?????") // since version 11.4, each has a file .idx beside it
	out, err := exec.Command("mariadb-binlog", append([]string{"--no-defaults", "--verbose"}, logs...)...).Output()
	if err != nil {
		m.t.Fatal(err)
	}
	return string(out)
}

// createAccounts creates those of a plan's administrator, with the documented statements, and of an application.
func (m mariadb) createAccounts() (statements string) {
	m.t.Helper()
	text, err := os.ReadFile("../../deploy/databases/mariadb.sql")
	if err != nil {
		m.t.Fatal(err)
	}
	m.sql("city-a", string(text)+"CREATE TABLE shop.acknowledged (name VARCHAR(40) PRIMARY KEY); "+
		"CREATE USER app IDENTIFIED BY 'secret'; GRANT SELECT, INSERT ON shop.* TO app;")
	for _, site := range sites[1:] {
		testkit.Eventually(m.t, func() error { // the procedure is replicated
			_, err := m.try(site, "SET GLOBAL read_only = 1; CALL pharos.keep_fence(TRUE)")
			return err
		})
	}
	return string(text)
}

func TestMariaDBRoles(t *testing.T) {
	tier.System(t)
	m := newMariaDB(t, newNetwork(t))
	m.create()
	m.listObstacles(m.createAccounts())
	m.testEvents()
	m.testReview()
	l := startLoad(m.t, "row", 4, m.inTurn)
	l.more(t)
	m.switchover("city-a", "remote")
	l.more(t)
	m.switchover("remote", "city-a")
	l.more(t)
	l.stop()
	for _, site := range sites {
		testkit.Eventually(t, func() error { return m.missing(l, site) })
	}

	all := m.locked("city-a", "city-b")
	m.fenceWithoutReplica(all["city-a"], all["city-b"])
	all["city-b"].Close()
	m.loseLock(all["city-a"])
	m.restartFenced()
	m.failover()

	// city-a is a copy by now, whose log does not name all former primaries.
	wantErrant(t, m.control("remote"), m.control("city-a"), "")
	m.sql("remote", "SET gtid_domain_id = 7; DELETE FROM shop.acknowledged LIMIT 1")
	wantErrant(t, m.control("remote"), m.control("city-b"), "up to GTID 7-3-1")
}
