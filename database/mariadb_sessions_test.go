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
