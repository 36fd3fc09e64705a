package databases

import (
	"fmt"
	"testing"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// A replica that replays the switch of a segment jumps over the padding, which the primary may not have written yet.
// If that position counted, the primary would seem to have gone back, and the voters would fence it.
func TestSwitchOfSegmentPutsNoReplicaAhead(t *testing.T) {
	tier.System(t)
	p := newPostgres(t, newNetwork(t))
	p.create()
	replica := p.control("remote")
	p.sql("city-a", "SELECT pg_switch_wal()")
	begun := p.sql("city-a", "INSERT INTO t DEFAULT VALUES; SELECT pg_current_wal_flush_lsn()")
	testkit.Until(t, "remote has the new segment", func() bool { return p.sql("remote", "SELECT pg_last_wal_replay_lsn() >= '"+begun+"'") == "t" })

	// At this rate, the padding needs over two minutes.
	_, err := p.network.hosts["city-a"].Run(t.Context(), "tc", "qdisc", "add", "dev", "replicas", "root", "tbf", "rate", "2mbit", "burst", "32k", "latency", "100ms")
	if err != nil {
		t.Fatal(err)
	}
	p.sql("city-a", "SELECT pg_switch_wal()")
	jumped := func() bool {
		return p.sql("remote", "SELECT pg_last_wal_replay_lsn() > pg_last_wal_receive_lsn()") == "t"
	}
	testkit.Until(t, "remote has jumped over the padding", jumped)
	state, err := replica.InspectRole(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for name, position := range map[string]database.Position{"received": state.Received, "applied": state.Applied} {
		if arrived := p.sql("remote", "SELECT pg_last_wal_receive_lsn() - '0/0' >= "+fmt.Sprint(position.(database.WAL).LSN)); arrived != "t" {
			t.Errorf("%s: found %s, expected no position beyond the received padding", name, position)
		}
	}
	if !jumped() {
		t.Error("the padding has arrived before the inspection was compared")
	}
}
