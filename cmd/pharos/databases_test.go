package main

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
)

// The possible loss of a synchronous replica does not only grow after its primary has died.
func TestLossOfSynchronousReplica(t *testing.T) {
	died := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	now := died.Add(4 * time.Minute)
	const condition = ", unless MyISAM tables have lost rows in a crash"
	for synchronous, want := range map[time.Time]string{
		{}:   "; data loss at most 4m",
		died: "; no data loss if it stayed synchronous after " + clockTime(now, died) + ", otherwise at most 4m",
	} {
		m := lag.Member{Reason: "primary unreachable", CompleteTo: died, Synchronous: synchronous}
		if got := memberProblem(m, database.MariaDB.CrashUnsafe, now); !strings.HasSuffix(got, want+condition) {
			t.Errorf("found %q, expected the end %q", got, want+condition)
		}
	}
}

func TestKeptFolders(t *testing.T) {
	list := []lag.Status{{Database: "orders", Members: []lag.Member{{Site: "city-a"}, {Site: "city-b"}}}}
	show := func(p *page) { p.keptFolders(list) }
	wantPage(t, "", show)
	list[0].Members[1].Kept = []database.Folder{{Path: "/var/lib/mysql.lost-20260301T031211Z", Bytes: 4_200_000_000}}
	wantPage(t, "\n\n"+`Rebuilds have kept former data. Delete each folder when you no longer need its transactions.
DATABASE  MEMBER  SIZE    FOLDER
orders    city-b  4.2 GB  /var/lib/mysql.lost-20260301T031211Z
`, show)
}
