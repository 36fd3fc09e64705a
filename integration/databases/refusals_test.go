package databases

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
)

// connect opens a session of the account admin with Connect or Watch.
func (e engineOfPlan) connect(site string, open func(context.Context, database.Engine, database.Login) (*database.Control, error)) func() (*database.Control, error) {
	dir := e.t.TempDir()
	_, dsn := e.dsn(site)
	testkit.WriteFiles(e.t, dir, map[string]string{"dsn": dsn})
	engine := map[string]database.Engine{"postgresql": database.PostgreSQL, "mariadb": database.MariaDB}[e.name]
	return func() (c *database.Control, err error) {
		err = e.network.hosts["edge"].Do(func() error {
			c, err = open(e.t.Context(), engine, database.Login{File: dir + "/dsn"})
			return err
		})
		return c, err
	}
}

// version returns the major version of PostgreSQL, or 0 for MariaDB.
func (e engineOfPlan) version() (major int) {
	if e.name == "postgresql" {
		_, _ = fmt.Sscan(e.sql("city-a", "SELECT current_setting('server_version_num')::int / 10000"), &major)
	}
	return major
}

// TestSessionDefaults changes the roles of servers whose new sessions get unusual settings.
func TestSessionDefaults(t *testing.T) {
	eachEngine(t, 20*time.Second, func(e engineOfPlan, p twoServers) {
		ctx := e.t.Context()
		defaults := []string{
			"max_statement_time = 0.04", "autocommit = 0", "sql_safe_updates = 1", "sql_select_limit = 1", "max_join_size = 1",
			"lock_wait_timeout = 0", "sql_mode = 'ANSI_QUOTES'", "sql_mode = 'ORACLE'",
		}
		set := func(setting string) {
			if strings.HasPrefix(setting, "max_statement_time") { // it would also end the statements of the test
				e.sql("city-a", "ALTER USER pharos_admin WITH "+strings.Replace(setting, "=", "", 1))
				return
			}
			for _, site := range cities {
				e.sql(site, "SET GLOBAL "+setting)
			}
		}
		reset := func(setting string) {
			if name, _, _ := strings.Cut(setting, " = "); name != "max_statement_time" {
				set(name + " = DEFAULT")
			}
		}
		if e.name == "postgresql" {
			defaults = []string{
				"statement_timeout = 1", "lock_timeout = 1", "idle_session_timeout = 1", "default_transaction_read_only = on",
				"default_transaction_isolation = serializable", "standard_conforming_strings = off", "search_path = ''",
			}
			if e.version() >= 17 {
				defaults = append(defaults, "transaction_timeout = 40")
			}
			set = func(setting string) {
				e.sql("city-a", "SET synchronous_commit = remote_apply; ALTER ROLE pharos_admin SET "+setting)
			}
			reset = func(string) { e.sql("city-a", "ALTER ROLE pharos_admin RESET ALL") }
		}
		for _, setting := range defaults {
			set(setting)
			for _, site := range cities {
				if err := e.fenceAndOpen(site); err != nil {
					e.t.Errorf("%s at %s: %v", setting, site, err)
				}
			}
			reset(setting)
		}
		for _, setting := range defaults {
			if setting != "max_join_size = 1" { // the server's own replication fails with it
				set(setting)
			}
		}
		p.release("city-a", "city-b")
		e.block(blocker{"dump", blockers[e.name][0].hold, blockers[e.name][0].change + "; COMMIT"}, "city-a", "city-b")
		_, err := p.locked("city-a").Fence(ctx)
		p.must(err)
		b := p.locked("city-b")
		p.must(errors.Join(b.PromoteWaiting(ctx), b.StopWaiting(ctx), b.Open(ctx), p.insert("city-b", "first")))
	})
}

// fenceAndOpen fences a server without obstacles, and opens it again if it is a primary.
func (e engineOfPlan) fenceAndOpen(site string) error {
	ctx := e.t.Context()
	c, err := e.connect(site, database.Connect)()
	if err != nil {
		return err
	}
	defer c.Close()
	found, err := c.Inspect(ctx)
	if err != nil || len(found.Obstacles) > 0 {
		return fmt.Errorf("found the obstacles %q, %v", found.Obstacles, err)
	}
	if err := errors.Join(c.EndHolder(ctx), c.Lock(ctx)); err != nil {
		return err
	}
	if _, err = c.Fence(ctx); found.Role == database.Primary {
		err = errors.Join(err, c.Open(ctx))
	}
	return err
}

// TestRefusals causes each reason for which a server refuses a session or a statement. The inspection of a dry run must name it.
func TestRefusals(t *testing.T) {
	eachEngine(t, 20*time.Second, func(e engineOfPlan, p twoServers) {
		want := func(cause, site, text string) {
			e.t.Helper()
			if err := e.fenceAndOpen(site); err == nil || !strings.Contains(err.Error(), text) {
				e.t.Errorf("%s: found %v, expected %q", cause, err, text)
			}
		}
		cases := [][3]string{
			{"ALTER USER pharos_admin ACCOUNT LOCK", "ALTER USER pharos_admin ACCOUNT UNLOCK", "login rejected"},
			{"ALTER USER pharos_admin PASSWORD EXPIRE", "ALTER USER pharos_admin IDENTIFIED BY 'change-me'", "login rejected"},
			{"ALTER USER pharos_admin WITH MAX_USER_CONNECTIONS -1", "ALTER USER pharos_admin WITH MAX_USER_CONNECTIONS 0", "session refused"},
			{"ALTER USER pharos_admin WITH MAX_QUERIES_PER_HOUR 1000", "ALTER USER pharos_admin WITH MAX_QUERIES_PER_HOUR 0", "MAX_QUERIES_PER_HOUR 0"},
			{"SET GLOBAL tx_read_only = 1; SET GLOBAL init_connect = 'nonsense'", "SET GLOBAL tx_read_only = 0, GLOBAL init_connect = ''", ""},
		}
		if e.name == "postgresql" {
			cases = [][3]string{
				{"ALTER ROLE pharos_admin NOLOGIN", "ALTER ROLE pharos_admin LOGIN", "login rejected"},
				{"ALTER DATABASE postgres CONNECTION LIMIT 0", "ALTER DATABASE postgres CONNECTION LIMIT -1", "session refused"},
				{"ALTER ROLE pharos_admin SET role = shop", "ALTER ROLE pharos_admin RESET role", "privilege missing"},
			}
		}
		for _, tc := range cases {
			e.sql("city-a", tc[0])
			if tc[2] != "" {
				want(tc[0], "city-a", tc[2])
			} else if err := e.fenceAndOpen("city-a"); err != nil {
				e.t.Errorf("%s: found %v, expected a fence", tc[0], err)
			}
			e.sql("city-a", tc[1])
		}
		if e.name != "postgresql" {
			return
		}

		// city-b could not stop waiting for its former primary.
		p.release("city-a", "city-b")
		conf, lines := "include '"+e.dir+"/server.conf'\ncluster_name = 'city-b'\n", map[string]string{"work_mem = 4 MB\n": "postgresql.conf", "wrok_mem = 4MB\n": "postgresql.conf"}
		if e.version() >= 17 {
			lines["allow_alter_system = off\n"] = "allow_alter_system"
		}
		for line, text := range lines {
			e.write("city-b/postgresql.conf", conf+line)
			e.sql("city-b", "SELECT pg_reload_conf()")
			p.await("city-b", "the obstacle "+line, func(s database.PairState) bool { return strings.Contains(fmt.Sprint(s.Obstacles), text) })
			want(line, "city-b", text)
		}
		e.write("city-b/postgresql.conf", conf+"shared_buffers = 32MB\nwork_mem = many\n") // the server applies the other settings
		e.sql("city-b", "SELECT pg_reload_conf()")
		p.await("city-b", "no obstacle", func(s database.PairState) bool { return len(s.Obstacles) == 0 })
		p.must(p.locked("city-b").StopWaiting(e.t.Context()))

		e.killServer("remote")
		e.launch("remote", testkit.PostgreSQL(e.t)+"/postgres", "-D", "remote", "-c", "primary_conninfo=host=10.1.0.1 user=replicator")
		want("a setting on the command line", "remote", "primary_conninfo is set on the command line")
	})
}

// TestFullServer fences a primary whose connections are all taken, while the sessions of three voters try to connect too.
func TestFullServer(t *testing.T) {
	eachEngine(t, 20*time.Second, func(e engineOfPlan, _ twoServers) {
		const limit = 12
		reserves := e.name == "mariadb" || e.version() >= 16
		if e.name == "mariadb" {
			e.sql("city-a", fmt.Sprint("SET GLOBAL max_connections = ", limit))
		} else {
			if reserves {
				e.sql("city-a", "ALTER SYSTEM SET reserved_connections = 3; GRANT pg_use_reserved_connections TO pharos_admin")
			}
			e.sql("city-a", fmt.Sprint("ALTER SYSTEM SET max_connections = ", limit))
			e.killServer("city-a")
			e.start("city-a")
		}
		var clients []client
		testkit.Until(e.t, "all connections are taken", func() bool {
			c := e.at("city-a")(0)
			e.t.Cleanup(c.close)
			if err := c.insert(e.t.Context(), fmt.Sprint(len(clients))); err != nil {
				return strings.Contains(err.Error(), "53300") || strings.Contains(err.Error(), "1040") || strings.Contains(err.Error(), "Too many")
			}
			clients = append(clients, c)
			return false
		})

		ctx, stop := context.WithCancel(e.t.Context())
		var voters, tried sync.WaitGroup
		defer voters.Wait()
		defer stop()
		for range 3 * 3 {
			watch := e.connect("city-a", database.Watch)
			tried.Add(1)
			done := sync.OnceFunc(tried.Done)
			voters.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
					c, err := watch()
					done()
					if err == nil {
						for ; c.Ping(ctx) == nil; time.Sleep(200 * time.Millisecond) {
						}
						c.Close()
					}
				}
			})
		}
		tried.Wait()
		if !reserves {
			if err := e.fenceAndOpen("city-a"); err == nil || !strings.HasPrefix(err.Error(), string(database.Refused)) {
				e.t.Errorf("found %v, expected the fault that raises the alarm", err)
			}
			return
		}
		attempts := 0
		testkit.Eventually(e.t, func() error { // like a node, which tries again after a refusal
			attempts++
			return e.fenceAndOpen("city-a")
		})
		e.t.Logf("fenced in attempt %d", attempts)
		if e.name == "mariadb" && e.sql("city-a", "SELECT count(*) FROM information_schema.processlist WHERE user = 'app'") != "0" {
			e.t.Error("the sessions of the application have not ended")
		}
	})
}
