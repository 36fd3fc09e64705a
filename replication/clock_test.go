package replication

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
)

func TestMisdatedBaseBackupKeepsTheLog(t *testing.T) {
	points := make([]backup.Point, 3) // the last by its time was made last, with a clock that was behind
	points[0].Position, points[1].Position, points[2].Position = "1/02", "1/01", "1/03"
	if got := neededLog(points).From; got != "1/01" {
		t.Errorf("the log is kept from %s, expected 1/01", got)
	}
}

func TestRunFromTheFuturePostponesNothing(t *testing.T) {
	now := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	d := Dataset{Incremental: Every(time.Hour), Full: Every(24 * time.Hour)}
	for _, s := range []State{{Started: now.AddDate(2, 0, 0), Full: now}, {Started: now, Full: now.AddDate(2, 0, 0)}} {
		s.Condition = InSync
		if at, _ := d.due(s.withoutFuture(now), 0); at.After(now) {
			t.Errorf("last run %v, last full run %v: the next is due at %v, expected at once", s.Started, s.Full, at)
		}
	}
}
