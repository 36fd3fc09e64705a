package databases

import (
	"strings"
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
	for _, option := range []string{"--autocommit=0", "--transaction-read-only", "--sql-safe-updates", "--sql-mode=ORACLE,NO_BACKSLASH_ESCAPES"} {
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

// TestMariaDBRebuildWithDataDirectory has a table outside of the data directory, which a rebuilt server could not open.
func TestMariaDBRebuildWithDataDirectory(t *testing.T) {
	tier.Soak(t, 15*time.Second)
	m := newMariaDB(t, newNetwork(t))
	m.create()
	m.createAccounts()
	for _, site := range []string{"city-a", "remote"} {
		m.run(site, "mkdir", site+".far")
		m.sql(site, "SET sql_log_bin = 0; CREATE TABLE shop.far DATA DIRECTORY '"+m.dir+"/"+site+".far' AS SELECT 1")
	}
	for name, settings := range map[string]string{"check": "set -- --check $1", "rebuild": ""} {
		if _, err := m.runRebuild("remote", "10.1.0.1:3306", settings); err == nil || !strings.Contains(err.Error(), "DATA DIRECTORY: shop/far") {
			t.Errorf("%s: found %v, expected a refusal that names the table", name, err)
		}
	}
	if _, err := m.try("remote", "SELECT * FROM shop.far"); err != nil {
		t.Errorf("found %v, expected that the server still has its table", err)
	}
}

// TestMariaDBNamesFailedInitFile starts a server whose init_file fails. The server accepts clients anyway.
func TestMariaDBNamesFailedInitFile(t *testing.T) {
	tier.Soak(t, 15*time.Second)
	m := newMariaDB(t, newNetwork(t))
	m.create()
	m.createAccounts()
	m.write("earlier.sql", "CALL pharos.keep_role(pharos.pair_role());\n")
	for _, tc := range []struct{ change, option, want string }{
		{"RENAME TABLE pharos.fence TO pharos.away", "--autocommit=1", "init_file failed at the last start"},
		{"RENAME TABLE pharos.away TO pharos.fence", "--autocommit=0", ""},
		{"DO 0", "--init-file=" + m.dir + "/earlier.sql", "init_file fails without autocommit"},
	} {
		m.sql("city-a", "SET sql_log_bin = 0; "+tc.change)
		position := m.sql("city-a", "SELECT @@gtid_binlog_pos")
		if err := m.processes["city-a"].Kill(); err != nil {
			t.Fatal(err)
		}
		m.launch("city-a", "/usr/sbin/mariadbd", "--defaults-file="+m.dir+"/city-a.cnf", "--autocommit=0", tc.option)
		for _, gaps := range []string{"fence_gaps", "pair_gaps"} {
			found := m.sql("city-a", "SELECT regexp_substr(coalesce(pharos."+gaps+"(), ''), 'init_file [^,]*')")
			if found != tc.want {
				t.Errorf("%s: found %q in %s, expected %q", tc.change, found, gaps, tc.want)
			}
		}
		if found := m.sql("city-a", "SELECT @@gtid_binlog_pos"); found != position {
			t.Errorf("%s: found the position %s, expected %s: a start must log nothing", tc.change, found, position)
		}
	}
}
