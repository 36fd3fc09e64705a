package replication

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/database"
)

func TestWhichMariaDBIsAnotherServer(t *testing.T) {
	const first, second, later = "/etc/city a.dsn 100", "/etc/city b.dsn 200", "/etc/city a.dsn 900"
	replica, behind := dblog.Origin{Replicated: true, Transactions: 50}, dblog.Origin{Replicated: true, Transactions: 49}
	for _, tc := range []struct {
		name         string
		good         []string // the servers of the good base backups, the latest last
		afterOther   bool     // the last base backup is of another server
		continuesLog bool
		server       string
		origin       dblog.Origin
		want         bool
	}{
		{name: "after a gap", good: []string{first}, server: first},
		{name: "upgraded", good: []string{first}, continuesLog: true, server: later},
		{name: "moved to another address", good: []string{first}, server: "db:3306 100"},
		{name: "not noted", good: []string{""}, server: second},
		{name: "promoted with a lag", good: []string{first}, server: second, origin: behind},
		{name: "rebuilt and promoted", good: []string{first}, server: later, origin: replica},
		{name: "restored", good: []string{first}, server: later, origin: dblog.Origin{Restored: true}},
		{name: "failback without writes", good: []string{first, second}, server: first},
		{name: "returned after another server", good: []string{first}, afterOther: true, server: first},
		{name: "from the same image", good: []string{first}, server: first, origin: dblog.Origin{Transactions: 3}, want: true},
		{name: "empty replica from before", good: []string{first}, server: second, origin: dblog.Origin{Replicated: true, Transactions: 3}, want: true},
		{name: "emptied former primary", good: []string{first, second}, server: first, origin: dblog.Origin{Transactions: 3}, want: true},
		{name: "new at the same member", good: []string{first}, server: later, want: true},
		{name: "new at another member", good: []string{first}, server: second, want: true},
		{name: "new at a former primary", good: []string{first, second}, server: later, want: true},
		{name: "replica in a new pair", good: []string{first}, server: later, origin: behind, want: true},
		{name: "promoted after another server", good: []string{second, first}, afterOther: true, server: second, origin: replica, want: true},
	} {
		var h backup.History
		var s State
		h.Last.Time, h.Last.Transactions = time.Unix(500, 0), 50
		for i, server := range tc.good {
			h.Last.Server, h.Last.Serial = server, uint64(i+1)
			h.Good = append(h.Good, h.Last)
		}
		if tc.afterOther {
			h.Last.Suspect = &backup.Change{Replaced: true}
		}
		if tc.continuesLog {
			s.Base = time.Now()
		}
		if tc.origin == (dblog.Origin{}) {
			tc.origin.Transactions = 50
		}
		m := databaseMethod{db: Database{Engine: database.MariaDB}}
		if got := m.replaces(&dblog.BaseBackup{Server: tc.server, Origin: tc.origin}, h, s); got != tc.want {
			t.Errorf("%s: found %v, expected %v", tc.name, got, tc.want)
		}
	}
}

func TestWhichPostgreSQLIsAnotherServer(t *testing.T) {
	const former, present = "000000000000000A", "000000000000000B"
	var h backup.History
	for i, system := range []string{former, present} {
		h.Last.Position, h.Last.Serial = system+"-00000001/00000000F0000028", uint64(i+1)
		h.Good = append(h.Good, h.Last)
	}
	for _, tc := range []struct {
		name, position string
		restored, want bool
	}{
		{"the same", present + "-00000001/00000000F1000028", false, false},
		{"set back a little", present + ".0001-00000001/00000000E0000028", true, false},
		{"restored to its beginning", present + "-00000002/0000000003000028", true, false},
		{"restored from before an upgrade", former + ".0001-00000002/00000000F1000028", true, false},
		{"from before an upgrade", former + "-00000001/00000000F1000028", false, true},
		{"from the same image", present + ".0001-00000001/0000000002000028", true, true},
		{"new after a restore", "000000000000000C-00000001/00000000F1000028", true, true},
	} {
		var s State
		if tc.restored {
			s.Restored = time.Now()
		}
		m := databaseMethod{db: Database{Engine: database.PostgreSQL}}
		if got := m.replaces(&dblog.BaseBackup{Position: tc.position}, h, s); got != tc.want {
			t.Errorf("%s: found %v, expected %v", tc.name, got, tc.want)
		}
	}
}
