package databases

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy/words"
)

// restartWith changes settings of a server, and restarts it.
func (p postgres) restartWith(site string, settings ...string) {
	p.t.Helper()
	for _, s := range settings {
		p.sql(site, "ALTER SYSTEM SET "+s)
	}
	p.run(site, p.programs+"pg_ctl", "-D", site, "-m", "fast", "-W", "stop")
	<-p.processes[site].Ended()
	p.start(site)
}

// TestLimitAboveReplica raises a limit on the primary, and then loses that server. The end of the replica's pause would shut it down.
func TestLimitAboveReplica(t *testing.T) {
	tier.System(t)
	p := newPostgres(t, newNetwork(t))
	p.create()
	const paused = "SELECT pg_get_wal_replay_pause_state()"
	p.sql("remote", "SELECT pg_wal_replay_pause()")
	p.restartWith("city-a", "max_worker_processes = 16")
	p.await("city-b", paused, "paused")
	p.await("remote", paused, "paused")
	p.killServer("city-a")

	o := &operator{postgres: p}
	o.lock("city-b", "remote")
	defer func() { o.close() }()
	for site, vital := range map[string]bool{"city-b": true, "remote": false} { // an operator has paused remote
		c := o.waitFor(site, "is a replica", func(c database.Condition) bool { return c.Role == database.Replica })
		resumes := strings.Contains(fmt.Sprint(c.Obstacles, c.Delay), "pg_wal_replay_resume")
		if slices.ContainsFunc(c.Obstacles, words.Obstacle.Vital) != vital || resumes == vital {
			t.Errorf("%s: found %q and %v, expected a vital obstacle: %t", site, c.Obstacles, c.Delay, vital)
		}
	}
	if err := o.members["city-b"].Promote(t.Context()); err == nil || !strings.Contains(err.Error(), "max_connections") {
		t.Fatalf("found %v, expected that the promotion is refused", err)
	}
	o.close()
	p.restartWith("city-b", "max_worker_processes = 16")
	o.lock("city-b")
	if err := o.members["city-b"].Promote(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// TestLimitsOfPair raises a limit on the replica first, as the manual of PostgreSQL prescribes, and then loses the primary.
func TestLimitsOfPair(t *testing.T) {
	tier.Soak(t, time.Minute)
	e := createPostgreSQLPlan(t)
	servers, p := postgres{e.servers, testkit.PostgreSQL(t) + "/"}, startPair(t, e, pairConfig)
	p.stopClients()
	names := func(text string, command ...string) {
		t.Helper()
		testkit.Eventually(t, func() error {
			out, _ := p.pharos("city-b", "", command...) // a finding is a failure
			if !strings.Contains(strings.Join(strings.Fields(out), " "), text) || strings.Contains(out, "pg_wal_replay_resume") {
				return fmt.Errorf("%s: expected %q, and no advice to resume the replay, found\n%s", command, text, out)
			}
			return nil
		})
	}
	servers.restartWith("city-b", "max_connections = 120")
	p.awaitSync()
	const lower = "max_connections is 100, but 120 at city-b"
	names(lower, "doctor", "databases")
	names(lower, "databases", "switchover", "orders", "--to", "city-b", "--dry-run")

	start := p.kill("city-a")
	e.await("city-b", "SELECT pg_is_in_recovery()", "f")
	e.await("remote", "SELECT pg_get_wal_replay_pause_state()", "paused")
	start()
	names(lower, "databases", "orders")
	names("replay is paused, because", "doctor", "databases")
	names("orders at remote: "+lower, "failover", "to-remote", "--dry-run")
	e.sql("city-a", "ALTER SYSTEM SET max_connections = 120")
	servers.restartWith("remote", "max_connections = 120")
	p.awaitSync()
}
