package databases

import (
	"context"
	"errors"
	"fmt"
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

// These tests prove the section "The servers" of docs/failover.md.

// twoServers has city-a and city-b as the members of a pair.
type twoServers struct {
	*servers
	start   func(site string)
	control func(site string) *database.Control
	rows    func(site string) []string
}

func (p twoServers) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// locked returns a session with the lock, which it takes from any former session.
func (p twoServers) locked(site string) *database.Control {
	p.t.Helper()
	c := p.control(site)
	p.must(errors.Join(c.EndHolder(p.t.Context()), c.Lock(p.t.Context())))
	return c
}

// await waits until the state of a member is as expected.
func (p twoServers) await(site, text string, met func(database.PairState) bool) (found database.PairState) {
	p.t.Helper()
	testkit.Eventually(p.t, func() (err error) {
		c := p.control(site)
		defer c.Close()
		if found, _, err = c.Check(p.t.Context()); err == nil && !met(found) {
			err = fmt.Errorf("%s: found %+v, expected %s", site, found, text)
		}
		return err
	})
	return found
}

// release makes both members wait, and returns the start of the replica.
func (p twoServers) release(primary, replica string) string {
	p.t.Helper()
	ctx, a, b := p.t.Context(), p.locked(primary), p.locked(replica)
	first, err := a.InspectRole(ctx)
	p.must(err)
	var started string
	testkit.Until(p.t, replica+" has no backlog", func() bool { // a voter repeats the release too
		started, err = b.PrepareReplica(ctx, first.Name)
		return !errors.Is(err, database.ErrBacklog)
	})
	p.must(err)
	second, err := b.InspectRole(ctx)
	p.must(errors.Join(err, a.WaitFor(ctx, second.State), a.Open(ctx)))
	p.await(primary, "that it waits", func(s database.PairState) bool { return s.Waits && len(s.Obstacles) == 0 })
	p.await(replica, "the start "+started, func(s database.PairState) bool { return s.Started == started && len(s.Obstacles) == 0 })
	return started
}

// obstacle causes an obstacle of city-a with statements at a site, and repairs it.
func (p twoServers) obstacle(site, cause, want, repair string, stopsRelease bool) {
	p.t.Helper()
	p.sql(site, cause)
	p.await("city-a", want, func(s database.PairState) bool {
		return len(s.Obstacles) == 1 && strings.Contains(s.Obstacles[0].String(), want)
	})
	if stopsRelease {
		if err := p.locked("city-a").WaitFor(p.t.Context(), database.State{Name: "city-b"}); err == nil || !strings.Contains(err.Error(), want) {
			p.t.Errorf("found %v, expected %s", err, want)
		}
	}
	p.sql(site, repair)
	p.await("city-a", "no obstacle", func(s database.PairState) bool { return len(s.Obstacles) == 0 })
}

// route adds or deletes a route with which city-a drops its packets of replication to city-b.
func (p twoServers) route(verb string) {
	p.t.Helper()
	p.network.ip(p.network.hosts["city-a"], "route", verb, "blackhole 10.1.0.2")
}

func (p twoServers) insert(site, row string) error {
	c := p.at(site)(0)
	defer c.close()
	return c.insert(p.t.Context(), row)
}

// commit returns the result of a commit at city-a, as soon as that waits.
func (p twoServers) commit(row string) <-chan error {
	p.t.Helper()
	result := make(chan error, 1)
	go func() { result <- p.insert("city-a", row) }()
	p.await("city-a", "a waiting commit", func(s database.PairState) bool { return s.Waits && s.Waiting > 0 })
	return result
}

func (p twoServers) restart(site string) {
	p.t.Helper()
	p.must(p.processes[site].Kill())
	p.start(site)
}

// testWaitingCommits ends commits that wait for the replica in all ways. cancel and kill are statements that do so.
func (p twoServers) testWaitingCommits(cancel, kill string) {
	p.t.Helper()
	ctx := p.t.Context()
	p.route("add")
	result := p.commit("canceled")
	p.must(p.control("city-a").Flush(ctx))
	p.sql("city-a", cancel)
	p.must(<-result) // the limit in the documents
	result = p.commit("killed")
	p.sql("city-a", kill)
	if <-result == nil || !slices.Contains(p.rows("city-a"), "killed") {
		p.t.Error("expected an error for the commit of an ended session, and that its row is visible")
	}
	result = p.commit("alone")
	p.must(p.locked("city-a").StopWaiting(ctx))
	p.must(<-result)
	p.route("delete")
	testkit.Eventually(p.t, func() error {
		if !slices.Contains(p.rows("city-b"), "alone") {
			return errors.New("city-b has not reconnected")
		}
		return nil
	})
	p.release("city-a", "city-b")
}

// testIdleFlush checks that Flush soon leaves the position of a primary without writes as it is.
func (p twoServers) testIdleFlush() {
	p.t.Helper()
	ctx, c := p.t.Context(), p.control("city-a")
	testkit.Eventually(p.t, func() error {
		before, err := c.InspectRole(ctx)
		p.must(errors.Join(err, c.Flush(ctx)))
		after, err := c.InspectRole(ctx)
		if err == nil && !before.Written.Covers(after.Written) {
			err = fmt.Errorf("found %s after %s, expected the same position", after.Written, before.Written)
		}
		return err
	})
}

// testPromotion promotes city-b while city-a drops its packets. city-a then acknowledges nothing: not
// with the link repaired, not after a restart, and not during a fence with clients that reconnect at once.
func (p twoServers) testPromotion(read string) {
	p.t.Helper()
	ctx := p.t.Context()
	l := startLoad(p.t, "before", 4, p.at("city-a"))
	l.more(p.t)
	reader := p.at("city-b")(0)
	defer reader.close()
	_ = reader.insert(ctx, "replica") // it fails, but the session stays
	session := p.sql("city-b", read)
	p.route("add")
	b, began := p.locked("city-b"), time.Now()
	p.must(b.PromoteWaiting(ctx))
	promoted := time.Now()
	p.await("city-b", "that it waits", func(s database.PairState) bool { return s.Waits })
	checked := time.Since(promoted)
	p.must(errors.Join(b.StopWaiting(ctx), b.Open(ctx), p.insert("city-b", "first")))
	p.t.Logf("promotion: %s, first write: %s", promoted.Sub(began), time.Since(began)-checked)
	if session == "" || p.sql("city-b", read) == session {
		p.t.Errorf("found the session %q of the replica, expected that the promotion ends one", session)
	}
	p.route("delete")
	l.stop()
	p.must(l.missing(p.rows("city-b")))

	p.restart("city-a")
	fenced, stop := context.WithCancel(ctx)
	results := make(chan error)
	const clients = 16
	for i := range clients {
		go func() {
			err := errors.New("no commit")
			for n := 0; err != nil && fenced.Err() == nil; n++ {
				err = p.insert("city-a", fmt.Sprintf("after-%d-%d", i, n))
			}
			results <- err
		}()
	}
	p.await("city-a", "waiting commits", func(s database.PairState) bool { return s.Waits && s.Waiting > 0 })
	began = time.Now()
	_, err := p.locked("city-a").Fence(ctx)
	p.t.Logf("fence: %s", time.Since(began))
	p.must(err)
	stop()
	for range clients {
		if <-results == nil {
			p.t.Error("the former primary has acknowledged a commit")
		}
	}
}

func TestPostgreSQLWaiting(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s := newPostgres(t, newNetwork(t))
	s.create()
	s.sql("city-a", "\\c shop shop\nCREATE TABLE orders (name text)")
	p := twoServers{s.servers, s.start, s.control, s.rows}
	const reload = "; SELECT pg_reload_conf()"
	conninfo := func(name string) string {
		return "ALTER SYSTEM SET primary_conninfo = 'host=10.1.0.1 user=replicator application_name=" + name + "'" + reload
	}
	p.sql("city-a", conninfo("''site a''"))
	p.release("city-a", "city-b")
	for _, object := range []string{"DATABASE shop", "ROLE shop", "ROLE shop IN DATABASE shop", "ROLE ALL"} {
		repair := "ALTER " + object + " RESET synchronous_commit"
		p.obstacle("city-a", "ALTER "+object+" SET synchronous_commit = remote_write", "run "+repair, repair, true)
	}
	p.obstacle("city-a", "ALTER SYSTEM SET synchronous_commit = local"+reload, "synchronous_commit is local", "ALTER SYSTEM SET synchronous_commit = on"+reload, true)
	p.obstacle("city-a", "REVOKE pg_checkpoint FROM pharos_admin", "run GRANT pg_checkpoint TO pharos_admin", "GRANT pg_checkpoint TO pharos_admin", true)
	p.obstacle("city-a", conninfo("15/main"), "default name '15/main'", conninfo("''site a''"), true)
	p.obstacle("remote", conninfo("City-B"), "10.1.0.2 and 10.1.0.3 share the name 'city-b'", conninfo("remote"), true)
	p.obstacle("city-a", "ALTER SYSTEM SET synchronous_standby_names = '*'"+reload, "name only the other member", requireOne, false)
	// A replica of PostgreSQL applies its whole log when it is promoted, so nothing may count as discarded.
	if err := p.locked("remote").Discard(t.Context()); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("discard the log of a replica: found %v, expected %v", err, errors.ErrUnsupported)
	}
	p.testBusyCheckpointer()
	p.release("city-a", "city-b")
	p.testIdleFlush()
	const waiting = "(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
	p.testWaitingCommits("SELECT pg_cancel_backend"+waiting, "SELECT pg_terminate_backend"+waiting)
	p.testPromotion("SELECT min(pid) FROM pg_stat_activity WHERE usename = 'shop'")

	s.rebuild("city-a", "10.1.0.2:5432")
	p.servers.await("city-b", "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming'", "site a")
	p.release("city-b", "city-a")
	p.must(p.insert("city-b", "last"))
}

// testBusyCheckpointer checks that WaitFor does not return before the checkpointer has applied the setting.
func (p twoServers) testBusyCheckpointer() {
	p.t.Helper()
	a := p.locked("city-a")
	p.must(a.StopWaiting(p.t.Context()))
	pid, err := strconv.Atoi(p.sql("city-a", "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"))
	p.must(err)
	p.must(syscall.Kill(pid, syscall.SIGSTOP))
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Second)
	defer cancel()
	if err := a.WaitFor(ctx, database.State{Name: "city-b"}); err == nil {
		p.t.Error("WaitFor has returned, although the checkpointer is stopped")
	}
	p.must(syscall.Kill(pid, syscall.SIGCONT))
}

// testSlowReplica checks that a promotion which can't apply all transactions in time does not count as a restart,
// although it has started the SQL thread.
func (p twoServers) testSlowReplica() {
	p.t.Helper()
	started := p.release("city-a", "city-b")
	p.sql("city-b", "STOP SLAVE SQL_THREAD; SET sql_log_bin = 0; XA START 'x'; INSERT INTO shop.acknowledged VALUES ('slow'); XA END 'x'; XA PREPARE 'x'")
	p.must(p.insert("city-a", "slow"))
	if err := p.locked("city-b").PromoteWaiting(p.t.Context()); err == nil || !strings.Contains(err.Error(), "applied them only up to") {
		p.t.Fatalf("found %v, expected that the replica lacks a transaction", err)
	}
	p.await("city-b", "the start "+started, func(s database.PairState) bool { return s.Started == started })
	p.sql("city-b", "SET sql_log_bin = 0; XA ROLLBACK 'x'; START SLAVE")
	p.release("city-a", "city-b")
}

// testBrokenReplica checks that a replica which confirms commits, but can't apply them, has an obstacle.
func (p twoServers) testBrokenReplica() {
	p.t.Helper()
	p.sql("city-b", "SET sql_log_bin = 0; RENAME TABLE shop.acknowledged TO shop.moved")
	p.must(p.insert("city-a", "broken"))
	p.await("city-b", "an obstacle", func(s database.PairState) bool {
		return len(s.Obstacles) == 1 && strings.Contains(s.Obstacles[0].String(), "can't apply")
	})
	p.sql("city-b", "SET sql_log_bin = 0; RENAME TABLE shop.moved TO shop.acknowledged; START SLAVE SQL_THREAD")
	p.release("city-a", "city-b")
}

// testInterruptedFence checks that a fence which has only begun to reject new clients is seen, and can be ended.
func (p twoServers) testInterruptedFence() {
	p.t.Helper()
	p.sql("city-a", `SET GLOBAL init_connect = 'SIGNAL SQLSTATE "08004" /* pharos is fencing this server */;'`)
	a := p.locked("city-a")
	if c := inspect(p.t, a); c.Open || !c.ReadOnly || !c.Writable {
		p.t.Errorf("found %+v, expected a server that is not open, but on which connected clients can write", c)
	}
	p.must(errors.Join(a.Open(p.t.Context()), p.insert("city-a", "admitted")))
}

func TestMariaDBWaiting(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	m := newMariaDB(t, newNetwork(t))
	m.create()
	m.createAccounts()
	p := twoServers{m.servers, m.start, m.control, m.rows}
	p.sql("city-b", "SET GLOBAL rpl_semi_sync_slave_enabled = 0; STOP SLAVE; CHANGE MASTER TO MASTER_CONNECT_RETRY = 60; START SLAVE")
	started := p.release("city-a", "city-b")
	const confirm = "; STOP SLAVE IO_THREAD; START SLAVE IO_THREAD"
	p.obstacle("remote", "SET GLOBAL rpl_semi_sync_slave_enabled = 1"+confirm, "2 replicas can confirm", "SET GLOBAL rpl_semi_sync_slave_enabled = 0"+confirm, true)
	for _, setting := range []string{"sync_binlog = 0", "innodb_flush_log_at_trx_commit = 2", "rpl_semi_sync_master_wait_point = AFTER_COMMIT", "rpl_semi_sync_master_wait_no_slave = 0"} {
		const repair = "CALL pharos.keep_role('primary')"
		p.obstacle("city-a", "SET GLOBAL "+setting, "run "+repair, repair, false)
	}
	p.testIdleFlush()

	// Both a start of replication and a start of the server delete the relay log.
	p.sql("city-b", "STOP SLAVE; START SLAVE")
	p.await("city-b", "another start", func(s database.PairState) bool { return s.Started != started })
	started = p.release("city-a", "city-b")
	p.restart("city-b")
	p.restart("remote")
	p.await("city-b", "another start", func(s database.PairState) bool { return s.Started != started })
	const settings = "SELECT concat_ws(' ', @@rpl_semi_sync_master_enabled + 0, @@rpl_semi_sync_slave_enabled + 0, @@rpl_semi_sync_master_timeout)"
	if replica, remote := p.sql("city-b", settings), p.sql("remote", settings); replica != "0 1 1000" || remote != "0 0 1000" {
		t.Errorf("found the settings %q and %q, expected a replica that only confirms, and those of the configuration at remote", replica, remote)
	}
	p.release("city-a", "city-b")
	const waiting = "SELECT id INTO @id FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync%'; KILL "
	p.testWaitingCommits(waiting+"QUERY @id", waiting+"CONNECTION @id")
	p.testInterruptedFence()
	p.testBrokenReplica()
	p.testSlowReplica()
	p.testPromotion("SELECT coalesce(min(id), '') FROM information_schema.processlist WHERE user = 'app'")

	const primary = "10.2.0.2:3306"
	if err := p.locked("city-a").Follow(t.Context(), primary); !errors.Is(err, database.ErrRebuild) {
		t.Fatalf("found %v, expected that city-a needs a rebuild", err)
	}
	m.rebuild("city-a", primary)
	if found := p.sql("city-a", "SELECT count(*) FROM pharos.fence"); found != "1" {
		t.Error("a restart would open the copy")
	}
	p.must(p.locked("city-a").Follow(t.Context(), primary))
	p.release("city-b", "city-a")
	p.must(p.insert("city-b", "last"))
}
