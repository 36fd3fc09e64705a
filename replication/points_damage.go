package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Damage is the result of a verification that has found damage at a target. It is a part of the state, because a damaged
// repository may accept no marks. It is never changed in place. Its methods accept nil.
type Damage struct {
	Found time.Time `json:"found"`
	// Objects are some of the damaged objects in the store, and Repaired reports that some were stored again.
	Objects  []string `json:"objects,omitempty"`
	Repaired bool     `json:"repaired,omitempty"`
	// Points are the recovery points that can't be restored completely, the latest first.
	Points []DamagedPoint `json:"points,omitempty"`
	// Gaps are the periods that can't be restored although the log should have them, the earliest first.
	Gaps []Gap `json:"gaps,omitempty"`
	// Unusable reports that the repository takes no further backups.
	Unusable bool `json:"unusable,omitempty"`
	// Accepted reports that an operator has ended the alarm.
	Accepted bool `json:"accepted,omitempty"`
}

// DamagedPoint is a recovery point with its backup.Point.Damage.
type DamagedPoint struct {
	Time  time.Time `json:"time"`
	Shown time.Time `json:"shown"`
	Cause string    `json:"cause,omitempty"`
	// WithLog reports that the log after this base backup continues no earlier one.
	WithLog bool `json:"with_log,omitempty"`
}

// Gap is the period after the last restorable time of a log.
type Gap struct {
	dblog.Mark
	Until time.Time `json:"until,omitzero"` // the next restorable time; zero if there is none
}

const (
	lostCause  = "it is lost"
	latestLost = "the latest recovery point is lost"
	// The state is written every few seconds, so its lists have limits.
	mostDamagedObjects, mostDamagedPoints, longestCatalog = 20, 500, 500
)

// open reports whether there is damage that no operator has accepted.
func (d *Damage) open() bool { return d != nil && !d.Accepted }

func (d *Damage) accepted() *Damage {
	if d == nil {
		return nil
	}
	known := *d
	known.Accepted = true
	return &known
}

// brief returns the damage for the reports to other nodes, with only the first causes.
func (d *Damage) brief() *Damage {
	const mostCauses = 20
	if d == nil || len(d.Points) <= mostCauses {
		return d
	}
	short := *d
	short.Points = slices.Clone(d.Points)
	for i := mostCauses; i < len(short.Points); i++ {
		short.Points[i].Cause = ""
	}
	return &short
}

// of returns the damage of the recovery point with a time, or "".
func (d *Damage) of(at time.Time) string {
	for _, p := range cmp.Or(d, &Damage{}).Points {
		if p.Time.Equal(at) {
			return p.Cause
		}
	}
	return ""
}

// mark sets the Damage of recovery points. One that was lost and is listed again has returned.
func (d *Damage) mark(points []backup.Point) {
	for i, p := range points {
		if cause := d.of(p.Time); cause != "" && cause != lostCause {
			points[i].Damage, points[i].Verified = cause, false
		}
	}
}

// lostPoints returns the shown times of the lost recovery points that are not among points.
func (s PointState) lostPoints(points []backup.Point) (times []time.Time) {
	listed := func(t time.Time) bool {
		return slices.ContainsFunc(points, func(p backup.Point) bool { return p.Time.Equal(t) })
	}
	// While the latest point is lost, runs are blocked before they verify or expire any. So only the catalog names the losses.
	for _, t := range s.Catalog {
		if s.Lost && !listed(t) && s.Damage.of(t) != lostCause {
			times = append(times, backup.Point{Time: t}.ShownTime())
		}
	}
	for _, p := range cmp.Or(s.Damage, &Damage{}).Points {
		if p.Cause == lostCause && !listed(p.Time) {
			times = append(times, p.Shown)
		}
	}
	return times
}

// lostAfter names a lost recovery point that a time would have selected instead of a listed one; "" if there is none.
// The zero time selects the latest.
func (s PointState) lostAfter(points []backup.Point, selected backup.Point, at time.Time) string {
	for _, lost := range s.lostPoints(points) {
		if lost.After(selected.ShownTime()) && (at.IsZero() || !lost.After(at)) {
			return "the recovery point " + backup.FormatTime(lost) + " is lost"
		}
	}
	// Stored alone proves nothing: a backup may have ended after the listing.
	if at.IsZero() && s.Lost && s.Stored > selected.Serial {
		return latestLost
	}
	return ""
}

// withLosses returns a state with the losses that no run has noticed yet. The recovery points were listed before the
// state was read.
func (m pointMethod) withLosses(ctx context.Context, stored storedPoints, s PointState) PointState {
	missing := func(points []backup.Point) []backup.Point {
		known := func(p backup.Point) bool { return s.Damage.of(p.Time) == lostCause }
		return slices.DeleteFunc(m.Points.Retention.Missing(points, s.Catalog, time.Now()), known)
	}
	lacksLatest := func(points []backup.Point) bool {
		return s.Stored > 0 && !slices.ContainsFunc(points, func(p backup.Point) bool { return p.Serial >= s.Stored })
	}
	complete := !lacksLatest(stored.list) && len(missing(stored.list)) == 0
	if complete || s.Lost {
		return s
	}
	// A backup may have ended after the listing, so only a later listing proves a loss.
	again, err := m.open(ctx, stored.target.Name, nil)
	if err != nil {
		return s // a damaged list has its own warning
	}
	defer again.Close()
	damage := *cmp.Or(s.Damage, &Damage{})
	for _, p := range missing(again.list) {
		damage.Points = append(slices.Clip(damage.Points), DamagedPoint{Time: p.Time, Shown: p.ShownTime(), Cause: lostCause})
	}
	s.Lost, s.Damage = lacksLatest(again.list), &damage
	return s
}

// lostError offers the selected recovery point in place of a result of lostAfter.
func lostError(lost string, selected backup.Point) error {
	return fmt.Errorf("%s: restore to %s", lost, backup.FormatTime(selected.ShownTime()))
}

func (d *Damage) gaps() []dblog.Mark {
	return words.Each(cmp.Or(d, &Damage{}).Gaps, func(g Gap) dblog.Mark { return g.Mark })
}

// covers reports whether later damage has nothing new.
func (d *Damage) covers(later Damage) bool {
	if d == nil {
		return false
	}
	newObject := func(key string) bool { return !slices.Contains(d.Objects, key) }
	newPoint := func(p DamagedPoint) bool { return d.of(p.Time) == "" }
	newGap := func(g Gap) bool {
		return !slices.ContainsFunc(d.Gaps, func(known Gap) bool { return known.Position == g.Position })
	}
	return !slices.ContainsFunc(later.Objects, newObject) &&
		!slices.ContainsFunc(later.Points, newPoint) &&
		!slices.ContainsFunc(later.Gaps, newGap)
}

// explains reports whether the damage has all damaged recovery points among some, and some gaps.
func (d *Damage) explains(points []backup.Point, gaps []dblog.Mark) bool {
	newPoint := func(p backup.Point) bool { return p.Damage != "" && d.of(p.Time) == "" }
	newGap := func(m dblog.Mark) bool {
		within := func(g Gap) bool { return !m.Time.Before(g.Time) && (g.Until.IsZero() || m.Time.Before(g.Until)) }
		return d == nil || !slices.ContainsFunc(d.Gaps, within)
	}
	return !slices.ContainsFunc(points, newPoint) && !slices.ContainsFunc(gaps, newGap)
}

// String returns a summary, such as "2 recovery points and 1 period of the log can't be restored".
func (d *Damage) String() string {
	var states []string
	if len(d.Points) > 0 {
		states = append(states, words.Count(len(d.Points), "recovery point"))
	}
	if len(d.Gaps) > 0 {
		states = append(states, words.Count(len(d.Gaps), "period")+" of the log")
	}
	switch {
	case len(states) > 0:
		return words.And(states) + " can't be restored"
	case d.Repaired:
		return "the store had damaged data, which is stored again"
	}
	return "the store has damaged objects, which no state needs"
}

// Lines returns a line for each damaged object, and for each state that can't be restored.
func (d *Damage) Lines() []string {
	lines := words.Each(d.Objects, func(key string) string { return "damaged or missing: " + key })
	for _, p := range d.Points {
		states := "recovery point " + backup.FormatTime(p.Shown)
		if p.WithLog {
			states += ", and the times until the next one"
		}
		lines = append(lines, states+": "+cmp.Or(p.Cause, "it is damaged"))
	}
	for _, g := range d.Gaps {
		until := ""
		if !g.Until.IsZero() {
			until = " and before " + Range{From: g.Until}.first()
		}
		lines = append(lines, fmt.Sprintf("the times after %s%s: the log has a gap at %s", utcSecond(g.Time), until, g.Position))
	}
	if d.Repaired {
		lines = append(lines, "the data that the source still has is stored again")
	}
	return lines
}

// DamageAdvice returns the next steps after a verification has found damage.
func (s Status) DamageAdvice() string {
	otherwise := "accept the loss with '" + s.AcceptCommand() + "'"
	if s.Damage != nil && s.Damage.Unusable {
		otherwise = `name another folder in "to"`
	}
	return fmt.Sprintf("Check the disks of %s. Bring the objects back and run 'pharos backup verify %s', or %s", s.Target, s.Dataset, otherwise)
}

// damageAlarm returns the alarm about the result of a verification, or the zero value.
func (s Status) damageAlarm() policy.AlarmStatus {
	if !s.Damage.open() || s.Versions.Hidden != nil {
		return policy.AlarmStatus{}
	}
	return policy.AlarmStatus{
		Code: policy.AlarmCopyUnverified, Stage: 1, Since: s.Damage.Found,
		Title:  fmt.Sprintf("backups of %s in %s are damaged", s.Dataset, s.Target),
		Reason: s.Damage.String(),
		Remedy: s.DamageAdvice(),
	}
}

// sharesDamage reports whether a new recovery point lacks data of a damaged one. The index keeps the lost blocks of earlier
// points, so a backup does not store them again if the source gets them back.
func (r *pointRun) sharesDamage(ctx context.Context, point backup.Point) bool {
	damage := r.job.status().Damage
	return damage != nil && len(damage.Points) > 0 && errors.Is(r.points.Check(ctx, point), backup.ErrDamaged)
}

// verify reads all recovery points back, repairs the new one, and notes the damage in the state. failure is the error of
// the backup, which damage may have caused: the earlier recovery points are verified then too.
func (m pointMethod) verify(ctx context.Context, r *pointRun, source pointSource, point backup.Point, failure error) (backup.Point, error) {
	const mostRepairs = 3 // a lost list hides the damage below it, and a disk has two levels of lists
	o, err := m.options(r.home.Place)
	if err != nil || ctx.Err() != nil || r.job.status().Versions.Hidden != nil {
		return point, cmp.Or(failure, err, ctx.Err())
	}
	verification, damage := backup.NewVerification(o, r.progress), Damage{Found: time.Now().UTC()}
	full := *r
	full.full = true
	for repairs := 0; ; repairs++ {
		found, err := verification.Run(ctx)
		if unreadable := errors.Is(err, backup.ErrNone) || errors.Is(err, backup.ErrDamaged); err != nil && !unreadable {
			return point, cmp.Or(failure, err)
		}
		damage.Objects = append(damage.Objects, found.Objects...)
		if failure = cmp.Or(failure, err); failure == nil {
			failure = r.points.Record(ctx, found)
		}
		i := slices.IndexFunc(found.Points, func(p backup.Point) bool { return p.Time.Equal(point.Time) })
		if failure == nil && i >= 0 && found.Points[i].Damage != "" {
			if repairs < mostRepairs {
				point, failure = source.backup(ctx, &full) // it stores the damaged blocks again
				damage.Repaired = damage.Repaired || failure == nil
				continue
			}
			failure = fmt.Errorf("%w: %s", backup.ErrDamaged, found.Points[i].Damage)
		}
		damage.Unusable = errors.Is(failure, backup.ErrDamaged)
		return point, cmp.Or(failure, m.noteDamage(ctx, r, o, found.Points, damage))
	}
}

// noteDamage completes the damage of a verification with the states that can't be restored, and puts it into the state.
func (m pointMethod) noteDamage(ctx context.Context, r *pointRun, o backup.Options, points []backup.Point, damage Damage) error {
	m.date(points)
	if db, is := m.Dataset.method().(databaseMethod); is && len(points) > 0 {
		if err := db.verifyLog(ctx, r, logAt(o), points, &damage); err != nil {
			return err
		}
	}
	restorable := ranges(points, r.job.status().withTrimmed(points).withGaps(damage.gaps()...))
	for _, p := range m.withMissing(r.job, points) {
		if p.Damage != "" && len(damage.Points) < mostDamagedPoints {
			continues := slices.ContainsFunc(restorable, func(r Range) bool { return r.From.Before(p.End) && r.To.After(p.End) })
			withLog := m.traits().hasLog && !p.Trimmed(points) && !continues
			damage.Points = append(damage.Points, DamagedPoint{p.Time, p.ShownTime(), fmt.Sprintf("%.200s", p.Damage), withLog})
		}
	}
	damage.Objects = words.Unique(damage.Objects)
	damage.Objects = damage.Objects[:min(len(damage.Objects), mostDamagedObjects)]
	r.job.report(func(s *State) {
		damage.Accepted = !s.Damage.open() && s.Damage.covers(damage)
		s.Damage = &damage
		if len(damage.Objects)+len(damage.Points)+len(damage.Gaps) == 0 {
			s.Damage = nil
		}
		r.damaged = s.Damage.open()
	})
	if r.damaged {
		r.job.log.Error("the store has damaged backups", "damage", damage.Lines())
	}
	return nil
}

// verifyLog reads the log that the base backups need, and adds its damage. It sets the Damage of those that lack their own log.
func (m databaseMethod) verifyLog(ctx context.Context, r *pointRun, log dblog.Log, points []backup.Point, damage *Damage) error {
	pieces, err := log.Verify(ctx, neededLog(points), func(bytes int64) { r.progress.Advance(int(bytes)) })
	if err != nil {
		return err
	}
	damage.Objects = append(damage.Objects, words.Each(pieces, log.KeyOf)...)
	gaps, err := m.allGaps(ctx, r.job.status().State, log, points, pieces)
	for _, mark := range slices.Backward(gaps) {
		gap := Gap{Mark: mark}
		for _, p := range points {
			if p.Damage == "" && p.End.After(mark.Time) {
				gap.Until = p.End
			}
		}
		damage.Gaps = append(damage.Gaps, gap)
	}
	return err
}

// withMissing returns dated recovery points together with those of the catalog that are lost.
func (m pointMethod) withMissing(j *job, points []backup.Point) []backup.Point {
	j.mu.Lock()
	catalog := j.state.Catalog
	j.mu.Unlock()
	now, _ := j.clock.Now()
	all := slices.Clone(points)
	for _, p := range m.Points.Retention.Missing(points, catalog, now) {
		p.Damage = lostCause
		all = append(all, p)
	}
	slices.SortFunc(all, func(a, b backup.Point) int { return b.Time.Compare(a.Time) })
	m.date(all)
	return all
}

// expireListed deletes the expired recovery points, and notes the others in the catalog. It forgets the damage of expired states.
func (m pointMethod) expireListed(ctx context.Context, r *pointRun, source pointSource) error {
	before, err := r.points.Points(ctx)
	if err != nil {
		return err
	}
	m.date(before)
	lost := slices.DeleteFunc(m.withMissing(r.job, before), func(p backup.Point) bool { return p.Damage == "" })
	r.missesObjects = !r.job.status().Damage.explains(lost, nil)
	expired := source.expire(ctx, r)
	left, err := r.points.Points(ctx)
	m.date(left)
	if err != nil || len(left) == 0 {
		return cmp.Or(expired, err)
	}
	catalog := words.Each(append(left, lost...), func(p backup.Point) time.Time { return p.Time.UTC() })
	slices.SortFunc(catalog, func(a, b time.Time) int { return b.Compare(a) })
	r.job.report(func(s *State) {
		s.Catalog, s.Damage = catalog[:min(len(catalog), longestCatalog)], s.Damage.within(catalog)
	})
	return expired
}

// within returns the damage without the expired states, once it is accepted. The catalog begins with the latest.
func (d *Damage) within(catalog []time.Time) *Damage {
	if d == nil || d.open() || len(d.Points)+len(d.Gaps) == 0 {
		return d
	}
	left := *d
	left.Points = slices.DeleteFunc(slices.Clone(d.Points), func(p DamagedPoint) bool { return !slices.ContainsFunc(catalog, p.Time.Equal) })
	left.Gaps = slices.DeleteFunc(slices.Clone(d.Gaps), func(g Gap) bool { return g.Time.Before(catalog[len(catalog)-1]) })
	if len(left.Points)+len(left.Gaps) == 0 {
		return nil
	}
	return &left
}
