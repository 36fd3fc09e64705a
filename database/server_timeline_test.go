package database

import (
	"context"
	"testing"
)

// fixedRow is a session that answers each query with the same row.
type fixedRow struct {
	session
	row
}

func (f *fixedRow) query(context.Context, string) ([]row, error) { return []row{f.row}, nil }

func TestReplicaKeepsItsTimelineWithoutPrimary(t *testing.T) {
	replica := &fixedRow{}
	s := Server{engine: PostgreSQL, session: replica}
	for i, step := range []struct {
		status, shown string
		want          uint32
	}{
		{"streaming", "3", 3},
		{"", "1", 3}, // from the control file
		{"", "4", 4},
		{"streaming", "2", 2},
		{"", "1", 2},
	} {
		replica.row = row{"privileged": "t", "limits": "100 8 10 0 64", "recovery": "t", "status": step.status, "timeline": step.shown, "received": "0/20", "applied": "0/10"}
		state, err := s.Read(t.Context())
		if err != nil || state.Received != (WAL{step.want, 0x20}) || state.Applied != (WAL{step.want, 0x10}) {
			t.Errorf("step %d: found %+v, %v, expected timeline %d", i, state, err, step.want)
		}
	}
}
