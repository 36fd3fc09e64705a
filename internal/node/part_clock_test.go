package node

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/clockguard"
	"github.com/scloudstack/pharos/policy"
)

// The clock is two years ahead for one tick of the audit.
func TestClockJumpDeletesNothing(t *testing.T) {
	r := newRig(t)
	r.start()
	r.override("city-b")
	if !strings.Contains(r.metrics(), "pharos_clock_trusted 1") {
		t.Error("a single node does not trust its clock")
	}
	written, err := r.node.loop.query(t.Context(), func(l *loop, now time.Time) []policy.Entry {
		return l.audit.Tick(testkit.Jump(now, 2*365*24*time.Hour))
	})
	if err != nil {
		t.Fatal(err)
	}
	if slices.ContainsFunc(written, func(e policy.Entry) bool { return cluster.IsRecordOf(e, "audit retention") }) {
		t.Errorf("the audit wrote %+v", cluster.Records(written))
	}
	r.status() // an event of the loop, which saves the doubt
	r.restart()
	r.wantAlarm("clock", true)
	if _, trusted := r.node.replicator.Clock(); trusted || !strings.Contains(r.metrics(), "pharos_clock_trusted 0") {
		t.Error("the clock is trusted after a jump and a restart")
	}
	r.override("city-a")
}

func TestSkewFindingEnds(t *testing.T) {
	f := &findings{}
	note := cluster.Note{Kind: cluster.NoteSkew, Node: "b", Title: "an entry is stamped ahead"}
	f.add(note)
	if len(f.alarms()) != 1 || len(f.skewed()) != 1 {
		t.Fatalf("found the alarms %+v, expected one about node b", f.alarms())
	}
	f.byCause[causeOf(note)] = finding{Note: note, last: clock().Add(-clockguard.Hold - time.Second)}
	if len(f.alarms())+len(f.skewed()) > 0 {
		t.Errorf("after an hour: found the alarms %+v, expected none", f.alarms())
	}
}
