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
		m := databaseMethod{db: Database{Engine: database.MariaDB}}
		if got := m.replaces(&dblog.BaseBackup{Server: tc.server, Origin: tc.origin}, h, s); got != tc.want {
			t.Errorf("%s: found %v, expected %v", tc.name, got, tc.want)
		}
	}
}
