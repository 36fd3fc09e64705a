package databases

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const (
	mariaApplier = "SELECT id FROM information_schema.processlist WHERE command = 'Slave_SQL'"
	mariaChanges = "SHOW GLOBAL STATUS LIKE 'Com_change_master'"
	// mariaUnprepared gives a replica the defaults of the server.
	mariaUnprepared = "STOP SLAVE; SET GLOBAL rpl_semi_sync_slave_enabled = 0, GLOBAL rpl_semi_sync_master_enabled = 0; " +
		"CHANGE MASTER TO MASTER_CONNECT_RETRY = 60; START SLAVE"
)

// backlog is a transaction that city-b needs five minutes to apply, unless finish is called.
type backlog struct {
	*servers
	applier string // ID of the SQL thread that has begun it
}

func (s *servers) beginBacklog() backlog {
	s.t.Helper()
	s.sql("city-a", "CREATE OR REPLACE TABLE shop.slow (n INT); CREATE OR REPLACE TABLE shop.pace (seconds DOUBLE) ENGINE = MyISAM; INSERT INTO shop.pace VALUES (0)")
	s.awaitReplay()
	s.sql("city-b", "SET sql_log_bin = 0; UPDATE shop.pace SET seconds = 0.5")
	s.sql("city-a", "SET binlog_format = STATEMENT; BEGIN;"+strings.Repeat("INSERT INTO shop.slow SELECT sleep(seconds) FROM shop.pace;", 600)+"COMMIT")
	testkit.Until(s.t, "city-b has begun the transaction", func() bool {
		return s.sql("city-b", "SET tx_isolation = 'READ-UNCOMMITTED'; SELECT count(*) > 1 FROM shop.slow") == "1"
	})
	return backlog{s, s.sql("city-b", mariaApplier)}
}

// awaitReplay waits until city-b has applied all transactions of city-a.
func (s *servers) awaitReplay() {
	s.t.Helper()
	reached := fmt.Sprintf("SELECT MASTER_GTID_WAIT('%s', 0)", s.sql("city-a", "SELECT @@gtid_binlog_pos"))
	testkit.Until(s.t, "city-b has applied all transactions", func() bool { return s.sql("city-b", reached) == "0" })
}

// continues fails the test if the transaction was rolled back.
func (b backlog) continues() {
	b.t.Helper()
	if found := b.sql("city-b", mariaApplier); found != b.applier {
		b.t.Fatalf("found the SQL thread %q, expected that %s still applies the transaction", found, b.applier)
	}
}

func (b backlog) finish() {
	b.t.Helper()
	b.sql("city-b", "SET sql_log_bin = 0; UPDATE shop.pace SET seconds = 0")
	b.awaitReplay()
}

// TestMariaDBPairAwaitsBacklog starts the nodes just after an import.
func TestMariaDBPairAwaitsBacklog(t *testing.T) {
	tier.Soak(t, time.Minute)
	e := createMariaDBPlan(t)
	e.sql("city-a", "SET GLOBAL rpl_semi_sync_master_enabled = 0")
	e.sql("city-b", mariaUnprepared)
	b := e.beginBacklog()
	p := launchPair(t, e, pairConfig)
	testkit.Eventually(t, func() error {
		b.continues()
		out, _ := p.pharos("city-a", "", "databases", "orders")
		if !strings.Contains(strings.Join(strings.Fields(out), " "), "still applying") {
			return fmt.Errorf("expected the backlog as the reason, but found\n%s", out)
		}
		return nil
	})
	if found := e.sql("city-a", "SELECT @@read_only OR @@rpl_semi_sync_master_enabled"); found != "0" {
		t.Error("the primary is fenced, or waits for its replica")
	}
	b.continues()
	b.finish()
	p.awaitSync()
	if out, _ := p.pharos("city-a", "", "doctor", "--verbose", "databases"); !strings.Contains(out, "has its primary at city-a") {
		t.Errorf("expected that the doctor finds the primary, but found\n%s", out)
	}
}

// TestMariaDBReplicaKeepsProgress has the changes that connect a replica to its primary again.
func TestMariaDBReplicaKeepsProgress(t *testing.T) {
	tier.System(t)
	m := newMariaDB(t, newNetwork(t))
	m.create()
	m.createAccounts()
	p := twoServers{m.servers, m.start, m.control, m.rows}
	rejoin := func() {
		p.sql("city-b", "STOP SLAVE IO_THREAD")
		p.must(p.locked("city-b").Follow(t.Context(), "10.1.0.1:3306"))
	}
	p.awaitReplay()
	p.release("city-a", "city-b")

	// Only the first release needs CHANGE MASTER TO, which resets the heartbeat unless it names one.
	rejoin()
	changes := p.sql("city-b", mariaChanges)
	p.release("city-a", "city-b")
	if found := p.sql("city-b", mariaChanges); found != changes {
		t.Errorf("found %q after %q, expected that the replica has the settings of the pair already", found, changes)
	}

	b := p.beginBacklog()
	rejoin()
	b.continues()
	p.sql("city-b", "SET GLOBAL rpl_semi_sync_slave_enabled = 0; STOP SLAVE IO_THREAD; START SLAVE IO_THREAD")
	p.release("city-a", "city-b")
	p.must(p.insert("city-a", "confirmed"))
	b.continues()
	b.finish()
}
