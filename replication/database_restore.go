package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"time"

	"github.com/scloudstack/pharos/recovery"
	"github.com/scloudstack/pharos/recovery/dblog"
	"github.com/scloudstack/pharos/store"
)

// Range is a period to any time of which a database can be restored.
type Range struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

func (m databaseMethod) restorable(ctx context.Context, from string, skipDamaged func(error)) (Restorable, error) {
	stored, err := m.open(ctx, from, skipDamaged)
	if err != nil {
		return Restorable{}, err
	}
	defer stored.Close()
	ranges, err := m.ranges(ctx, stored)
	return Restorable{stored.list, ranges}, err
}

// RestoredDatabase is the result of a restore of a database.
type RestoredDatabase struct {
	Base  time.Time `json:"base_backup"`
	To    string    `json:"to"`              // the data directory or the DSN file
	Start string    `json:"start,omitempty"` // the command that starts the server; empty if it is running
	// LogEnd is the time to which the log is known to be complete, if the restore went beyond it; else zero.
	LogEnd time.Time `json:"-"`
}

// DamagedBaseError is the error of a damaged base backup if there is an earlier base backup.
type DamagedBaseError struct {
	error
	Earlier time.Time // the RestoreRequest.Base that selects it
}

// Unwrap returns the damage.
func (e *DamagedBaseError) Unwrap() error { return e.error }

func (m databaseMethod) restore(ctx context.Context, r RestoreRequest, p *Progress) (Restored, error) {
	invalid := r.checkPath()
	if m.db.Engine.RestoresToServer {
		invalid = rejectIf(r.DSNFile == "" || r.To != "", ErrNeedsServer)
	}
	if err := cmp.Or(rejectIf(r.Prefix != "", ErrNoObjects), invalid); err != nil {
		return Restored{}, err
	}
	stored, err := m.open(ctx, r.From, r.SkipDamaged)
	if err != nil {
		return Restored{}, err
	}
	defer stored.Close()
	ranges, err := m.ranges(ctx, stored)
	if err != nil {
		return Restored{}, err
	}
	i, err := m.chooseBase(r, stored.list, ranges)
	if err != nil {
		return Restored{}, err
	}
	result := &RestoredDatabase{Base: stored.list[i].Time, To: cmp.Or(r.To, r.DSNFile)}
	if n := len(ranges); n > 0 && (r.At.IsZero() || r.At.After(ranges[n-1].To)) {
		result.LogEnd = ranges[n-1].To
	}
	if result.Start, err = m.restoreBase(ctx, stored, i, dblog.Restore{To: result.To, At: r.At}, p); err != nil {
		return Restored{}, err
	}
	return Restored{Database: result}, nil
}

// chooseBase returns the index of the latest base backup that the request permits.
func (m databaseMethod) chooseBase(r RestoreRequest, points []recovery.Point, ranges []Range) (int, error) {
	if err := checkRange(ranges, r.At); err != nil && !r.At.IsZero() {
		return 0, fmt.Errorf("can't restore %s to %s: %w", m.Name, r.At.UTC().Format(time.DateTime), err)
	}
	limit, baseLimit := orLatest(r.At), orLatest(r.Base)
	for i, p := range points {
		if !p.End.After(limit) && !p.Time.Truncate(time.Second).After(baseLimit) {
			return i, nil
		}
	}
	return 0, m.noPointBefore(limit)
}

// restoreBase restores base backup i and the log after it. It completes r.
func (m databaseMethod) restoreBase(ctx context.Context, stored storedPoints, i int, r dblog.Restore, p *Progress) (command string, err error) {
	server, err := dblog.New(m.db.Engine, dblog.Options{Log: logAt(stored.Options())})
	if err != nil {
		return "", err
	}
	base := stored.list[i]
	basePhase, logPhase := &Phase{Time: base.Time}, &Phase{Log: true, Time: r.At}
	basePhase.Bytes.Store(base.Size)
	p.continueWith(basePhase)
	content, w := io.Pipe()
	var copyErr error
	stop := start(ctx, func(ctx context.Context) {
		if copyErr = stored.CopyFile(ctx, base, BaseName, w); copyErr == nil {
			basePhase.continueWith(logPhase)
		}
		w.CloseWithError(copyErr)
	})
	r.Base, r.Position = limited{content, ctx, newLimiter(0), &basePhase.DoneBytes}, base.Position
	r.Progress = func(bytes int) { logPhase.DoneBytes.Add(int64(bytes)) }
	command, err = server.Restore(ctx, r)
	_ = content.Close()
	if stop(); err == nil || !errors.Is(copyErr, recovery.ErrDamaged) {
		return command, err
	}
	if i+1 < len(stored.list) { // the damage is the cause of err
		return "", &DamagedBaseError{copyErr, stored.list[i+1].Time}
	}
	return "", copyErr
}

// ranges returns the ranges at a target, the earliest first. They are nil if the state of the dataset is lost or can't
// be trusted.
func (m databaseMethod) ranges(ctx context.Context, stored storedPoints) ([]Range, error) {
	j := newJob(Config{}, m.Dataset, stored.target, slog.New(slog.DiscardHandler))
	if err := j.readLease(ctx); err != nil && !errors.Is(err, store.ErrUntrusted) {
		return nil, err
	}
	return ranges(stored.list, j.state), nil
}

// ranges joins the base backups that the same part of the log continues. The points begin with the latest.
func ranges(points []recovery.Point, s State) []Range {
	complete := s.CompleteTo
	if s.Base.After(complete) { // the log after the gap is stored at least so far
		complete = s.Base
	}
	if complete.IsZero() {
		return nil
	}
	var all []Range
	ends := append(slices.Clone(s.LogEnds), complete)
	for _, p := range slices.Backward(points) {
		i := slices.IndexFunc(ends, p.End.Before)
		if i < 0 { // its log is not stored yet
			continue
		}
		if len(all) == 0 || all[len(all)-1].To != ends[i] {
			all = append(all, Range{p.End, ends[i]})
		}
	}
	return all
}

// checkRange returns an error that names the nearest times if a time is before the ranges or between them. The log may be
// longer than the last range, whose end is published every few seconds.
func checkRange(all []Range, at time.Time) error {
	after := slices.IndexFunc(all, func(r Range) bool { return !at.After(r.To) })
	switch {
	case after < 0, !at.Before(all[after].From):
		return nil
	case after == 0:
		return fmt.Errorf("the first base backup ended at %s: restore to that time or a later one", all[0].first())
	default:
		return fmt.Errorf("the log has a gap: restore to %s or earlier, or to %s or later", all[after-1].last(), all[after].first())
	}
}

func (r Range) String() string { return r.first() + " to " + r.last() }

// first and last return whole seconds in UTC inside of the range.
func (r Range) first() string { return r.From.Add(time.Second - 1).UTC().Format(time.DateTime) }
func (r Range) last() string  { return r.To.UTC().Format(time.DateTime) }
