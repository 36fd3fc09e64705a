package databases

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy/words"
)

func texts(list []words.Obstacle) []string { return words.Each(list, words.Obstacle.String) }

// reviewed checks that the review of a server has exactly the texts with these beginnings.
func reviewed(t *testing.T, c *database.Control, want ...string) {
	t.Helper()
	defer c.Close()
	found, err := c.Review(t.Context())
	if err != nil || !slices.EqualFunc(append(texts(found.Obstacles), found.LeftBehind...), want, strings.HasPrefix) {
		t.Errorf("found %q, %v, expected %q", found, err, want)
	}
}

// testReview names the data that replication does not carry, and the setting that closes a primary.
func (p postgres) testReview() {
	p.t.Helper()
	p.sql("city-a", "\\c shop shop\nCREATE UNLOGGED TABLE \"Carts\" (id int PRIMARY KEY)")
	control := p.control("city-a")
	var found database.Review
	review := func() (err error) { // it opens further connections
		found, err = control.Review(p.t.Context())
		return err
	}
	p.sql("city-a", "CREATE DATABASE other; UPDATE pg_database SET datcollate = 'tlh_AQ.UTF-8' WHERE datname = 'other';")
	err := p.network.hosts["edge"].Do(review)
	if want := "its host lacks the locale of database other"; err != nil || !slices.EqualFunc(texts(found.Obstacles), []string{want}, strings.HasPrefix) {
		p.t.Errorf("found %q, %v, expected %q", found, err, want)
	}
	p.sql("city-a", "DROP DATABASE other;")
	err = p.network.hosts["edge"].Do(review)
	if want := `unlogged tables of database shop will be empty at the new primary (1 in all: public."Carts")`; err != nil || !slices.EqualFunc(found.LeftBehind, []string{want}, strings.HasPrefix) {
		p.t.Errorf("found %q, %v, expected %q", found, err, want)
	}
	for _, setting := range []string{"on", "off"} {
		p.sql("city-a", "ALTER SYSTEM SET default_transaction_read_only = "+setting+"; SELECT pg_reload_conf();")
		testkit.Eventually(p.t, func() error {
			c, err := control.Inspect(p.t.Context())
			named := strings.Contains(strings.Join(texts(c.Obstacles), ""), "default_transaction_read_only is on")
			if closed := setting == "on"; err == nil && (c.ReadOnly != closed || named != closed) {
				err = fmt.Errorf("found %+v with default_transaction_read_only = %s", c, setting)
			}
			return err
		})
	}
	control.Close()
}

// TestOtherCollationIsNamed gives a database and an index the versions of another library than that of the hosts.
func TestOtherCollationIsNamed(t *testing.T) {
	tier.Soak(t, 5*time.Second)
	p := newPostgres(t, newNetwork(t))
	p.create()
	control := p.control("city-a")
	expect := func(want ...string) {
		t.Helper()
		var found database.Review
		err := p.network.hosts["edge"].Do(func() (err error) { // it opens further connections
			found, err = control.Review(t.Context())
			return err
		})
		if err != nil || len(found.Obstacles) > 0 || !slices.EqualFunc(texts(found.Risks), want, strings.Contains) {
			t.Errorf("found %q, %v, expected only the risks %q", found, err, want)
		}
	}
	p.sql("city-a", "\\c shop\nCREATE COLLATION former (locale = 'C', version = '1.0'); CREATE TABLE users (name text COLLATE former)")
	expect() // no index uses it
	p.sql("city-a", "\\c shop\nCREATE INDEX ON users (name)")
	expect("10.1.0.1 has other versions of collations than the indexes of database shop (former)")
	p.sql("city-a", "UPDATE pg_database SET datcollversion = '1.0' WHERE datname = 'shop'")
	expect("of database shop (default, former)")
	pair, err := control.Pair(t.Context())
	if actual, listed := pair.Collations["1.0"]; err != nil || !listed || actual == "1.0" {
		t.Errorf("found %q, %v, expected the version of the host for 1.0", pair.Collations, err)
	}
}

// TestCommandsNameRisksOfPair expects the collations and the subscriptions where an operator looks.
func TestCommandsNameRisksOfPair(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	e := createPostgreSQLPlan(t)
	p := startPair(t, e, pairConfig)
	p.stopClients()
	names := func(text string, command ...string) {
		t.Helper()
		testkit.Eventually(t, func() error {
			out, _ := p.pharos("city-b", "", command...) // a finding is a failure
			if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
				return fmt.Errorf("%s: expected %q, found\n%s", command, text, out)
			}
			return nil
		})
	}
	e.sql("city-a", "UPDATE pg_database SET datcollversion = '1.0' WHERE datname = 'shop'")
	const collations = "has other versions of collations than the indexes of database shop"
	names(collations, "doctor", "databases")
	names(collations, "databases", "switchover", "orders", "--to", "city-b", "--dry-run")

	e.sql("city-a", "\\c shop\nCREATE SUBSCRIPTION feed CONNECTION 'host=/missing' PUBLICATION prices WITH (connect = false); ALTER SUBSCRIPTION feed ENABLE")
	const subscription = "synchronous_commit is off for subscription feed"
	names(subscription, "databases", "orders")
	names(subscription, "doctor", "databases")
}

// TestFenceIsNoLostTransaction searches the log of a primary from a position before its fence.
func TestFenceIsNoLostTransaction(t *testing.T) {
	tier.Soak(t, 5*time.Second)
	p := newPostgres(t, newNetwork(t))
	p.create()
	o := &operator{postgres: p}
	o.lock("city-a")
	defer o.close()
	former := o.members["city-a"]
	before, err := former.InspectRole(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := former.Fence(t.Context()); err != nil {
		t.Fatal(err)
	}
	if found, err := former.Errant(t.Context(), before.Written); found != "" || err != nil {
		t.Errorf("found %q, %v, expected no transaction", found, err)
	}
}

// TestSubscriptionMustWait expects an obstacle of the pair while a subscription confirms rows that the replica lacks.
func TestSubscriptionMustWait(t *testing.T) {
	tier.Soak(t, 5*time.Second)
	p := newPostgres(t, newNetwork(t))
	p.create()
	expect := func(statement string, want ...string) {
		t.Helper()
		p.sql("city-a", "\\c shop\n"+statement)
		found, _, err := p.control("city-a").Check(t.Context()) // only the first check of a session is always complete
		if err != nil || !slices.EqualFunc(texts(found.Obstacles), want, strings.Contains) {
			t.Errorf("%s: found %q, %v, expected %q", statement, found.Obstacles, err, want)
		}
	}
	const remedy = "ALTER SUBSCRIPTION feed SET (synchronous_commit = on)"
	expect("CREATE SUBSCRIPTION feed CONNECTION 'host=/missing' PUBLICATION prices WITH (connect = false)") // it is disabled
	expect("ALTER SUBSCRIPTION feed ENABLE", remedy)
	err := p.network.hosts["edge"].Do(func() error { // it opens further connections
		found, err := p.control("city-a").Review(t.Context())
		if !strings.Contains(strings.Join(found.LeftBehind, "; "), "for subscription feed") {
			t.Errorf("a run would not warn of the subscription: %q", found.LeftBehind)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	expect(remedy)
}

// testFull checks that a server without a free connection is not unreachable.
func (p postgres) testFull() {
	p.t.Helper()
	p.sql("city-a", "ALTER ROLE pharos_admin CONNECTION LIMIT 0")
	defer p.sql("city-a", "ALTER ROLE pharos_admin CONNECTION LIMIT -1")
	dir := p.t.TempDir()
	testkit.WriteFiles(p.t, dir, map[string]string{"admin.dsn": "host=10.1.0.1 user=pharos_admin"})
	err := p.network.hosts["edge"].Do(func() error {
		_, err := database.Connect(p.t.Context(), database.PostgreSQL, database.Login{File: filepath.Join(dir, "admin.dsn")})
		return err
	})
	if known, is := errors.AsType[*database.Error](err); !is || known.Fault != database.Refused {
		p.t.Errorf("found %v, expected a refused session", err)
	}
}

// testReview names read_only in the configuration of a replica, and a filter of a primary.
func (m mariadb) testReview() {
	m.t.Helper()
	file := filepath.Join(m.dir, "remote.cnf")
	text, err := os.ReadFile(file)
	if err != nil {
		m.t.Fatal(err)
	}
	m.write("remote.cnf", string(text)+"read-only\n")
	reviewed(m.t, m.control("remote"), "read_only in "+file+" closes a promoted server at its next restart")
	m.write("remote.cnf", string(text)+"read_only = OFF\n# read_only\n")
	reviewed(m.t, m.control("remote"))
	m.sql("city-a", "SET GLOBAL replicate_ignore_db = 'crm'")
	reviewed(m.t, m.control("city-a"), "the former primary will lack data as a replica because of replicate_ignore_db = crm")
	m.sql("city-a", "SET GLOBAL replicate_ignore_db = ''")
}

// testEvents enables a replicated event at the primary. It keeps its definer, and stays disabled at the replicas.
func (m mariadb) testEvents() {
	m.t.Helper()
	const name, state = "`shop`.`it's ``é```", "SELECT definer, status FROM mysql.event"
	m.sql("city-a", "SET NAMES utf8mb4; CREATE DEFINER = app EVENT "+name+" ON SCHEDULE EVERY 1 DAY DISABLE ON SLAVE DO DELETE FROM shop.t")
	c := m.locked("city-a")["city-a"]
	defer c.Close()
	events, err := c.Events(m.t.Context())
	if err = errors.Join(err, c.AdoptEvent(m.t.Context(), name, true)); err != nil || !slices.Equal(events.Replicated, []string{name}) {
		m.t.Fatalf("found %+v, %v, expected the replicated event %s", events, err, name)
	}
	position := m.sql("city-a", "SELECT @@gtid_binlog_pos")
	found := m.sql("city-a", state) + "\n" + m.sql("remote", "SELECT MASTER_GTID_WAIT('"+position+"', 120); "+state)
	if want := "app@%\tENABLED\n0\napp@%\tSLAVESIDE_DISABLED"; found != want {
		m.t.Errorf("found %q, expected %q", found, want)
	}
	m.sql("city-a", "SET NAMES utf8mb4; DROP EVENT "+name)
}

// TestMemoryTablesAreNamed expects a warning of the doctor and of the dry run, until the replicas tolerate missing rows.
func TestMemoryTablesAreNamed(t *testing.T) {
	tier.System(t)
	e := createMariaDBPlan(t)
	e.sql("city-a", "CREATE TABLE shop.carts (id INT PRIMARY KEY) ENGINE MEMORY")
	c := startCluster(t, e.network, e.name, e.dsn)
	expect := func(named bool) {
		t.Helper()
		for _, command := range []string{"doctor databases", "switchover to-remote --dry-run"} {
			testkit.Eventually(t, func() error {
				out, err := c.nodes[owner].Run(strings.Fields(command)...)
				if err != nil || strings.Contains(out, "shop.carts") != named {
					return fmt.Errorf("%s: found %v, expected no failure, and the table: %t\n%s", command, err, named, out)
				}
				return nil
			})
		}
	}
	expect(true)
	for _, site := range sites {
		e.sql(site, "SET GLOBAL slave_exec_mode = IDEMPOTENT")
	}
	expect(false)
}
