package databases

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// blocker is a session of a superuser on a replica that keeps it from applying a change of the primary.
type blocker struct {
	name   string
	hold   string // the statements of the session
	change string // at the primary
}

const mariaWrite = "INSERT INTO shop.t VALUES ()"

// blockers has those of each engine. The first one is a dump.
var blockers = map[string][]blocker{
	"postgresql": {
		{"dump", "BEGIN; LOCK t IN ACCESS SHARE MODE", "TRUNCATE t"},
		{"old snapshot", "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1", "INSERT INTO t DEFAULT VALUES; DELETE FROM t; VACUUM t"},
	},
	"mariadb": {
		{"dump", "FLUSH TABLES WITH READ LOCK", mariaWrite},
		{"backup", "BACKUP STAGE START; BACKUP STAGE BLOCK_COMMIT", mariaWrite},
		{"locked table", "LOCK TABLES shop.t READ", mariaWrite},
		{"locked rows", "BEGIN; SELECT count(*) FROM shop.t LOCK IN SHARE MODE", mariaWrite},
		{"long query", "BEGIN; SELECT count(*) FROM shop.t", "ALTER TABLE shop.t FORCE"},
	},
}

// block starts the session of a blocker at a replica, and then makes its change at the primary.
func (e engineOfPlan) block(b blocker, primary, replica string) *host.Process {
	e.t.Helper()
	sleep := map[string]string{"postgresql": "pg_sleep", "mariadb": "sleep"}[e.name]
	cmd, log := e.client(replica), testkit.NewLog(e.t, b.name)
	cmd.Stdin = strings.NewReader(b.hold + ";\nSELECT 'holds';\nSELECT " + sleep + "(3600);\n")
	session := testkit.Start(e.t, e.network.hosts[replica], cmd, log)
	testkit.Until(e.t, b.name+" has begun", func() bool { return strings.Contains(log.Text(), "holds") })
	e.sql(primary, b.change)
	return session
}

// killDuringDump kills the primary while a dump keeps the replica from applying its changes.
func (p *pair) killDuringDump(primary string) (repair func()) {
	p.servers.block(blockers[p.servers.name][0], primary, otherCity(primary))
	p.awaitWrites(primary, cities...)
	return p.kill(primary)
}

// eachEngine runs a scenario with the servers of each engine, and without nodes.
func eachEngine(t *testing.T, usual time.Duration, test func(engineOfPlan, twoServers)) {
	for name, create := range map[string]func(*testing.T) engineOfPlan{"postgresql": createPostgreSQLPlan, "mariadb": createMariaDBPlan} {
		t.Run(name, func(t *testing.T) {
			tier.Soak(t, usual)
			e := create(t)
			control := postgres{servers: e.servers}.control
			if name == "mariadb" {
				control = mariadb{e.servers}.control
			}
			test(e, twoServers{e.servers, e.start, control, e.rows})
		})
	}
}

// TestBlockedReplica has sessions that would hold up the replay for an hour.
func TestBlockedReplica(t *testing.T) {
	eachEngine(t, 30*time.Second, func(e engineOfPlan, p twoServers) {
		ctx, all := e.t.Context(), blockers[e.name]
		if e.name == "postgresql" {
			for _, site := range sites[1:] {
				e.sql(site, "ALTER SYSTEM SET max_standby_streaming_delay = -1; SELECT pg_reload_conf()")
			}
		}
		for _, b := range all {
			session := e.block(b, "city-a", "remote")
			written, c := p.held("remote"), p.locked("remote")
			testkit.Eventually(e.t, func() error {
				p.must(c.Unblock(ctx))
				if found, err := c.InspectRole(ctx); err != nil || !found.Applied.Covers(written) {
					return fmt.Errorf("%s: found %+v, %v, expected that %s is applied", b.name, found, err, written)
				}
				return nil
			})
			_ = session.Kill() // it may have ended
		}
		p.must(p.locked("city-a").Unblock(ctx))

		// city-b has all of them at once, and the replay of remote is paused too.
		for _, b := range all[1:] {
			if !strings.HasPrefix(b.hold, "BACKUP") { // it excludes a dump
				e.block(blocker{b.name, b.hold, "SELECT 1"}, "city-a", "city-b")
			}
		}
		e.block(all[0], "city-a", "city-b")
		e.sql("remote", e.statements.stopReplay)
		e.block(all[0], "city-a", "remote")
		p.must(p.insert("city-a", "last"))
		for _, site := range sites[1:] {
			p.held(site)
			c, began := p.locked(site), time.Now()
			p.must(errors.Join(c.Promote(ctx), c.Open(ctx), p.insert(site, "first")))
			e.t.Logf("first write at %s: %v", site, time.Since(began).Round(time.Millisecond))
			p.must((&load{rows: []row{{name: "last"}}}).missing(e.rows(site)))
		}
	})
}

// held returns the position of city-a, as soon as a replica has received it. The replica must not apply it.
func (p twoServers) held(replica string) database.Position {
	p.t.Helper()
	a, b := p.control("city-a"), p.control(replica)
	p.must(a.Flush(p.t.Context()))
	written := inspect(p.t, a).Written
	testkit.Until(p.t, replica+" has received "+written.String(), func() bool {
		found, err := b.InspectRole(p.t.Context())
		p.must(err)
		if found.Applied.Covers(written) {
			p.t.Fatalf("%s has applied %s, expected that a session blocks its replay", replica, written)
		}
		return found.Received.Covers(written)
	})
	return written
}

// TestBlockedChanges has sessions in the way of the other changes: a fence, and the change to another primary.
func TestBlockedChanges(t *testing.T) {
	eachEngine(t, 30*time.Second, func(e engineOfPlan, p twoServers) {
		ctx, all := e.t.Context(), blockers[e.name]
		onPrimary := all
		if e.name == "postgresql" { // a migration that changes the database itself
			onPrimary = []blocker{{name: "migration", hold: "\\c shop shop\nBEGIN; GRANT CONNECT ON DATABASE shop TO pharos"}}
		}
		for _, b := range onPrimary {
			e.block(blocker{b.name, b.hold, "SELECT 1"}, "city-a", "city-a")
			a, began := p.locked("city-a"), time.Now()
			_, err := a.Fence(ctx)
			e.t.Logf("fence during %s: %v", b.name, time.Since(began).Round(time.Millisecond))
			if err := errors.Join(err, a.Open(ctx)); err != nil {
				e.t.Errorf("%s: %v", b.name, err)
			}
		}

		if e.name == "mariadb" {
			e.sql("city-b", "STOP SLAVE; SET GLOBAL slave_parallel_threads = 4; START SLAVE")
		}
		if e.name == "postgresql" {
			e.sql("remote", "ALTER SYSTEM SET max_standby_streaming_delay = -1; SELECT pg_reload_conf()")
		}
		e.block(all[len(all)-1], "city-a", "city-b")
		e.block(all[0], "city-a", "remote")
		p.held("remote")
		p.held("city-b")
		if e.name == "mariadb" { // a dump and the statement of an operator wait for the long query
			for _, waiting := range [][2]string{{"FLUSH TABLES WITH READ LOCK", "Waiting for worker"}, {"STOP SLAVE SQL_THREAD", "Killing slave"}} {
				cmd := e.client("city-b")
				cmd.Stdin = strings.NewReader(waiting[0] + "; SELECT sleep(3600)")
				testkit.Start(e.t, e.network.hosts["city-b"], cmd, testkit.NewLog(e.t, waiting[0]))
				e.await("city-b", "SELECT count(*) FROM information_schema.processlist WHERE state LIKE '"+waiting[1]+"%'", "1")
			}
		}
		limited, cancel := context.WithTimeout(ctx, testkit.Timeout)
		defer cancel()
		b, began := p.locked("city-b"), time.Now()
		p.must(errors.Join(b.Promote(limited), b.Open(limited)))
		e.t.Logf("promotion: %v", time.Since(began).Round(time.Millisecond))
		began = time.Now()
		testkit.Eventually(e.t, func() error { return p.locked("remote").Follow(limited, b.Address()) })
		e.t.Logf("change of the primary: %v", time.Since(began).Round(time.Millisecond))
	})
}
