package replication

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
)

// AsOf returns the dataset with the versions that its stores had at a time, by their clocks. Only the methods that list or
// restore may be called. A zero time means the current versions.
func (d Dataset) AsOf(t time.Time) Dataset {
	d.asOf = t
	return d
}

// read opens a store of the dataset for a restore.
func (d Dataset) read(ctx context.Context, l Location) (objects.Place, error) {
	at, err := d.Open(l)
	if err != nil || d.asOf.IsZero() {
		return at, err
	}
	at.Store, err = store.AsOf(ctx, at.Store, at.Prefix, d.asOf)
	if errors.Is(err, store.ErrTime) {
		err = &TimeError{err}
	}
	if err != nil {
		return at, fmt.Errorf("--as-of: store %s: %w", l.Name, err)
	}
	return at, nil
}

// logNote is signed with each piece of a log in a bucket. The former versions of the control record have no lock, so this
// is all that is sure to remain of a former state. The log before the piece is complete to CompleteTo.
type logNote struct {
	CompleteTo time.Time `json:"complete_to,omitzero"`
	Position   string    `json:"position,omitzero"`
	Base       time.Time `json:"base,omitzero"`
	Known      time.Time `json:"known,omitzero"` // the log has no gap and is exact from then on
}

// logNote returns the note for the next piece, or an error while the log must not be written.
func (j *job) logNote() ([]byte, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	s := j.state
	if s.Versions.Hidden != nil {
		return nil, s.Versions.Hidden
	}
	note := logNote{s.CompleteTo, s.LogPosition, s.Base, s.LogKnown}
	for _, end := range s.LogEnds {
		note.Known = latest(note.Known, end.Time)
	}
	for _, period := range s.InexactLogs {
		note.Known = latest(note.Known, period.To)
	}
	return json.Marshal(note)
}

// formerState returns the state that belongs to the versions of a time: that of the control record, or the note of the last
// piece of the log if that is newer.
func (m pointMethod) formerState(ctx context.Context, stored storedPoints) (s State, _ error) {
	// The memory of this node has later versions of the record, and must not learn from this one.
	cfg := m.trust.config()
	cfg.Folder, m.Dataset.trust = "", &trust{cluster: Cluster{Key: m.trust.cluster.Key}, config: func() Config { return cfg }}
	r, _, err := m.record(stored.target, stored.Options().Store).Read(ctx)
	if err != nil && !errors.Is(err, store.ErrUntrusted) {
		return s, err
	}
	if err != nil || json.Unmarshal(r.State, &s) != nil {
		s = State{}
	}
	s.Versions = VersionState{}
	return m.withLogNote(ctx, stored, s)
}

// withLogNote returns a state, or that of the last piece of a log if it is newer.
func (m pointMethod) withLogNote(ctx context.Context, stored storedPoints, s State) (State, error) {
	if !m.traits().hasLog || len(stored.list) == 0 {
		return s, nil
	}
	last := slices.MaxFunc(stored.list, byPosition)
	text, err := logAt(stored.Options()).LastNote(ctx, last.Position)
	var note logNote
	if json.Unmarshal(text, &note) == nil && !note.Base.IsZero() && note.CompleteTo.After(s.CompleteTo) {
		s.CompleteTo, s.LogState = note.CompleteTo, LogState{Base: note.Base, LogPosition: note.Position, LogKnown: note.Known}
	}
	return s, err
}
