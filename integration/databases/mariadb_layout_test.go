package databases

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestMariaDBFenceWithSessionDefaults sets and restores a fence in the sessions that are not those of a node.
func TestMariaDBFenceWithSessionDefaults(t *testing.T) {
	tier.Soak(t, 20*time.Second)
	m := newMariaDB(t, newNetwork(t))
	m.create()
	m.createAccounts()
	const byHand = "SET autocommit = 0; CALL pharos.keep_fence(TRUE); SELECT @@sql_log_bin + 0"
	if logs, err := m.try("city-b", byHand); err != nil || logs != "1" {
		t.Errorf("found %q and %v, expected a fence, and a session that logs its changes again", logs, err)
	}

	m.sql("city-b", "CALL pharos.keep_role('primary')")
	const state = "SELECT @@read_only + 0, @@rpl_semi_sync_master_wait_point"
	for _, option := range []string{"--autocommit=0", "--transaction-read-only", "--sql-safe-updates"} {
		if err := m.processes["city-b"].Kill(); err != nil {
			t.Fatal(err)
		}
		m.launch("city-b", "/usr/sbin/mariadbd", "--defaults-file="+m.dir+"/city-b.cnf", option)
		if found := m.sql("city-b", state); found != "1\tAFTER_SYNC" {
			t.Errorf("%s: found %q, expected the fence and the role after a restart", option, found)
		}
	}

	const withoutAutocommit = `client() { mariadb --no-defaults -S "$datadir.sock" -u root -N --init-command='SET autocommit = 0, sql_safe_updates = 1'; }`
	if _, err := m.runRebuild("remote", "10.1.0.1:3306", withoutAutocommit); err != nil {
		t.Error(err)
	}
}
