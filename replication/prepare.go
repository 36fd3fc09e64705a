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
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/exclude"
)

// MaxRestores is the number of datasets that a node restores at the same time for runs of plans, and for each drill.
const MaxRestores = 4

// Prepared describes restored data.
type Prepared struct {
	// LastCommit is that of a database; zero if its log has none. For files, it is the time of the recovery point.
	LastCommit time.Time `json:"last_commit,omitzero"`
	Size       int64     `json:"size_bytes,omitempty"`
	Files      int64     `json:"files,omitempty"` // 0 for a database
	Warnings   []string  `json:"warnings,omitempty"`
}

// warn adds a warning, unless it is empty. It is shortened, because it becomes a part of an entry.
func (p *Prepared) warn(text string) {
	if text != "" {
		p.Warnings = append(p.Warnings, fmt.Sprintf("%.300s", words.OneLine(text)))
	}
}

// FirstWarnings returns the first warnings of a restore for a record, and the number of the others.
// The node that restores must log them all.
func FirstWarnings(all []string, most int) []string {
	if len(all) <= most {
		return all
	}
	rest := words.Count(len(all)-most, "more warning") + ": see the log of the node that has restored it"
	return append(slices.Clone(all[:most]), rest)
}

// Fetch writes a state to dir, and executes nothing of it. A database then needs dblog.Replay. The recovery point of a single
// file makes dir that file. Damage and a log that ends early are errors.
//
// dir must be missing, or come from a call with the same choice. Files then continue, and a database starts again.
func (d Dataset) Fetch(ctx context.Context, c Choice, dir string, p *meter.Progress) (Prepared, error) {
	return d.fetchFor(ctx, c, dir, "", p)
}

// fetchFor is Fetch for data that a service will use at a path. That is empty in a drill, whose sandbox has one user.
func (d Dataset) fetchFor(ctx context.Context, c Choice, dir, path string, p *meter.Progress) (Prepared, error) {
	d = d.AsOf(c.AsOf)
	result, err := d.fetch(ctx, c, dir, path, p)
	return result, d.explain(ctx, c.Store, err)
}

// openChosen opens the store of a choice, and returns the index of its recovery point. The caller must close the store.
func (d Dataset) openChosen(ctx context.Context, c Choice) (stored storedPoints, i int, err error) {
	m, err := d.method().points()
	if err == nil {
		stored, err = m.open(ctx, c.Store, nil)
	}
	if err != nil {
		return stored, 0, err
	}
	if i = slices.IndexFunc(stored.list, func(p backup.Point) bool { return p.Serial == c.Serial && p.Time.Equal(c.Point) }); i < 0 {
		stored.Close()
		err = fmt.Errorf("%s no longer has the recovery point of %s: see 'pharos backup list %s'", c.Store, utcSecond(c.Point), d.Name)
	}
	return stored, i, err
}

// Try opens a state as Fetch does, and looks for all objects that it needs by their names. It writes nothing.
func (d Dataset) Try(ctx context.Context, c Choice) error {
	d = d.AsOf(c.AsOf)
	stored, i, err := d.openChosen(ctx, c)
	if err != nil {
		return d.explain(ctx, c.Store, err)
	}
	defer stored.Close()
	if db, is := d.method().(databaseMethod); is {
		_, err = db.chosenLog(ctx, stored, i, c)
	}
	if err == nil {
		err = stored.Check(ctx, stored.list[i])
	}
	return d.explain(ctx, c.Store, err)
}

// IsTransient reports whether an error only means that a store has not answered.
func IsTransient(err error) bool {
	return errors.Is(err, store.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded)
}

// IsDamage reports whether an error means that a store lacks data of a backup, or has altered it.
func IsDamage(err error) bool { return errors.Is(err, backup.ErrDamaged) }

// RecordFolder is the name of the records and the trash in a place that is also a store.
const RecordFolder = store.Folder

// Exclusion describes the files that a recovery point lacks because of exclude. It is zero if none are known.
type Exclusion struct {
	Patterns string `json:"patterns,omitzero"` // the first of them
	// Assumed reports that the recovery point has no record of them, so they are those of the present configuration.
	Assumed bool `json:"assumed,omitzero"`
}

// exclusionOf returns the files that a recovery point lacks, or the copy from which it was made.
func (d Dataset) exclusionOf(p backup.Point) Exclusion {
	patterns := p.Excluded
	if patterns == nil {
		patterns = words.Each(slices.Concat(d.Exclude, cmp.Or(d.PlacesCopy(), new(Dataset)).Exclude), exclude.Pattern.String)
	}
	if len(patterns) == 0 {
		return Exclusion{}
	}
	return Exclusion{fmt.Sprintf("%.300s", words.Some(patterns)), p.Excluded == nil}
}

// Text returns the sentence about the restore of a subject, such as a dataset, or "" if e is zero.
func (e Exclusion) Text(subject string) string {
	switch {
	case e.Patterns == "":
		return ""
	case e.Assumed:
		return fmt.Sprintf("%s may be restored without the files of exclude (%s): the backup has no record of its patterns", subject, e.Patterns)
	}
	return fmt.Sprintf("%s is restored without the files of exclude (%s)", subject, e.Patterns)
}

func (d Dataset) fetch(ctx context.Context, c Choice, dir, path string, p *meter.Progress) (Prepared, error) {
	stored, i, err := d.openChosen(ctx, c)
	if err != nil {
		return Prepared{}, err
	}
	defer stored.Close()
	if db, is := d.method().(databaseMethod); is {
		return db.fetch(ctx, stored, i, c, dir, p)
	}
	o := backup.RestoreOptions{To: dir, Overwrite: true, FinalPath: path}
	if d.PlacesCopy() != nil { // a file that looks like a copy would be deleted again, because the other stores lack it
		o.Without = store.CopyAttributes()
	}
	return fetchFiles(ctx, stored, stored.list[i], o, p)
}

// Prepare is Fetch, and makes the result ready for its service. A database is then a fenced primary.
func (d Dataset) Prepare(ctx context.Context, c Choice, dir string, p *meter.Progress) (Prepared, error) {
	result, err := d.fetchFor(ctx, c, dir, cmp.Or(d.replacedBy(dir), dir), p)
	if err != nil || !d.traits().hasLog {
		return result, err
	}
	work := p.DoneBytes.Load() // an estimate: the log, and a dump, are read once more
	if !c.Dump {
		work -= c.Size
	}
	p.Bytes.Add(work)
	warnings, err := dblog.Replay(ctx, d.Points.Database.Engine, dir, dblog.ReplayOptions{Present: d.replacedBy(dir), Progress: p.Advance})
	if err != nil {
		return Prepared{}, fmt.Errorf("apply the log of %s: %w", d.Name, err)
	}
	for _, text := range warnings {
		result.warn(text)
	}
	p.DoneBytes.Store(p.Bytes.Load())
	return result, nil
}

// replacedBy returns the path of the place beside which a directory is prepared, or "".
func (d Dataset) replacedBy(dir string) string {
	for _, place := range d.Places() {
		resolved, err := safepath.Resolve(place.Path)
		if err != nil {
			resolved = place.Path // its reader names a refused link
		}
		if strings.HasPrefix(dir, resolved+".") || strings.HasPrefix(dir, place.Path+".") {
			return resolved
		}
	}
	return ""
}

func fetchFiles(ctx context.Context, stored storedPoints, point backup.Point, o backup.RestoreOptions, p *meter.Progress) (Prepared, error) {
	files, err := stored.Restore(ctx, point, o, p)
	if err != nil {
		return Prepared{}, err
	}
	failure := func(f backup.Failure) string { return f.Path + " (" + f.Error + ")" }
	switch {
	case len(files.Damaged) > 0:
		return Prepared{}, fmt.Errorf("the recovery point of %s in %s is %w: %s", utcSecond(point.Time), stored.target.Name, backup.ErrDamaged, words.Some(files.Damaged))
	case len(files.Failed)+len(files.Conflicts) > 0:
		return Prepared{}, fmt.Errorf("can't write to %s: %s", o.To, words.Some(append(words.Each(files.Failed, failure), files.Conflicts...)))
	}
	result := Prepared{LastCommit: point.Time, Size: point.Size, Files: point.Files}
	result.warn(pointWarning(point, ""))
	if o.FinalPath != "" {
		for _, text := range files.Unmapped {
			result.warn(text)
		}
	}
	if len(files.Inexact) > 0 {
		result.warn("restored without some attributes: " + words.Some(words.Each(files.Inexact, failure)))
	}
	return result, nil
}

// chosenLog returns the state of a database, or an error if a piece of the log is missing that a choice needs.
func (m databaseMethod) chosenLog(ctx context.Context, stored storedPoints, i int, c Choice) (State, error) {
	state, _, err := m.traceLog(ctx, stored, c.Until, c.Point)
	if err != nil {
		return state, err
	}
	base := stored.list[i]
	switch end := stateFor(c.Until, stored.list, state).endFor(base.End); {
	case base.Damage != "":
		return state, fmt.Errorf("in %s, %s: see 'pharos backup list %s'", c.Store, base.DamageText(), m.Name)
	case end.Time.Before(c.Until) && end.Time.Before(state.storedEnd().Time) && !end.Time.IsZero():
		return state, fmt.Errorf("the log of %s in %s has a gap: restore to %s or earlier with --at", m.Name, c.Store, utcSecond(end.Time))
	}
	return state, nil
}

func (m databaseMethod) fetch(ctx context.Context, stored storedPoints, i int, c Choice, dir string, p *meter.Progress) (Prepared, error) {
	state, err := m.chosenLog(ctx, stored, i, c)
	if err != nil {
		return Prepared{}, err
	}
	base, known := stored.list[i], stateFor(c.Until, stored.list, state)
	p.Found(0, base.Size)
	content, end := stored.readBase(ctx, base, p, func() {})
	r := dblog.Restore{Base: content, Size: base.Size, Position: base.Position, To: dir, Progress: p.Advance, Needs: known.endFor(c.Until).Position}
	if !c.WholeLog {
		r.At = c.Until
	}
	done, err := dblog.Fetch(ctx, m.db.Engine, logAt(stored.Options()), r, m.replacedBy(dir))
	if damage := end(); err != nil {
		return Prepared{}, cmp.Or(damage, err)
	}
	size, _ := safepath.Size(ctx, dir) // it is only shown
	result := Prepared{LastCommit: done.LastCommit, Size: size}
	var log RestoredDatabase
	log.check(done, c.Until, known)
	switch log.Log {
	case LogPartial:
		return Prepared{}, fmt.Errorf("the log of %s in %s has a gap: found it up to %s, expected %s: restore to an earlier time with --at",
			m.Name, c.Store, utcSecond(latest(result.LastCommit, base.End)), utcSecond(c.Until))
	case LogUnverified:
		result.warn("the end of the log is not verified, so a gap would not be noticed: check the latest data")
	}
	result.warn(words.Prefix("the data may be inexact: ", joinReasons(state.inexactBetween(base.Start(), latest(c.Until, result.LastCommit)), base.Inexact, done.Inexact)))
	result.warn(done.Unproven)
	if done.Unlogged {
		result.warn("unlogged tables are empty")
	}
	return result, nil
}
