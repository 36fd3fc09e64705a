package databases

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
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

// moveFiles restarts remote with files of its data directory in the folder "volume", which an option names.
func (m mariadb) moveFiles(move, option string) {
	m.t.Helper()
	m.stopRemote()
	m.run("remote", "sh", "-c", "mkdir -p volume && "+move)
	options, err := os.ReadFile(m.dir + "/remote.cnf")
	if err != nil {
		m.t.Fatal(err)
	}
	m.write("remote.cnf", string(options)+option+"\n")
	m.start("remote")
}

func (m mariadb) stopRemote() {
	m.t.Helper()
	m.sql("remote", "SHUTDOWN")
	testkit.Until(m.t, "remote has stopped", func() bool { _, err := os.Stat(m.dir + "/remote.pid"); return err != nil })
}

// usualFiles returns a setting of the script that makes the options of remote, and further ones, the usual ones of its host.
func (m mariadb) usualFiles(options ...string) string {
	m.t.Helper()
	m.write("my.cnf", "!include "+m.dir+"/remote.cnf\n[mysqld]\n"+strings.Join(options, "\n")+"\n")
	return "export MARIADB_HOME=" + m.dir
}

const copyBegun = "the copy has begun"

// rebuildEndsWith expects a text in the error of a rebuild of remote. After its checks, that fails with copyBegun.
func (m mariadb) rebuildEndsWith(name, want string, settings ...string) {
	m.t.Helper()
	settings = append(settings, "backup() { echo "+copyBegun+" >&2; return 1; }")
	if _, err := m.runRebuild("remote", "10.1.0.1:3306", settings...); err == nil || !strings.Contains(err.Error(), want) {
		m.t.Errorf("%s: found %v, expected %q", name, err, want)
	}
}

// TestMariaDBRebuildWithSystemTablespaceElsewhere has a file that a copy would share with the former data.
func TestMariaDBRebuildWithSystemTablespaceElsewhere(t *testing.T) {
	tier.Soak(t, 15*time.Second)
	m := newMariaDB(t, newNetwork(t))
	m.create()
	m.createAccounts()
	m.moveFiles("mv remote/ibdata1 volume", "innodb-data-home-dir = "+m.dir+"/volume")
	m.sql("remote", "SET GLOBAL read_only = 1")
	m.rebuildEndsWith("check", "innodb_data_home_dir", "set -- --check $1")
	m.rebuildEndsWith("rebuild", "innodb_data_home_dir")
	m.run("remote", "mkdir", "seen-from-host")
	m.rebuildEndsWith("container", "innodb_data_home_dir", "datadir="+m.dir+"/seen-from-host")
	m.stopRemote()
	m.rebuildEndsWith("stopped server", "innodb_data_home_dir", m.usualFiles())

	m.run("remote", "ln", "-s", "remote", "link")
	for option, want := range map[string]string{
		"innodb-log-group-home-dir = " + m.dir + "/volume":     "innodb_log_group_home_dir",
		"loose_innodb_undo_directory = ../volume":              "innodb_undo_directory",
		"innodb_data_file_path = one:12M;../volume/two:12M":    "innodb_data_file_path",
		"innodb_data_file_path = one:12M;./two:12M:autoextend": copyBegun,
		"innodb_undo_directory = ./":                           copyBegun,
		"innodb_log_group_home_dir = " + m.dir + "/link/":      copyBegun,
	} {
		m.rebuildEndsWith(option, want, m.usualFiles("innodb-data-home-dir =", option))
	}
}

// TestMariaDBRebuildWithLogElsewhere has the binary log on its own volume. Only that log has the lost transactions.
func TestMariaDBRebuildWithLogElsewhere(t *testing.T) {
	tier.Soak(t, 20*time.Second)
	m := newMariaDB(t, newNetwork(t))
	m.create()
	m.createAccounts()
	m.moveFiles("mv remote/bin.* volume && ls $PWD/volume/bin.0????? >volume/bin.log.index && rm volume/bin.index",
		fmt.Sprintf("log-bin = %[1]s/bin.main.log\nlog-bin-index = %[1]s/bin.log.index", m.dir+"/volume"))
	m.sql("remote", "STOP SLAVE; SET GLOBAL read_only = 1; CREATE DATABASE only_here")
	const hasLost = "mariadb-binlog %s/bin.0????? | grep only_here"

	const failsLate = `eval "plain_$(declare -f start)"; start() { plain_start; return 1; }`
	if _, err := m.runRebuild("remote", "10.1.0.1:3306", failsLate); err == nil {
		t.Fatal("found no error, expected that the start fails")
	}
	m.run("remote", "sh", "-c", fmt.Sprintf(hasLost, "volume"))

	if _, err := m.runRebuild("remote", "10.1.0.1:3306", m.usualFiles()); err != nil {
		t.Fatal(err)
	}
	m.run("remote", "sh", "-c", fmt.Sprintf(hasLost, "volume/bin.lost-*"))
	if found := m.sql("remote", "SELECT pharos.kept_folders()"); !strings.Contains(found, "/volume/bin.lost-") {
		t.Errorf("found the kept folders %q, expected that of the log too", found)
	}
	if found, want := m.sql("remote", "SELECT @@gtid_binlog_pos"), m.sql("city-a", "SELECT @@gtid_binlog_pos"); found != want {
		t.Errorf("found the position %s, expected %s", found, want)
	}
}

// TestMariaDBRebuildWithIndexElsewhere has an index of the binary log that would lead a copy to the former files.
func TestMariaDBRebuildWithIndexElsewhere(t *testing.T) {
	tier.Soak(t, 15*time.Second)
	m := newMariaDB(t, newNetwork(t))
	m.create()
	m.createAccounts()
	m.moveFiles("mv remote/bin.index volume/logs.index", "log-bin-index = "+m.dir+"/volume/logs.index")
	m.sql("remote", "SET GLOBAL read_only = 1")
	m.rebuildEndsWith("check", "log_bin_index", "set -- --check $1")
	m.rebuildEndsWith("rebuild", "log_bin_index")

	m.moveFiles("cd volume && mv ../remote/bin.0????? . && ls $PWD/bin.0????? >bin.idx && rm logs.index",
		fmt.Sprintf("log-bin = %[1]s/bin\nlog-bin-index = %[1]s/bin.idx", m.dir+"/volume"))
	m.rebuildEndsWith("another extension", "log_bin_index", "set -- --check $1")

	m.stopRemote()
	logElsewhere := "log-bin = " + m.dir + "/volume/bin"
	for index, want := range map[string]string{
		m.dir + "/volume/logs.index":    "log_bin_index",
		m.dir + "/other/bin.index":      "log_bin_index",
		m.dir + "/volume/bin.index":     copyBegun,
		m.dir + "/volume/bin.log.index": copyBegun,
		"logs.index":                    copyBegun,
	} {
		m.rebuildEndsWith(index, want, m.usualFiles(logElsewhere, "log-bin-index = "+index))
	}
}

// TestMariaDBRebuildWithoutProvider copies a server that has a plugin for compression, which the rebuilt server lacks.
func TestMariaDBRebuildWithoutProvider(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	m := newMariaDB(t, newNetwork(t))
	m.create()
	m.createAccounts()
	// The tests have no package with such a plugin, so the copy gets the line that mariadb-backup writes for it.
	withProvider := fmt.Sprintf(`backup() (
  cd "$(mktemp -dp %[1]s)"
  mariadb-backup --backup --target-dir="$PWD" -S %[1]s/city-a.sock -u root >&2
  echo plugin_load=provider_lz4=provider_lz4 >>backup-my.cnf
  find . -type f -printf '%%P\0' | xargs -0 mbstream -c
)`, m.dir)
	if _, err := m.runRebuild("remote", "10.1.0.1:3306", withProvider); err != nil {
		t.Errorf("found %v, expected that a plugin without compressed tables is no obstacle", err)
	}
	m.sql("city-a", "CREATE TABLE shop.small (n INT) page_compressed = 1")
	refused := func() {
		t.Helper()
		if _, err := m.runRebuild("remote", "10.1.0.1:3306", withProvider); err == nil || !strings.Contains(err.Error(), "lacks the plugin provider_lz4") {
			t.Fatalf("found %v, expected a refusal that names the plugin", err)
		}
	}
	refused()
	m.stopRemote() // it fails unless the server still runs
	refused()
}
