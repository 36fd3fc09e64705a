package database

import "testing"

func TestMariaSessions(t *testing.T) {
	all := mariaSessions{
		{"User": "system user"},
		{"User": "pharos_admin"},
		{"User": "replicator", "Command": "Binlog Dump"},
		{"User": "app", "State": mariaNoSpace, "Time": "3"},
		{"User": "app", "State": "Commit", "Time": "0"},
	}
	if n := len(all.clients("pharos_admin")); n != 2 || all.diskFull() {
		t.Errorf("found %d clients, and a full disk without a queue: %v", n, all.diskFull())
	}
	all[4]["Time"] = "1"
	if !all.diskFull() {
		t.Error("commits queue behind a session that waits for space, but the disk is not full")
	}
}

func TestDefinitionThatWaitsForABackupQueuesNoCommit(t *testing.T) {
	for statement, queued := range map[string]bool{
		"INSERT INTO t VALUES ()": true, "COMMIT": true, "": true,
		"ALTER TABLE t FORCE": false, " create\ntable t (n INT)": false, "TRUNCATE t": false,
		"/* app */ ALTER TABLE t FORCE": false, "-- step 1\nDROP TABLE t": false, "/*!40000 ALTER TABLE t DISABLE KEYS */": false,
		"SET STATEMENT lock_wait_timeout=5 FOR ALTER TABLE t FORCE": false, "/* ALTER TABLE */ INSERT INTO t VALUES ()": true,
	} {
		all := mariaSessions{{"State": "Waiting for backup lock", "Time": "3", "Info": statement}}
		if all.queued() != queued {
			t.Errorf("%q: found that commits wait: %t", statement, !queued)
		}
	}
}
