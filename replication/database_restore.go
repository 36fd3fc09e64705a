package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/replication/meter"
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
	state, lines, err := m.traceLog(ctx, stored, time.Time{}, time.Time{})
	all := withoutOutages(ranges(stored.list, state), lines.Outages())
	return Restorable{Points: stored.list, Ranges: all, Lost: state.lostPoints(stored.list)}, err
}

// RestoredDatabase is the result of a restore of a database.
type RestoredDatabase struct {
	Base  time.Time `json:"base_backup"`
	To    string    `json:"to"`              // the data directory or the DSN file
	Start string    `json:"start,omitempty"` // the command that starts the server; empty if it is running
	// Events is the number of scheduled events of MariaDB that are disabled until the operator enables them.
	Events int `json:"disabled_events,omitempty"`
	// Unlogged reports that PostgreSQL had unlogged tables, which are restored empty.
	Unlogged bool `json:"unlogged_tables,omitempty"`
	// LogEnd is the time to which the log is known to be complete, if the restore went beyond it; else zero.
	LogEnd time.Time `json:"-"`
	// Inexact is the reason why the restored data may differ from that of the server; empty if none is known.
	Inexact string `json:"inexact,omitempty"`
	// Unmapped is that of dblog.Replayed.
	Unmapped []string `json:"unmapped_owners,omitzero"`
	// Unproven is that of dblog.Replayed.
	Unproven string `json:"unproven,omitzero"`
	// Warnings are those of dblog.Replayed.
	Warnings []string `json:"warnings,omitzero"`
	// Replaced reports that later base backups were left out, because they are of another server.
	Replaced bool `json:"server_replaced,omitempty"`
	// Log is the result of the comparison of the restored log with the signed state of the dataset.
	Log LogCheck `json:"log"`
	// Replayed is the end of the restored log, and Expected the end that the state has. Both are zero unless Log is LogPartial.
	Replayed dblog.Mark `json:"replayed,omitzero"`
	Expected dblog.Mark `json:"expected,omitzero"`
}

// EnableEvents is the statement that enables the events of a restored MariaDB server.
const EnableEvents = dblog.EnableEvents

// LogCheck says whether a restore has found all of the log that it needs.
type LogCheck string

// The values of LogCheck.
const (
	LogComplete   LogCheck = "complete"
	LogPartial    LogCheck = "partial"
	LogUnverified LogCheck = "unverified" // the state is lost or can't be trusted
)

// check compares the log that was restored for a time with the state of the dataset.
func (r *RestoredDatabase) check(done dblog.Replayed, at time.Time, s State) {
	switch want := s.endFor(at); {
	case done.Reached:
		r.Log = LogComplete
	case want.Position == "":
		r.Log = LogUnverified
	case done.End.Position < want.Position:
		r.Log, r.Replayed, r.Expected = LogPartial, done.End, want
	default:
		r.Log = LogComplete
		if orLatest(at).After(want.Time) {
			r.LogEnd = want.Time
		}
	}
}

// endFor returns the end of the part of the log that has a time, or else of the last part. It is zero if that is not known.
func (s State) endFor(at time.Time) (end dblog.Mark) {
	for _, end = range s.logEnds() {
		if !orLatest(at).After(end.Time) {
			break
		}
	}
	return end
}

// DamagedBaseError is the error of a damaged base backup if there is an earlier base backup.
type DamagedBaseError struct {
	error
	Earlier time.Time // the RestoreRequest.Base that selects it
}

// Unwrap returns the damage.
func (e *DamagedBaseError) Unwrap() error { return e.error }

func (m databaseMethod) restore(ctx context.Context, r RestoreRequest, p *meter.Progress) (Restored, error) {
	invalid := r.checkPath()
	if m.db.Engine.RestoresToServer && r.DSNFile != "" {
		invalid = rejectIf(r.To != "", ErrTwoDestinations)
	}
	if err := cmp.Or(rejectIf(r.Prefix != "", ErrNoObjects), invalid); err != nil {
		return Restored{}, err
	}
	stored, err := m.open(ctx, r.From, r.SkipDamaged)
	if err != nil {
		return Restored{}, err
	}
	defer stored.Close()
	if err := checkPast(r.At, stored.list); err != nil {
		return Restored{}, err
	}
	state, lines, err := m.traceLog(ctx, stored, r.At, orLatest(r.At))
	if err != nil {
		return Restored{}, err
	}
	r.At = intoRange(ranges(stored.list, state), r.At)
	known := state.LogState
	state = stateFor(r.At, stored.list, state)
	i, err := m.chooseBase(r, stored.list, ranges(stored.list, state), lines)
	if err != nil {
		return Restored{}, err
	}
	if r.At.IsZero() && !r.Base.IsZero() && stored.list[i].Trimmed(stored.list) {
		r.At = stored.list[i].End
	}
	if r.Selected != nil {
		r.Selected(stored.list[i], stored.list[i+1:])
	}
	result := &RestoredDatabase{Base: stored.list[i].ShownTime(), To: cmp.Or(r.To, r.DSNFile)}
	due := r.At
	result.Replaced = r.At.IsZero() && slices.ContainsFunc(stored.list[:i], ofOtherServer)
	if result.Replaced {
		due = state.endFor(stored.list[i].End).Time
	}
	done, err := m.restoreBase(ctx, stored, i, dblog.Restore{To: r.To, DSNFile: r.DSNFile, At: r.At, Needs: state.endFor(due).Position}, p)
	if err != nil {
		return Restored{}, err
	}
	result.Start, result.Events, result.Unlogged = done.Start, done.Events, done.Unlogged
	result.Unproven, result.Unmapped, result.Warnings = done.Unproven, done.Unmapped, done.Warnings
	result.check(done, due, state)
	result.Inexact = joinReasons(known.inexactBetween(stored.list[i].Start(), orLatest(r.At)), stored.list[i].Inexact, done.Inexact)
	return Restored{Database: result}, nil
}

// joinReasons joins reasons, each of which may be empty.
func joinReasons(all ...string) string {
	return strings.Join(slices.DeleteFunc(all, func(reason string) bool { return reason == "" }), "; ")
}

// stateFor returns s, or no state if the last base backup before a time belongs to a state that was lost.
func stateFor(at time.Time, points []backup.Point, s State) State {
	i := slices.IndexFunc(points, func(p backup.Point) bool { return !p.End.After(at) })
	if at.IsZero() {
		i = backup.Latest(points)
	}
	if i >= 0 && points[i].End.Before(s.LogKnown) {
		return State{}
	}
	return s
}

// chooseBase returns the index of the latest base backup that the request permits, and that leads to its state.
func (m databaseMethod) chooseBase(r RestoreRequest, points []backup.Point, ranges []Range, lines dblog.Timelines) (int, error) {
	if err := checkTime(ranges, lines.Outages(), r.At); err != nil && !r.At.IsZero() && r.Base.IsZero() { // a gap may have an inexact log
		return 0, fmt.Errorf("can't restore %s to %s: %w", m.Name, r.At.UTC().Format(time.DateTime), err)
	}
	latest := r.At.IsZero() && r.Base.IsZero()
	limit, baseLimit := orLatest(r.At), orLatest(r.Base)
	var permitted []int
	for i, p := range points {
		// A base backup can't restore a time before its end.
		endsInTime := r.At.IsZero() || !p.End.After(limit)
		if latest || endsInTime && !p.End.After(baseLimit) {
			permitted = append(permitted, i)
		}
	}
	if len(permitted) == 0 {
		return 0, m.noPointBefore(slices.MinFunc([]time.Time{limit, baseLimit}, time.Time.Compare))
	}
	avoided := func(i int) bool { return points[i].Damage != "" || latest && ofOtherServer(points[i]) }
	if others := slices.DeleteFunc(slices.Clone(permitted), avoided); len(others) > 0 && r.Base.IsZero() {
		permitted = others
	}
	if latest { // a clock may have been wrong
		slices.SortStableFunc(permitted, func(a, b int) int { return cmp.Compare(points[b].Serial, points[a].Serial) })
	}
	return m.ancestor(points, permitted, lines, r.At)
}

// restoreBase restores base backup i and the log after it. It completes r.
func (m databaseMethod) restoreBase(ctx context.Context, stored storedPoints, i int, r dblog.Restore, p *meter.Progress) (done dblog.Replayed, err error) {
	server, err := dblog.New(m.db.Engine, dblog.Options{Log: logAt(stored.Options())})
	if err != nil {
		return done, err
	}
	base := stored.list[i]
	basePhase, logPhase := &meter.Phase{Time: base.ShownTime()}, &meter.Phase{Log: true, Time: r.At}
	basePhase.Bytes.Store(base.Size)
	p.ContinueWith(basePhase)
	content, end := stored.readBase(ctx, base, &basePhase.Progress, func() { basePhase.ContinueWith(logPhase) })
	r.Base, r.Size, r.Position = content, base.Size, base.Position
	r.Progress = func(bytes int) { logPhase.DoneBytes.Add(int64(bytes)) }
	done, err = server.Restore(ctx, r)
	damage := end()
	if err == nil || damage == nil {
		return done, err
	}
	if i+1 < len(stored.list) {
		return done, &DamagedBaseError{damage, stored.list[i+1].ShownTime()}
	}
	return done, damage
}

// readBase returns the content of a base backup, and calls copied after its last byte. The caller must call end, which returns
// the damage that has made a reader fail, or nil.
func (s storedPoints) readBase(ctx context.Context, base backup.Point, p *meter.Progress, copied func()) (_ io.Reader, end func() error) {
	content, w := io.Pipe()
	var damage error
	stop := start(ctx, func(ctx context.Context) {
		err := s.CopyFile(ctx, base, BaseName, w)
		if err == nil {
			copied()
		} else if errors.Is(err, backup.ErrDamaged) {
			damage = err
		}
		w.CloseWithError(err)
	})
	return meter.NewLimiter(0).Reader(ctx, content, &p.DoneBytes), func() error {
		_ = content.Close()
		stop()
		return damage
	}
}

// state returns the state of the dataset at a target. It is empty if it is lost or can't be trusted. It also sets the
// Damage of the recovery points that the last verification has named.
func (m pointMethod) state(ctx context.Context, stored storedPoints) (State, error) {
	s, err := m.storedState(ctx, stored)
	if m.asOf.IsZero() { // an earlier view lacks the later recovery points
		s.PointState = m.withLosses(ctx, stored, s.PointState)
	}
	s.Damage.mark(stored.list)
	return s.withTrimmed(stored.list).withGaps(s.Damage.gaps()...), err
}

func (m pointMethod) storedState(ctx context.Context, stored storedPoints) (State, error) {
	if !m.asOf.IsZero() {
		return m.formerState(ctx, stored)
	}
	j := newJob(Config{}, m.Dataset, stored.target, slog.New(slog.DiscardHandler))
	if err := j.readLease(ctx); err != nil && !errors.Is(err, store.ErrUntrusted) {
		return State{}, err
	}
	if stored.target.locked() && len(j.state.logEnds()) == 0 { // a repair brings the log back, but not the control record
		if noted, err := m.withLogNote(ctx, stored, j.state); err == nil {
			return noted, nil
		}
	}
	return j.state, nil
}

// logEnds returns the end of each part of the log, the earliest first.
func (s State) logEnds() []dblog.Mark {
	complete := s.storedEnd()
	if s.Base.After(complete.Time) { // the log after the gap is stored at least so far
		complete = dblog.Mark{Time: s.Base}
	}
	if complete.Time.IsZero() {
		return nil
	}
	return append(slices.Clone(s.LogEnds), complete)
}

// ranges joins the base backups that the same part of the log continues. The points begin with the latest, and the ranges
// with the earliest.
func ranges(points []backup.Point, s State) []Range {
	var all []Range
	ends := s.logEnds()
	for _, p := range slices.Backward(points) {
		i := slices.IndexFunc(ends, func(end dblog.Mark) bool { return p.End.Before(end.Time) })
		if i < 0 || p.End.Before(s.LogKnown) { // its log is not stored yet, or may have gaps
			continue
		}
		if s.inexactBetween(p.Start(), p.End) != "" || p.Damage != "" {
			continue
		}
		if len(all) == 0 || all[len(all)-1].To != ends[i].Time {
			all = append(all, Range{p.End, ends[i].Time})
		}
	}
	return all
}

// withoutOutages returns ranges without some periods. The log continues through them, so they need no new base backup.
func withoutOutages(all []Range, outages []dblog.Outage) []Range {
	for _, o := range outages {
		if i := slices.IndexFunc(all, func(r Range) bool { return !r.From.After(o.From) && r.To.After(o.From) }); i >= 0 {
			all = slices.Concat(all[:i], []Range{{all[i].From, o.From}, {o.To, latest(o.To, all[i].To)}}, all[i+1:])
		}
	}
	return all
}

// checkTime is checkRange, and also refuses a time in an outage. The ranges may not reach that yet.
func checkTime(all []Range, outages []dblog.Outage, at time.Time) error {
	err := checkRange(all, at)
	for _, o := range outages {
		err = cmp.Or(err, checkRange([]Range{{To: o.From}, {o.To, o.To}}, at))
	}
	return err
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

// intoRange returns the beginning of a range for a whole second that misses it only because that was rounded for printing.
// It returns other times unchanged: the second after the end of a range may have lost commits.
func intoRange(all []Range, at time.Time) time.Time {
	if at.Nanosecond() != 0 || checkRange(all, at) == nil {
		return at
	}
	for _, r := range all {
		if at.Sub(r.From).Abs() < time.Second {
			return r.From
		}
	}
	return at
}

func (r Range) String() string {
	if r.first() > r.last() { // it has no whole second
		return backup.FormatTime(r.From) + " to " + backup.FormatTime(r.To)
	}
	return r.first() + " to " + r.last()
}

// first and last return whole seconds in UTC inside of the range.
func (r Range) first() string { return r.From.Add(time.Second - 1).UTC().Format(time.DateTime) }
func (r Range) last() string  { return r.To.UTC().Format(time.DateTime) }
