package databases

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// These scenarios prove the table of setups in docs/reference/databases.md.

// dryRun waits until the dry run of a switchover has all texts, and passes or fails as expected.
func (c *cluster) dryRun(passes bool, texts ...string) {
	c.t.Helper()
	testkit.Eventually(c.t, func() error {
		out, err := c.pharos("remote", "", "switchover", "to-remote", "--dry-run")
		for _, text := range texts {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), text) || passes != (err == nil) {
				return fmt.Errorf("expected %q and success %t, found %v\n%s", text, passes, err, out)
			}
		}
		return nil
	})
}

// await waits until statements have a result.
func (s *servers) await(site, text, want string) {
	s.t.Helper()
	testkit.Eventually(s.t, func() error {
		found, err := s.try(site, text)
		if err == nil && found != want {
			err = fmt.Errorf("%s: %s: found %q, expected %q", site, text, found, want)
		}
		return err
	})
}

// switchoverWith runs a switchover, and calls a function while the source is fenced.
func (e engineOfPlan) switchoverWith(c *cluster, writes *load, fenced func()) {
	e.t.Helper()
	c.ready("remote", "switchover")
	reached := c.setHook("fence", "touch reached; while [ ! -e go ]; do sleep 0.1; done")
	wait := c.begin("remote", "switchover")
	testkit.Eventually(e.t, reached)
	e.sql("remote", e.statements.stopReplay)
	writes.more(e.t)
	c.touch("go")
	testkit.Eventually(e.t, func() error {
		r, err := c.lastRun(observer)
		if err == nil && r.Step != "sync" {
			err = fmt.Errorf("found %+v, expected step sync", r)
		}
		return err
	})
	fenced()
	e.sql("remote", e.statements.startReplay)
	wait()
	c.setHook("fence", "")
	writes.more(e.t)
}

// failBack returns to city-a, and checks that both runs have lost nothing.
func (e engineOfPlan) failBack(c *cluster, writes *load) {
	e.t.Helper()
	c.ready("city-a", "failback")
	c.begin("city-a", "failback")()
	writes.more(e.t)
	writes.stop()
	e.complete(writes)
	e.lostNothing()
}

// testSetups switches over to the end of a cascade and back, with all other setups of the engine.
func testSetups(t *testing.T, c *cluster, e engineOfPlan) {
	config, err := os.ReadFile(filepath.Join(c.dir, "pharos.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	// The test holds the switchover up while it changes the fenced source, which takes long on a busy machine.
	c.reload(strings.Replace(string(config), "rollback_after: 20s", "rollback_after: 1m", 1), "city-a", "city-b", "remote", owner)
	map[string]func(*testing.T, *cluster, engineOfPlan){"postgresql": testPostgreSQLSetups, "mariadb": testMariaDBSetups}[e.name](t, c, e)
}

// startPool starts PgBouncer in front of the server of a site.
func (e engineOfPlan) startPool(site, port, settings string) {
	e.t.Helper()
	e.write(site+port+".ini", "[databases]\n* = host=127.0.0.1\n[pgbouncer]\nlisten_addr = *\nlisten_port = "+port+"\nunix_socket_dir =\n"+
		"auth_type = trust\nauth_file = pool.users\npool_mode = transaction\nserver_login_retry = 1\nlog_connections = 0\nlog_disconnections = 0\n"+settings)
	testkit.Start(e.t, e.network.hosts[site], e.command("/usr/sbin/pgbouncer", site+port+".ini"), testkit.NewLog(e.t, "PgBouncer at "+site))
}

// usePools puts PgBouncer in front of all servers for applications. Pharos must name it in its own DSN files.
func (e engineOfPlan) usePools(c *cluster) {
	e.t.Helper()
	const pooled = "found a connection pool such as PgBouncer"
	e.write("pool.users", "\"shop\" \"\"\n\"pharos\" \"\"\n\"pharos_admin\" \"\"\n")
	for _, site := range sites {
		e.startPool(site, "6432", "")
	}
	e.application = func(from *host.Host, address string) client { return postgresClient(from, address+" port=6432") }
	e.startPool("remote", "6433", "ignore_startup_parameters = search_path, idle_session_timeout, lock_timeout, statement_timeout, "+
		"client_connection_check_interval, tcp_keepalives_idle, tcp_keepalives_interval, tcp_keepalives_count\n")
	measure, admin := e.dsn("remote")
	for _, port := range []string{"6432", "6433"} {
		testkit.WriteFiles(e.t, c.dir, map[string]string{"3-admin.dsn": admin + " port=" + port})
		c.dryRun(false, pooled)
	}
	testkit.WriteFiles(e.t, c.dir, map[string]string{"3.dsn": measure + " port=6432", "3-admin.dsn": admin})
	e.sql("remote", "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'pharos'")
	c.dryRun(false, "orders at remote: its lag is unknown: invalid dsn_file")
	if out, _ := c.pharos("remote", "", "databases", "orders"); !strings.Contains(out, pooled) {
		e.t.Errorf("found no %q in\n%s", pooled, out)
	}
	testkit.WriteFiles(e.t, c.dir, map[string]string{"3.dsn": measure})
}

func testPostgreSQLSetups(t *testing.T, c *cluster, e engineOfPlan) {
	const name = `"it's ""$$ é%"` // of a role and its database
	for _, s := range []struct{ site, settings string }{
		{"remote", "primary_conninfo = 'host=10.1.0.2 user=replicator'"},
		{"city-b", "primary_conninfo = 'host=10.1.0.1 user=replicator application_name=''city b'''"},
		{"city-a", `synchronous_standby_names = '"city b"'`},
	} {
		e.sql(s.site, "ALTER SYSTEM SET autovacuum = off") // its writes to a former primary make the rebuild keep a copy
		e.sql(s.site, "ALTER SYSTEM SET max_prepared_transactions = 2; ALTER SYSTEM SET wal_level = logical; ALTER SYSTEM SET "+s.settings)
		e.run(s.site, "sh", "-c", "kill -INT $(head -n 1 "+s.site+"/postmaster.pid)")
		<-e.processes[s.site].Ended()
		e.start(s.site)
	}
	e.usePools(c)

	e.sql("city-a", "CREATE ROLE "+name+"; CREATE DATABASE "+name+" OWNER "+name+"; ALTER ROLE shop CREATEDB;\n"+
		"\\c shop shop\nBEGIN; INSERT INTO orders VALUES ('2pc'); PREPARE TRANSACTION 'it''s';")
	c.dryRun(false, "prepared transaction 'it''s' in database shop is open", "run GRANT "+name+" TO pharos_admin")
	e.sql("city-a", "\\c shop\nCOMMIT PREPARED 'it''s'; GRANT "+name+" TO pharos_admin; SELECT pg_create_logical_replication_slot('search', 'pgoutput')")
	c.dryRun(true, "logical replication slots will not exist at the new primary (search)")

	writes := startLoad(t, "setups", 5, e.followDNS())
	const closed = "SELECT count(*) FROM pg_database WHERE NOT datallowconn AND NOT datistemplate"
	e.switchoverWith(c, writes, func() {
		e.await("city-a", closed, "2")
		e.sql("city-a", "\\c postgres shop\nCREATE DATABASE late;\n\\c late\nCREATE TABLE t AS SELECT 7")
	})
	e.await("remote", closed+";\n\\c late\nTABLE t", "0\n7")
	e.failBack(c, writes)
	e.await("city-a", "SELECT application_name FROM pg_stat_replication WHERE sync_state <> 'async'", "city b")
}

func testMariaDBSetups(t *testing.T, c *cluster, e engineOfPlan) {
	const schema, states = "`it's ``a.b`", "SELECT group_concat(name, ' ', status, ' ', definer ORDER BY name) FROM mysql.event"
	e.sql("remote", "STOP SLAVE; CHANGE MASTER TO MASTER_HOST = '10.1.0.2', MASTER_USE_GTID = slave_pos; START SLAVE")
	e.sql("city-a", "CREATE DATABASE "+schema+"; CREATE USER `o'b`; GRANT CREATE ON late.* TO app; SET GLOBAL event_scheduler = ON")
	for name, state := range map[string]string{"b'll": "ENABLE", "mail": "ENABLE", "purge": "DISABLE"} {
		e.sql("city-a", "CREATE DEFINER = `o'b` EVENT "+schema+".`"+name+"` ON SCHEDULE EVERY 1 DAY STARTS now() + INTERVAL 1 DAY "+state+" DO DO 1")
	}
	e.sql("city-a", "GRANT READ_ONLY ADMIN ON *.* TO `o'b`")
	c.dryRun(false, "event it's `a.b.mail can write to a read-only server", "would not run the scheduled events "+schema+".`b'll`, "+schema+".`mail`:")
	e.sql("city-a", "REVOKE READ_ONLY ADMIN ON *.* FROM `o'b`; XA START 'x'; INSERT INTO shop.acknowledged VALUES ('xa'); XA END 'x'; XA PREPARE 'x'")
	e.sql("remote", "SET GLOBAL event_scheduler = ON")

	writes := startLoad(t, "setups", 5, e.followDNS())
	e.switchoverWith(c, writes, func() {
		for _, text := range []string{"CREATE DATABASE late", "XA COMMIT 'x'"} {
			cmd := e.client("city-a")
			cmd.Args = append(cmd.Args, "-u", "app", "-psecret", "-e", text)
			if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), "--read-only") {
				t.Errorf("%s: found %q, expected that the fence rejects it", text, out)
			}
		}
		e.sql("city-a", "CREATE DATABASE late; CREATE TABLE late.t AS SELECT 7")
	})
	const moved = "b'll ENABLED o'b@%,mail ENABLED o'b@%,purge DISABLED o'b@%"
	e.await("remote", "SELECT * FROM late.t; "+states, "7\n"+moved)
	e.sql("remote", "XA COMMIT 'x'")
	e.failBack(c, writes)
	e.await("city-a", "XA RECOVER; SELECT count(*) FROM shop.acknowledged WHERE name = 'xa'; "+states, "1\n"+moved)

	// An operator disables an event after the last note, and both cities are lost.
	e.await("remote", "SELECT count(*) FROM pharos.events JOIN pharos.event_note ON locate(version, states)", "3")
	e.sql("remote", "SET sql_log_bin = 0; DROP PROCEDURE pharos.note_events")
	e.sql("city-a", "ALTER DEFINER = `o'b` EVENT "+schema+".mail DISABLE")
	e.await("remote", "SELECT count(*) FROM pharos.events JOIN pharos.event_note ON locate(version, states)", "2")
	e.loseSites(c, 0)
	e.await("remote", states, "b'll ENABLED o'b@%,mail SLAVESIDE_DISABLED o'b@%,purge DISABLED o'b@%")
}

// testDelayed names a delayed or paused target, and switches over while another replica is delayed.
func testDelayed(t *testing.T, c *cluster, e engineOfPlan) {
	delay, paused, delayed := "STOP SLAVE; CHANGE MASTER TO MASTER_DELAY = %d; START SLAVE", "the SQL thread is stopped", "MASTER_DELAY is 3600 s"
	if e.name == "postgresql" {
		delay, paused, delayed = "ALTER SYSTEM SET recovery_min_apply_delay = '%ds'; SELECT pg_reload_conf()", "replay is paused", "recovery_min_apply_delay is 1h"
	}
	c.ready("remote", "switchover")
	e.sql("remote", e.statements.stopReplay)
	c.dryRun(false, paused)
	e.sql("remote", e.statements.startReplay+"; "+fmt.Sprintf(delay, 3600))
	c.dryRun(false, "orders at remote: "+delayed)
	e.sql("remote", fmt.Sprintf(delay, 0))
	e.sql("city-b", fmt.Sprintf(delay, 3600))
	writes := startLoad(t, "delayed", 5, e.followDNS())
	writes.more(t)
	c.ready("remote", "switchover")
	if e.name == "postgresql" {
		c.dryRun(true, "step protect will wait until orders at city-b has applied its log, because "+delayed)
	}
	wait := c.begin("remote", "switchover")
	if e.name == "postgresql" {
		c.protecting("orders at city-b is not a replica of remote")
		e.sql("city-b", fmt.Sprintf(delay, 0))
	}
	wait()
	writes.more(t)
	if e.name == "mariadb" {
		e.await("city-b", "SHOW STATUS LIKE 'Slave_running'; SELECT count(*) FROM shop.acknowledged", "Slave_running\tON\n0")
		e.sql("city-b", fmt.Sprintf(delay, 0))
	}
	e.failBack(c, writes)
}
