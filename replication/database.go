package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Database is a source whose log is streamed between the base backups.
type Database struct {
	Name   string
	Engine database.Engine
	Logins []database.Login // one for each member; its user may replicate
	Sites  []string         // of the Logins
	// SlotLimit is the log in bytes that is retained while the store is unreachable.
	SlotLimit uint64
	// InexactTables are the tables, as DATABASE.TABLE, whose base backups may be inexact without a warning.
	InexactTables []string
}

// DatabaseName returns the name of the database that is the source, or "" if that is no database.
func (d Dataset) DatabaseName() string {
	if m, is := d.method().(databaseMethod); is {
		return m.db.Name
	}
	return ""
}

// BaseName is the name of the base backup in a recovery point.
const BaseName = "base.tar"

// The folders of a database at a target.
const baseFolder, logFolder = "base/", "log/"

// databaseMethod stores base backups as recovery points, and the log all the time.
type databaseMethod struct {
	pointMethod
	db Database
}

// LogState is the part of a State that only databases have.
type LogState struct {
	// Base is the end of the first base backup of a database since which its log has no gap; zero if there is none.
	Base     time.Time `json:"base,omitzero"`
	LogError string    `json:"log_error,omitempty"` // the reason why the log is not stored
	// NoPrimary is the reason why the primary of a database is not known; empty if it is.
	NoPrimary string `json:"no_primary,omitempty"`
	// LogBlocked reports that the log is not stored until an operator changes a setting of the server.
	LogBlocked bool `json:"log_blocked,omitempty"`
	// Inexact is the reason why the log that is stored now may not restore the database exactly; empty if it does.
	Inexact string `json:"inexact,omitempty"`
	// InexactLogs are the periods in which Inexact was set, the earliest first.
	InexactLogs []InexactLog `json:"inexact_logs,omitempty"`
	// LogSettings are those of the server whose log was stored last: see dblog.Options.KeepSettings.
	LogSettings string `json:"log_settings,omitempty"`
	// TablesAtRisk names the tables that the last base backup may not have exactly. They do no harm to the log.
	TablesAtRisk string `json:"tables_at_risk,omitempty"`
	// LogPosition is the position up to which a restore must find the log to be complete to State.CompleteTo.
	LogPosition string `json:"log_position,omitempty"`
	// LogEnds are the marks before which the log is complete until its next gap. If Base is zero, the last gap continues.
	LogEnds []dblog.Mark `json:"log_ends,omitempty"`
	// LogKnown is the time from which LogEnds has all gaps. Earlier base backups belong to a state that was lost.
	LogKnown time.Time `json:"log_known,omitzero"`
	// Fenced is the last mark of the log of a primary that did not accept writes.
	Fenced    dblog.Mark `json:"fenced,omitzero"`
	LogSource LogSource  `json:"log_source,omitzero"`
}

// InexactLog is a period in which the log was stored, but may not restore the database exactly.
type InexactLog struct {
	From   time.Time `json:"from,omitzero"` // zero if the log was never exact before
	To     time.Time `json:"to,omitzero"`   // zero while the period continues
	Reason string    `json:"reason"`
}

// setInexact begins or continues an inexact period of the log, or ends it for an empty reason. It is a gap then.
func (s *State) setInexact(reason string, now time.Time) {
	period, earlier := InexactLog{From: s.CompleteTo, Reason: cmp.Or(reason, s.Inexact)}, s.InexactLogs
	if n := len(earlier); n > 0 && earlier[n-1].From.Equal(period.From) { // the log was never complete in between
		earlier = earlier[:n-1]
	}
	s.Inexact = reason
	if reason == "" {
		period.To = now
		s.loseLog()
	}
	s.InexactLogs = append(slices.Clone(earlier), period)
}

// inexactBetween returns the reason why a replay of the log between two times may not be exact, or "".
func (s LogState) inexactBetween(from, to time.Time) string {
	for _, period := range s.InexactLogs {
		if to.After(period.From) && (period.To.IsZero() || from.Before(period.To)) {
			return period.Reason
		}
	}
	return ""
}

// startLog notes that the log is being stored. A base backup is due if it was blocked, or if it failed and there is none.
func (s *State) startLog() {
	s.LogError, s.LogBlocked = "", false
	if s.Condition == Blocked || s.Condition == Failing && s.Base.IsZero() {
		s.Condition = Waiting
	}
}

// finishBase notes a complete base backup, and forgets the gaps before the start of the oldest base backup.
func (s *State) finishBase(oldest time.Time) {
	s.InexactLogs = slices.DeleteFunc(slices.Clone(s.InexactLogs), func(l InexactLog) bool { return !l.To.IsZero() && oldest.After(l.To) })
	if n := len(s.InexactLogs); n > 0 && s.InexactLogs[n-1].To.After(s.Started) {
		return // it needs a part of an inexact log, so another base backup follows
	}
	if s.Base.IsZero() && len(s.LogEnds) == 0 {
		s.LogKnown = s.Started
	}
	s.Base = cmp.Or(s.Base, time.Now())
	s.LogEnds = slices.DeleteFunc(slices.Clone(s.LogEnds), func(end dblog.Mark) bool { return oldest.After(end.Time) })
}

// loseLog notes a gap in the log of a database. A new base backup is needed.
func (s *State) loseLog() {
	if !s.Base.IsZero() && !s.CompleteTo.IsZero() {
		s.LogEnds = append(slices.Clone(s.LogEnds), s.storedEnd())
	}
	s.Base = time.Time{}
}

// LostLog returns the time at which a gap in the log of a database begins that no base backup has ended yet, or zero.
func (s LogState) LostLog() time.Time {
	if !s.Base.IsZero() || len(s.LogEnds) == 0 {
		return time.Time{}
	}
	return s.LogEnds[len(s.LogEnds)-1].Time
}

func (m databaseMethod) own(ctx context.Context, j *job, home target) bool {
	log := logCopy{j, m, home.Place}
	defer start(ctx, log.followPrimary)()
	defer start(ctx, log.keepMerged)()
	defer start(ctx, func(ctx context.Context) { m.watchRepository(ctx, j, home.Place) })()
	defer start(ctx, func(ctx context.Context) { m.keepLocks(ctx, j, home) })()
	return j.work(ctx, home, func(int) bool { // another node may reach the restored member
		return log.awaited(ctx) != "" && len(j.cfg.Eligible(j.dataset, j.target)) > 1
	})
}

// due starts a base backup at once if the log continues none.
func (m databaseMethod) due(s State, failures int) (time.Time, bool) {
	if s.Base.IsZero() && failures == 0 {
		return time.Time{}, false
	}
	return m.pointMethod.due(s, failures)
}

// run makes a base backup. The log determines the time to which the copy is complete.
func (m databaseMethod) run(ctx context.Context, j *job, r request, p *meter.Progress) result {
	if r.accept {
		// The return of a former primary interrupts this run if it is noticed late, and the next run accepts nothing.
		whole := context.WithoutCancel(ctx)
		logCopy{job: j, method: m}.acceptFormer(whole, database.Observe(whole, m.db.Engine, m.db.Logins))
	}
	return m.makeBase(ctx, &pointRun{request: r, job: j, progress: p}, m)
}

// makeBase is makePoint for a source with a log.
func (m databaseMethod) makeBase(ctx context.Context, run *pointRun, source pointSource) result {
	res := m.makePoint(ctx, run, source)
	res.completeTo = time.Time{}
	updatePoints := res.update
	res.retryBlocked, res.update = true, func(s *State) {
		updatePoints(s)
		if res.err == nil {
			s.finishBase(run.oldest)
		}
	}
	return res
}

// logAt returns the log of a database, which is stored beside its base backups.
func logAt(base backup.Options) dblog.Log {
	return dblog.Log{Store: base.Store, Prefix: strings.TrimSuffix(base.Prefix, baseFolder) + logFolder, Key: base.Key, Dataset: base.Dataset}
}

// server returns the member of a login, for the copy that a job makes. It completes the options.
func (m databaseMethod) server(j *job, login database.Login, o dblog.Options) (_ dblog.Server, err error) {
	o.DSN, err = m.db.Engine.DSN(login)
	if err != nil {
		return nil, err
	}
	o.Dataset, o.Target, o.Folder, o.Limit = m.Name, j.target.Name, j.cfg.Folder, m.db.SlotLimit
	o.InexactTables = m.db.InexactTables
	return dblog.New(m.db.Engine, o)
}

// backup makes a base backup of the primary.
func (m databaseMethod) backup(ctx context.Context, r *pointRun) (backup.Point, error) {
	primary, err := logCopy{job: r.job, method: m}.primary(ctx, database.Observe(ctx, m.db.Engine, m.db.Logins))
	if r.accept && errors.Is(err, errReplaced) {
		r.job.report(func(s *State) { s.LogSource.Since = time.Now() }) // later than the order of the restore
	} else if err != nil {
		return backup.Point{}, fmt.Errorf("database %s: %w", m.db.Name, err)
	}
	server, err := m.server(r.job, primary.Login, dblog.Options{Log: logAt(r.points.Options()), Last: r.job.status().storedEnd()})
	if err != nil {
		return backup.Point{}, err
	}
	base, err := server.StartBaseBackup(ctx)
	if errors.Is(err, dblog.ErrSynchronous) {
		err = &objects.BlockedError{Reason: err.Error()}
	}
	if err != nil {
		return backup.Point{}, err
	}
	defer func() { _ = base.Close() }()
	if base.Server != "" {
		base.Server = primary.Name + " " + base.Server
	}
	return m.storeBase(ctx, r, base)
}

// storeBase makes a recovery point of a base backup, once its log is stored.
func (m databaseMethod) storeBase(ctx context.Context, r *pointRun, base *dblog.BaseBackup) (backup.Point, error) {
	var note backup.LogNote
	source := backup.Output(BaseName, base, base.Position, func(ctx context.Context) (err error) {
		note.CompleteAt, err = r.job.waitForLog(ctx, logAt(r.points.Options()), base)
		if err == nil {
			note.LogFrom, err = r.points.NextLogFrom(ctx, m.Points.Retention, r.job.status().Branches)
		}
		return err
	})
	source.Method, source.Version, source.Server, source.Inexact = base.Method, base.Version, base.Server, base.Inexact
	source.ServerNeeds, source.Transactions, source.Tables = base.ServerNeeds, base.Origin.Transactions, base.Tables
	source.TableKeys = base.TableKeys
	if !base.Origin.Restored && !r.accept {
		// After a restore or another branch of the log, only the size may change freely.
		source.MaxChange = new(1.0)
	}
	source.Replaces = func(h backup.History) bool { return m.replaces(base, h, r.job.status().State) }
	source.Log = func() (string, backup.LogNote) { return base.EndPosition(), note }
	point, err := r.store(ctx, source)
	if err == nil {
		r.job.report(func(s *State) { s.TablesAtRisk = base.Inexact })
	}
	return point, err
}

// waitForLog returns when the log that a base backup needs is stored, however far that is behind: the status has the reason.
// It fails if the log has passed the backup with a gap. completeAt is that of backup.LogNote.
func (j *job) waitForLog(ctx context.Context, log dblog.Log, base *dblog.BaseBackup) (completeAt string, _ error) {
	const markTime = 5 * time.Second // for which a stored log waits for the mark of a server that may be lost
	ended := time.Now()
	var covered, listed time.Time
	for {
		j.mu.Lock()
		mark, broken := j.logMark, j.state.NoPrimary+j.state.LogError != ""
		j.mu.Unlock()
		passed := mark.Time.After(ended)
		// Each listing is as long as the backup was, so they get rarer.
		listingDue := listed.IsZero() || time.Since(listed) > time.Second+listed.Sub(ended)/8
		if covered.IsZero() && (passed || listingDue) {
			there, err := log.Covers(ctx, cmp.Or(base.EndsIn, base.Position), base.End)
			if listed = time.Now(); err != nil {
				return "", err
			} else if there {
				covered = listed
			}
		}
		switch {
		case passed && covered.IsZero():
			return "", errors.New("the base backup can't be restored, because its log has a gap")
		case passed:
			return mark.Position, nil
		case broken && !covered.IsZero() && time.Since(covered) > markTime:
			return "", nil
		case !supervise.Sleep(ctx, 100*time.Millisecond):
			return "", ctx.Err()
		}
	}
}

// expire deletes the expired base backups, and the log that the others do not need.
func (m databaseMethod) expire(ctx context.Context, r *pointRun) error {
	before, err := r.points.Points(ctx)
	if err != nil {
		return err
	}
	m.date(before)
	state := r.job.status().State
	unknown, err := m.allGaps(ctx, state, logAt(r.points.Options()), before, nil) // the base backup after a lost piece must stay
	if err != nil {
		return err
	}
	r.missesObjects = r.missesObjects || !state.Damage.explains(before, unknown)
	expired := r.points.Expire(ctx, m.Points.Retention, state.withGaps(unknown...).gaps()...)
	if expired != nil && !errors.Is(expired, backup.ErrNotFreed) {
		return expired
	}
	all, err := r.points.Points(ctx)
	if err != nil || len(all) == 0 {
		return err
	}
	r.oldest = all[len(all)-1].Start()
	return cmp.Or(logAt(r.points.Options()).Trim(ctx, neededLog(all)), expired)
}

// gaps returns the times after which a restore needs a later base backup.
func (s State) gaps() []time.Time {
	all := append(slices.Clone(s.Branches), s.LogKnown)
	for _, end := range slices.Concat(s.LogEnds, s.Damage.gaps()) {
		all = append(all, end.Time)
	}
	for _, period := range s.InexactLogs {
		all = append(all, period.To)
	}
	return all
}

// neededLog returns the part of the log that base backups need. The earliest position is not always that of the
// base backup with the earliest time, because a clock may have been wrong.
func neededLog(points []backup.Point) (n dblog.Needed) {
	for _, p := range slices.SortedFunc(slices.Values(points), byPosition) {
		n.From = p.Position
		if !p.Trimmed(points) {
			break
		}
		n.Earlier = append(n.Earlier, [2]string{p.Position, p.CompleteAt})
	}
	return n
}

// withTrimmed returns the state with a gap after each base backup whose log is deleted.
func (s State) withTrimmed(points []backup.Point) State {
	for _, p := range points {
		if p.Trimmed(points) {
			s = s.withGaps(dblog.Mark{Time: p.End.Add(1), Position: p.CompleteAt})
		}
	}
	return s
}

// withGaps returns the state with more marks in LogEnds.
func (s State) withGaps(ends ...dblog.Mark) State {
	s.LogEnds = slices.Concat(s.LogEnds, ends)
	slices.SortStableFunc(s.LogEnds, func(a, b dblog.Mark) int { return a.Time.Compare(b.Time) })
	return s
}

func byPosition(a, b backup.Point) int { return cmp.Compare(a.Position, b.Position) }
