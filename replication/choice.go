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
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Choice is the state of a dataset that a run restores. It is small, because it is stored in the entry of the run.
type Choice struct {
	Dataset string `json:"dataset"`
	Store   string `json:"store,omitempty"`
	// Point and Serial identify the recovery point, or the base backup.
	Point  time.Time `json:"point,omitzero"`
	Serial uint64    `json:"serial,omitempty"`
	// Until is the time to which the restored data is complete.
	Until time.Time `json:"until,omitzero"`
	// CopiedTo is that of backup.Point: the files are of that earlier time, unless it is zero.
	CopiedTo time.Time `json:"copied_to,omitzero"`
	// WholeLog also restores the transactions after Until that the store has. The end of a log is published only every few
	// seconds, and by another clock than that of its commits.
	WholeLog bool `json:"whole_log,omitempty"`
	// AsOf is the time whose versions are read; zero for the current versions.
	AsOf time.Time `json:"as_of,omitzero"`
	// Warning is a reason why the state may not be the wanted state; empty if none is known.
	Warning string `json:"warning,omitempty"`
	// Behind reports that the store has a later state, which can't be restored or is not accepted. Warning says why.
	Behind bool `json:"behind,omitzero"`
	// Doubtful reports that a later state than the latest one was lost or may be hidden, although the chosen store has
	// nothing better. Warning says why. A run can only take this state, but a drill must not pass with it.
	Doubtful bool `json:"-"`
	// Excluded describes the files that the recovery point lacks.
	Excluded Exclusion `json:"excluded,omitzero"`

	// The other fields are for Destination.Obstacles.
	Size    int64  `json:"size_bytes,omitempty"`
	Holes   int64  `json:"hole_bytes,omitempty"` // the part of Size that used no space at the source
	Log     int64  `json:"log_bytes,omitzero"`   // that a restore fetches before it applies any; an estimate, and 0 if not known
	Version string `json:"version,omitempty"`    // the major version of the server
	Dump    bool   `json:"dump,omitempty"`       // the base backup is SQL
	Single  bool   `json:"single,omitempty"`     // the recovery point is one file instead of a folder
	Owners  string `json:"owners,omitempty"`     // of the files, such as "0:0 33:33"
	Key     string `json:"key,omitempty"`        // fingerprint
	// Names has the names of Owners; nil if the recovery point has none.
	Names *backup.Accounts `json:"names,omitzero"`
	// Machine is nil unless the dataset is a machine.
	Machine *machine.Needs `json:"machine,omitempty"`
	// ServerNeeds is that of backup.Point.
	ServerNeeds string `json:"server_needs,omitempty"`
	// TableKeys is that of backup.Point.
	TableKeys string `json:"table_keys,omitzero"`
	// Privileged is that of backup.Point, with spaces between the names.
	Privileged string `json:"privileged_attributes,omitzero"`

	unverified bool // the state in the store does not cover the log
}

// Equal reports whether two choices restore the same data.
func (c Choice) Equal(o Choice) bool {
	sameCopy := c.Dataset == o.Dataset && c.Store == o.Store && c.AsOf.Equal(o.AsOf)
	samePoint := c.Serial == o.Serial && c.Point.Equal(o.Point)
	sameLog := c.WholeLog == o.WholeLog && c.Until.Equal(o.Until)
	return sameCopy && samePoint && sameLog
}

// TimeError is the error of a time that can't be restored. Its text has the nearest times that can.
type TimeError struct{ error }

// Hidden returns the hidden versions that have caused the error, or nil.
func (e *TimeError) Hidden() *Hidden {
	hidden, _ := errors.AsType[*Hidden](e.error)
	return hidden
}

const (
	// chooseTimeout limits the time without progress of a store, and chooseGrace the wait for others once one is read.
	chooseTimeout, chooseGrace = time.Minute, 5 * time.Second
	// publishedWithin is the time after which the state in a store covers a commit, if the log is being stored.
	publishedWithin = 15 * time.Second
)

// Choose returns the state of each dataset at a time, or the latest state if that is zero. The newest reachable copy wins.
// Several databases get the same time, so that they fit each other. The datasets must come from Config.Find.
func Choose(ctx context.Context, datasets []Dataset, at time.Time) ([]Choice, error) {
	copies, choices, errs := make([][]pointCopy, len(datasets)), make([]Choice, len(datasets)), make([]error, len(datasets))
	var reading supervise.WaitGroup
	for i, d := range datasets {
		reading.Go(ctx, func() {
			copies[i], errs[i] = d.readCopies(ctx, at)
			if errs[i] == nil {
				choices[i], errs[i] = newestChoice(copies[i], at)
			}
			if errs[i] == nil && d.traits().onHypervisor {
				choices[i].Machine, errs[i] = d.needsOf(ctx, choices[i])
			}
		})
	}
	reading.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if at.IsZero() {
		alignLogs(copies, choices)
	}
	return choices, nil
}

// alignLogs moves the latest states of several databases to the last second that all their logs have.
func alignLogs(copies [][]pointCopy, choices []Choice) {
	logs := slices.DeleteFunc(slices.Clone(choices), func(c Choice) bool { return !c.WholeLog })
	if len(logs) < 2 {
		return
	}
	first := slices.MinFunc(logs, func(a, b Choice) int { return a.Until.Compare(b.Until) })
	if !first.AsOf.IsZero() && first.AsOf.Sub(first.Until) > time.Minute { // its log may have had nothing to store since then
		for i, c := range choices {
			if c.WholeLog && c.Dataset != first.Dataset {
				choices[i].Warning = joinReasons(c.Warning, "it may be ahead of "+first.Dataset+": name a time with --at to restore both to it")
			}
		}
		return
	}
	common := first.Until.Truncate(time.Second) // the resolution of MariaDB
	for i, latest := range choices {
		if !latest.WholeLog {
			continue
		}
		aligned, err := newestChoice(copies[i], common)
		if latest.Behind || latest.Doubtful { // a state at a given time is neither
			aligned.Behind, aligned.Doubtful, aligned.Warning = latest.Behind, latest.Doubtful, latest.Warning
		}
		switch {
		case err == nil && latest.Until.Sub(common) > time.Minute:
			aligned.Warning = joinReasons(aligned.Warning, fmt.Sprintf("its log is complete to %s, but that of %s ends earlier", utcSecond(latest.Until), first.Dataset))
			fallthrough
		case err == nil:
			choices[i] = aligned
		case latest.Dataset != first.Dataset:
			choices[i].Warning = joinReasons(latest.Warning, "it can't be restored to the same time as "+first.Dataset)
		}
	}
}

func utcSecond(t time.Time) string { return t.UTC().Format(time.DateTime) }

// pointCopy describes the recovery points of a dataset in a store.
type pointCopy struct {
	method
	dataset, store, key string
	settings            Dataset
	points              []backup.Point // the latest first; at least one
	state               State
	timelines           dblog.Timelines
	asOf                time.Time
	hidden              *Hidden  // nil if none was found
	unlisted            bool     // a part of the list of recovery points is damaged
	unread              []string // the other stores of the dataset that can't be read
}

// readCopies returns the copies that can be read, in the order of the targets. It fails only if there is none.
func (d Dataset) readCopies(ctx context.Context, at time.Time) ([]pointCopy, error) {
	timeout := chooseTimeout
	if !d.asOf.IsZero() || slices.ContainsFunc(d.Targets, Location.locked) {
		timeout *= 5 // after an attack, the log since the last base backup is listed
	}
	ctx, cancel := supervise.WithStallLimit(ctx, timeout)
	defer cancel()
	copies, errs := make([]pointCopy, len(d.Targets)), make([]error, len(d.Targets))
	var reading supervise.WaitGroup
	for i, t := range d.Targets {
		reading.Go(ctx, func() {
			copies[i], errs[i] = d.readCopy(ctx, t.Name, at)
			if errs[i] != nil {
				copies[i], errs[i] = pointCopy{}, d.unreadable(ctx, t.Name, supervise.Stalled(ctx, errs[i]))
			} else if _, err := copies[i].choose(at); err == nil {
				time.AfterFunc(chooseGrace, cancel) // a store at a lost site must not delay a rescue
			}
		})
	}
	reading.Wait()
	var unread []string
	for i, err := range errs {
		if err != nil { // a directory that is not mounted only seems empty
			unread = append(unread, d.Targets[i].Name)
		}
	}
	for i := range copies {
		copies[i].unread = unread
	}
	if copies = slices.DeleteFunc(copies, func(c pointCopy) bool { return c.points == nil }); len(copies) == 0 {
		return nil, cmp.Or(errors.Join(errs...), backup.ErrNone)
	}
	return copies, nil
}

// unreadable returns the error of a store whose recovery points can't be read.
func (d Dataset) unreadable(ctx context.Context, from string, err error) error {
	if hidden, is := errors.AsType[*Hidden](d.explain(ctx, from, err)); is {
		return &TimeError{fmt.Errorf("%w: add --as-of %q", hidden, utcSecond(hidden.AsOf()))}
	}
	return fmt.Errorf("can't read the recovery points of %s in %s: %w", d.Name, from, err)
}

func (d Dataset) readCopy(ctx context.Context, from string, at time.Time) (c pointCopy, err error) {
	m, err := d.method().points()
	if err != nil {
		return c, err
	}
	var unlisted bool
	stored, err := m.open(ctx, from, func(error) { unlisted = true })
	if err != nil {
		return c, err
	}
	defer stored.Close()
	if len(stored.list) == 0 {
		return c, backup.ErrNone
	}
	c = pointCopy{method: d.method(), dataset: d.Name, store: from, key: stored.Options().Key.Fingerprint(), points: stored.list, asOf: d.asOf}
	c.settings, c.unlisted = d, unlisted
	c.markDamaged(d.damaged)
	c.state, err = m.state(ctx, stored)
	c.hidden = c.state.Versions.Hidden
	if c.hidden == nil {
		c.hidden = d.findHidden(ctx, from, indexFirst)
	}
	db, isDatabase := d.method().(databaseMethod)
	if !isDatabase {
		return c, nil // files need the state only for a warning
	}
	awaited := func() bool {
		age := time.Since(at)
		justPassed := age > 0 && age < publishedWithin
		return c.state.CompleteTo.Before(at) && justPassed && d.asOf.IsZero()
	}
	for err == nil && awaited() && supervise.Sleep(ctx, time.Second) {
		c.state, err = m.state(ctx, stored)
	}
	if err == nil {
		c.state, c.timelines, err = db.traceLog(ctx, stored, at, orLatest(at))
	}
	return c, err
}

// markDamaged sets the Damage of the recovery points of some choices, which may be of other stores and datasets.
func (s pointCopy) markDamaged(damaged []Choice) {
	for i, p := range s.points {
		chosen := func(c Choice) bool { return c.Dataset == s.dataset && c.Store == s.store && c.Point.Equal(p.Time) }
		if slices.ContainsFunc(damaged, chosen) {
			s.points[i].Damage = "a part of its data is missing"
		}
	}
}

// newestChoice returns the newest state until a time that any copy has.
func newestChoice(copies []pointCopy, at time.Time) (best Choice, err error) {
	refusals := make([]string, len(copies))
	var restored time.Time
	for i, stored := range copies {
		restored = latest(restored, stored.state.Restored)
		c, err := stored.choose(at)
		if err != nil {
			refusals[i] = "in " + stored.store + ", " + err.Error()
		} else if c.beats(best) {
			best = c
		}
	}
	if best.Point.IsZero() {
		return best, &TimeError{fmt.Errorf("can't restore %s to %s: %s", copies[0].dataset, utcSecond(at), strings.Join(refusals, "; "))}
	}
	if at.IsZero() && restored.After(best.Until) {
		best.Warning = joinReasons(best.Warning, "the restore of "+utcSecond(restored)+" has abandoned this state, and its data is not stored yet: name a time with --at")
	}
	for i, stored := range copies {
		if doubt := stored.doubt(best, at, refusals[i]); doubt != "" {
			best.Warning = joinReasons(best.Warning, doubt)
			best.Doubtful = at.IsZero() && best.AsOf.IsZero()
		}
	}
	if unread := copies[0].unread; len(unread) > 0 {
		best.Warning = joinReasons(best.Warning, "no recovery point can be read in "+words.And(unread)+", so a newer one may be missed")
	}
	return best, nil
}

// doubt returns the reasons why a copy may have had a better state for a time than the chosen one, or "". refusal is the
// error of its own choice, or "".
func (s pointCopy) doubt(best Choice, at time.Time, refusal string) (reasons string) {
	better := func(p backup.Point) bool { return p.Time.After(best.Until) && (at.IsZero() || !p.Time.After(at)) }
	intact := func(p backup.Point) bool { return better(p) && p.Damage == "" }
	_, hasLog := s.method.(databaseMethod)
	switch {
	case refusal != "" && slices.ContainsFunc(s.points, intact): // it offers that point in place of a lost or damaged one
		reasons = refusal
	case s.store != best.Store && !hasLog: // the chosen store has named its own losses, and a log outlasts a base backup
		reasons = s.state.lostAfter(s.points, backup.Point{Time: best.Until}, at)
		if reasons == latestLost && !s.state.CompleteTo.After(best.Until) {
			reasons = ""
		}
		if i := slices.IndexFunc(s.points, better); i >= 0 {
			reasons = cmp.Or(reasons, s.points[i].DamageText())
		}
		if reasons != "" {
			reasons = cmp.Or(refusal, "in "+s.store+", "+reasons)
		}
	}
	if s.unlisted {
		reasons = joinReasons(reasons, "the list of recovery points in "+s.store+" is damaged, so a newer one may be missed")
	}
	if h := s.hidden; h != nil {
		reasons = joinReasons(reasons, fmt.Sprintf("%v, so a newer state may be missed: add --as-of %q", h, utcSecond(h.AsOf())))
	}
	return reasons
}

// beats reports whether a choice has a later state than another choice, or the same state with less risk or less log.
func (c Choice) beats(o Choice) bool {
	switch {
	case !c.Until.Equal(o.Until):
		return c.Until.After(o.Until)
	case c.unverified != o.unverified:
		return o.unverified
	}
	return c.Point.After(o.Point)
}

func (s pointCopy) choose(at time.Time) (Choice, error) {
	if at.After(time.Now()) {
		latest, err := s.choose(time.Time{})
		return Choice{}, cmp.Or(err, fmt.Errorf("that time is in the future: restore to %s or earlier (%s)", utcSecond(latest.Until), presentTime()))
	}
	if db, is := s.method.(databaseMethod); is {
		return s.chooseLog(db, at)
	}
	i := backup.Latest(s.points)
	if !at.IsZero() {
		i = backup.Select(s.points, at)
	}
	if i < 0 {
		first := s.points[len(s.points)-1].ShownTime()
		return Choice{}, fmt.Errorf("the first recovery point is of %s: restore to that time or a later one", backup.FormatTime(first))
	}
	lost, damage := s.state.lostAfter(s.points, s.points[i], at), s.points[i].DamageText()
	if lost != "" && !at.IsZero() {
		return Choice{}, lostError(lost, s.points[i])
	}
	if lost == "" && damage == "" {
		return s.choice(s.points[i]), nil
	}
	intact := slices.IndexFunc(s.points[i:], func(p backup.Point) bool { return p.Damage == "" })
	switch {
	case intact < 0:
		return Choice{}, fmt.Errorf("%s, and no earlier one is intact: restore its other files with --to", damage)
	case !at.IsZero():
		return Choice{}, fmt.Errorf("%s: restore to %s, or its other files with --to", damage, backup.FormatTime(s.points[i+intact].ShownTime()))
	}
	c := s.choice(s.points[i+intact])
	c.Warning, c.Behind = joinReasons(lost, damage, c.Warning), true
	return c, nil
}

func (s pointCopy) choice(p backup.Point) Choice {
	var warning string
	if p.Suspect != nil {
		warning = "the recovery point is suspect: " + ChangeText(p.Suspect)
	}
	if p.LagUnknown {
		warning = joinReasons(warning, "the recovery point is of a copy whose lag is unknown, so more can be lost than the changes since its time")
	}
	return Choice{
		Warning: joinReasons(warning, words.Prefix("the recovery point is inconsistent: ", p.Overlap), words.Prefix("the data may be inexact: ", p.Inexact)),
		Dataset: s.dataset, Store: s.store, Point: p.Time, Serial: p.Serial, Until: p.Time, Key: s.key, AsOf: s.asOf,
		Size: p.Size, Holes: p.Holes, Version: p.Version, Dump: strings.HasPrefix(p.Method, dblog.DumpMethod), Owners: strings.Join(p.Owners, " "),
		Single: p.Single, ServerNeeds: p.ServerNeeds, TableKeys: p.TableKeys, CopiedTo: p.CopiedTo,
		Names: p.Names.Of(p.Owners), Excluded: s.settings.exclusionOf(p), Privileged: strings.Join(p.Privileged, " "),
	}
}

// chooseLog returns a base backup and a time in the log after it.
func (s pointCopy) chooseLog(m databaseMethod, at time.Time) (Choice, error) {
	at = intoRange(ranges(s.points, s.state), at)
	all := ranges(s.points, stateFor(at, s.points, s.state))
	if !at.IsZero() && len(all) > 0 {
		if last := all[len(all)-1]; at.After(last.To) {
			reason := "is not complete to that time"
			if s.state.storedEnd().Time.After(last.To) { // waiting would not help
				reason = "has a gap"
			}
			return Choice{}, fmt.Errorf("the log %s: restore to %s or earlier", reason, last.last())
		}
		if err := checkTime(all, s.timelines.Outages(), at); err != nil {
			return Choice{}, err
		}
	}
	i, err := m.chooseBase(RestoreRequest{At: at}, s.points, all, s.timelines)
	if err != nil {
		return Choice{}, cmp.Or(checkRange([]Range{{s.points[len(s.points)-1].End, time.Now()}}, at), err)
	}
	if damage := s.points[i].DamageText(); damage != "" {
		return Choice{}, fmt.Errorf("%s, and no earlier one is intact: see 'pharos backup list %s'", damage, s.dataset)
	}
	c := s.choice(s.points[i])
	c.Until, c.WholeLog = cmp.Or(at, c.Point), at.IsZero()
	covering := slices.IndexFunc(all, func(r Range) bool { return !c.Point.Before(r.From) && !c.Point.After(r.To) })
	if covering < 0 {
		c.unverified = true
		c.Warning = joinReasons(c.Warning, "the log after the base backup of "+utcSecond(c.Point)+" is not known to be complete")
	} else if c.WholeLog {
		c.Until = all[covering].To
		c.Behind = c.Until.Before(s.state.storedEnd().Time)
		c.Doubtful = !s.state.LostLog().IsZero() // no base backup has ended the gap yet
	}
	if c.Behind && slices.ContainsFunc(s.points[:i], ofOtherServer) {
		c.Warning = joinReasons(c.Warning, "the backups after "+utcSecond(c.Until)+" are of another server, which is not accepted")
	} else if c.Behind || c.Doubtful {
		c.Warning = joinReasons(c.Warning, "the log has a gap, so the changes after "+utcSecond(c.Until)+" can't be restored")
	}
	c.Log = s.logSize(i, c.Until)
	return c, nil
}

// logSize estimates the bytes of log from base backup i to a time, as if it had grown steadily until the next known position.
func (s pointCopy) logSize(i int, until time.Time) int64 {
	base, next := s.points[i], s.state.storedEnd()
	for _, p := range s.points[:i] {
		if !p.Start().Before(until) {
			next = dblog.Mark{Time: p.Start(), Position: p.Position}
		}
	}
	share := float64(until.Sub(base.Start())) / float64(max(1, next.Time.Sub(base.Start())))
	return int64(float64(dblog.Distance(base.Position, next.Position)) * min(1, share))
}

// Choose is the function Choose for the datasets with these names. It also reaches the directories that other nodes serve.
// It leaves out the stores that the place at a site can't use. See Dataset.AsOf for asOf. damaged are the choices in which
// Dataset.Try has found damage.
func (r *Replicator) Choose(ctx context.Context, names []string, site string, at, asOf time.Time, damaged ...Choice) ([]Choice, error) {
	datasets := make([]Dataset, len(names))
	for i, name := range names {
		var err error
		_, datasets[i], err = r.active(name)
		if err != nil {
			return nil, err
		}
		datasets[i].Targets, datasets[i].asOf = datasets[i].targetsFor(site), asOf
		datasets[i].damaged = damaged
	}
	return Choose(ctx, datasets, at)
}

// targetsFor returns the targets from which the place at a site can restore; all if there is no such place.
func (d Dataset) targetsFor(site string) []Location {
	place, found := d.PlaceAt(site)
	return slices.DeleteFunc(slices.Clone(d.Targets), func(t Location) bool { return found && !t.Readable(place.Node, place.Site) })
}
