package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// Points are the settings of a dataset that is stored as recovery points. Its source is a database, a machine, or
// the path Dataset.Source.Dir.
type Points struct {
	Database  *Database // the source, or nil
	Machine   *Machine  // the source, or nil
	Pre, Post []string  // programs that make and remove a snapshot, or nil
	Retention backup.Retention
	KeyFile   string         // see backup.ReadKey
	Places    []RestorePlace // at most one for each site
	// Copy is the dataset whose folders are the places; nil if they are in no store. It follows a service, so a restore
	// goes to its source, and does not move the source of the recovery points.
	Copy *Dataset
}

// pointMethod stores a path as recovery points.
type pointMethod struct {
	Dataset
	folder string // of the recovery points, inside of the target's folder
}

func (m pointMethod) points() (pointMethod, error) { return m, nil }

func (m pointMethod) own(ctx context.Context, j *job, home target) bool {
	defer start(ctx, func(ctx context.Context) { m.watchRepository(ctx, j, home.Place) })()
	defer start(ctx, func(ctx context.Context) { m.keepLocks(ctx, j, home) })()
	return j.work(ctx, home, nil)
}

// due repeats a failed verification only after a new recovery point was made.
func (m pointMethod) due(s State, failures int) (time.Time, bool) {
	at, full := m.Dataset.due(s, failures)
	return at, full && (s.Remainder == nil || s.Condition == InSync)
}

func (m pointMethod) run(ctx context.Context, j *job, r request, p *meter.Progress) result {
	m, err := m.atSource(ctx, j, r)
	if err != nil {
		return result{err: err, update: func(*State) {}}
	}
	return m.makeDatedPoint(ctx, &pointRun{request: r, job: j, progress: p}, m)
}

// makeDatedPoint is makePoint for a source without a log, whose copy is complete to the time of its recovery point.
func (m pointMethod) makeDatedPoint(ctx context.Context, r *pointRun, source pointSource) result {
	res := m.makePoint(ctx, r, source)
	if res.completeTo.After(time.Now()) { // the system's clock is behind the dates of recovery points
		res.completeTo = r.progress.Started
	}
	return res
}

// pointRun makes a recovery point.
type pointRun struct {
	request
	job      *job
	progress *meter.Progress
	points   *backup.Repository // nil until it is open
	oldest   time.Time          // the start of the oldest base backup of a database, after expire
	waited   time.Duration      // see result.waited
	damaged  bool               // its verification has found damage that no operator has accepted
	// missesObjects reports that the listings of the retention lack a recovery point or a piece of the log.
	missesObjects bool
}

// pointSource is the part of a pointRun that differs between paths, machines and databases.
type pointSource interface {
	backup(context.Context, *pointRun) (backup.Point, error)
	expire(context.Context, *pointRun) error // deletes the data that the retention does not keep
}

// makePoint stores a recovery point and deletes the expired recovery points.
func (m pointMethod) makePoint(ctx context.Context, r *pointRun, source pointSource) result {
	var point backup.Point
	if s := r.job.status(); r.accept && s.Damage.open() {
		r.job.report(func(s *State) { s.Damage = s.Damage.accepted() }) // not the damage that this run finds
		r.accept = s.acceptsSource()
	}
	err := m.create(ctx, r)
	if err == nil {
		defer r.points.Close()
		r.job.awaitLocks(ctx)
		point, err = source.backup(ctx, r)
	}
	// Equal data is stored once, so a new recovery point shares the damage that its backup has found.
	verifies := r.full || point.Machine != nil && point.Machine.FoundDamage() || err == nil && r.sharesDamage(ctx, point)
	if verifies {
		point, err = m.verify(ctx, r, source, point, err)
	}
	warning := pointWarning(point, "warning: ")
	if err == nil {
		warning = joinReasons(r.lifecycleWarning(ctx), warning)
		if err = m.expireListed(ctx, r, source); errors.Is(err, backup.ErrNotFreed) { // another backup would not help
			r.job.log.Warn("can't free space at the target", "error", err)
			warning, err = joinReasons(warning, "warning: "+err.Error()), nil
		}
	} else if r.points != nil && errors.Is(err, store.ErrFull) {
		_ = m.expireListed(ctx, r, source) // a shorter retention must take effect, if there is room for that
	}
	if r.missesObjects && !verifies && err == nil { // only a verification names the states that are lost
		point, err = m.verify(ctx, r, source, point, nil)
	}
	if errors.Is(err, backup.ErrDamaged) {
		err = r.job.causeOf(ctx, err)
	}
	return result{
		err: err, warning: warning, completeTo: point.Time, update: func(s *State) { r.finishFull(s, err) },
		retryBlocked: r.points == nil, // a lost repository may return
		unverified:   point.Suspect != nil || r.full && r.damaged,
		waited:       r.waited,
	}
}

// acceptsSource reports whether an order to accept concerns the source. While there is damage, the operator may only have
// been told about the target.
func (s State) acceptsSource() bool {
	return !s.Damage.open() || s.Suspect != nil || s.Lost
}

// lifecycleWarning returns the warning about a bucket that expires the objects of recovery points, or "".
func (r *pointRun) lifecycleWarning(ctx context.Context) string {
	if expires, err := r.points.Expires(ctx); err != nil || !expires { // a warning is not worth a failed run
		return ""
	}
	return "warning: a lifecycle rule of the bucket will destroy all recovery points: let it expire only noncurrent versions"
}

// pointWarning returns the reasons why the files of a recovery point may not work, or "". label
// precedes each reason that does not name its kind.
func pointWarning(p backup.Point, label string) string {
	var all []string
	if p.Overlap != "" {
		all = append(all, "inconsistent: "+p.Overlap)
	} else if !p.Consistent() {
		all = append(all, "inconsistent: "+p.Changed[0]+" changed while it was read")
	}
	if text := p.DependencyText(); text != "" {
		all = append(all, label+text)
	}
	if text := p.SubvolumeText(); text != "" {
		all = append(all, label+text)
	}
	if p.ServerNeeds != "" {
		all = append(all, label+"only --dsn-file can restore this dump, into a server with "+p.ServerNeeds)
	}
	if text := EncryptionWarning(p); text != "" {
		all = append(all, label+text)
	}
	if text := machineWarning(p.Machine); text != "" {
		all = append(all, text)
	}
	return strings.Join(all, "; ")
}

// EncryptionWarning returns the warning about a base backup of a server that encrypts its data at rest, or "".
func EncryptionWarning(p backup.Point) string {
	switch {
	case p.TableKeys == "":
		return ""
	case strings.HasPrefix(p.Method, dblog.DumpMethod):
		return "the server has keys for encryption at rest, but a restore of this dump to a directory is not encrypted"
	}
	return "the backup lacks the keys in " + p.TableKeys + ": the host of a restore needs them to read encrypted tables"
}

// create opens the repository of a run for writing. It creates the repository in the first run.
func (m pointMethod) create(ctx context.Context, r *pointRun) error {
	features, err := r.home.currentFeatures(ctx)
	if err != nil {
		return err
	}
	r.job.report(func(s *State) { s.Features = features })
	o, err := m.options(objects.Place{Store: limitedStore{r.home.Store, r.job.limiter}, Prefix: r.home.Prefix})
	if err != nil {
		return err
	}
	o.Folder = m.cacheFolder(r.job)
	o.Clock, o.Held, o.Restores = r.job.clock, r.job.isHeld, r.job.status().recentBranches()
	o.Damaged = func(p backup.Point) bool { return r.job.status().Damage.of(m.timeOf(p)) != "" }
	return r.openRepository(ctx, o)
}

func (m pointMethod) cacheFolder(j *job) string {
	return filepath.Join(j.cfg.Folder, "recovery", m.Name, j.target.Name)
}

// store makes a recovery point and notes it in the state, also if a later step of the run fails.
func (r *pointRun) store(ctx context.Context, from backup.Source) (backup.Point, error) {
	if !r.accept && !isRecent(r.restored) {
		from.MaxChange = &r.job.dataset.MaxChange
	}
	point, err := r.points.Backup(ctx, from, r.full, r.progress)
	if err == nil {
		m, _ := r.job.dataset.method().points() // each dataset of a pointRun has them
		r.job.report(func(s *State) {
			s.Stored, s.Suspect = point.Serial, point.Suspect
			s.Catalog = slices.Concat([]time.Time{m.timeOf(point).UTC()}, s.Catalog[:min(len(s.Catalog), longestCatalog-1)])
			if s.Restored.Equal(r.restored) {
				s.Restored = time.Time{}
			}
		})
	}
	return point, err
}

func (m pointMethod) options(target objects.Place) (backup.Options, error) {
	key, err := backup.ReadKey(m.Points.KeyFile)
	return backup.Options{Store: key.Signing(store.WithRetries(target.Store), nil), Prefix: target.Prefix + m.folder, Key: key, Dataset: m.Name}, err
}

// longestVerifyRetry is the longest pause between attempts to verify recovery points.
const longestVerifyRetry = 24 * time.Hour

// finishFull sets the result of the verification if the run is a full run. After an error, it is repeated.
func (r *pointRun) finishFull(s *State, err error) {
	switch {
	case !r.full, s.Lost:
	case err == nil:
		s.Remainder, s.Full, s.Unverified = nil, r.remainder.Started, nil
	default:
		pause := max(time.Since(r.remainder.Started), firstRetry) // it grows, because each attempt reads all data
		r.remainder.Retry = time.Now().Add(min(pause, longestVerifyRetry))
		s.Remainder, s.Unverified = new(r.remainder), &objects.Failed{Count: 1, First: map[string]string{"recovery point": err.Error()}}
	}
}

// backup makes a recovery point of the path, or of a snapshot if there are commands for snapshots.
func (m pointMethod) backup(ctx context.Context, r *pointRun) (point backup.Point, err error) {
	if err := r.awaitNewSecond(ctx); err != nil {
		return point, err
	}
	began, _ := r.points.Options().Clock.Now()
	err = m.Points.withSnapshot(ctx, snapshotMark(r.job.cfg.Folder, m.Name), func() error {
		held, err := r.holdCopies(ctx, m.Source.Dir)
		defer held.release()
		if err != nil {
			return err
		}
		from, err := backup.OpenSource(m.Source.Dir)
		from.AcceptEmpty, from.Time = r.accept, began
		from.Exclude, from.Excluded = m.Exclude, held.excluded(m.Dataset)
		from.Overlap = held.inconsistency
		from.CopiedTo, from.LagUnknown = r.copiedTo(ctx, held, began)
		from.Finish = func(ctx context.Context) error { return r.job.confirmDirection(ctx, r.direction, r.home) }
		if err == nil || r.accept && errors.Is(err, backup.ErrEmpty) {
			point, err = r.store(ctx, from)
			if !errors.Is(err, backup.ErrEmpty) {
				return err
			}
		}
		reason := err.Error()
		if errors.Is(err, backup.ErrEmpty) {
			reason += ": mount it, or accept that with 'pharos replication run " + m.Name + " --accept'"
		}
		return &objects.BlockedError{Reason: reason}
	})
	return point, err
}

// awaitNewSecond waits until the second that was printed for the last recovery point can't select the next one.
func (r *pointRun) awaitNewSecond(ctx context.Context) error {
	if wait := time.Until(r.job.status().CompleteTo.Truncate(time.Second).Add(time.Second)); wait > 0 {
		supervise.Sleep(ctx, min(wait, time.Second))
		return ctx.Err()
	}
	return nil
}

func (m pointMethod) expire(ctx context.Context, r *pointRun) error {
	return r.points.Expire(ctx, m.Points.Retention, r.job.status().Branches...)
}

// storedPoints are the recovery points at a target, opened for reading.
type storedPoints struct {
	*backup.Repository
	target Location
	list   []backup.Point // the latest first
}

// open opens the recovery points for reading. The caller must close them. See Dataset.Restorable for the arguments.
func (m pointMethod) open(ctx context.Context, from string, skipDamaged func(error)) (s storedPoints, err error) {
	s.target, err = m.Target(from)
	if err != nil {
		return s, err
	}
	at, err := m.read(ctx, s.target)
	if err != nil {
		return s, err
	}
	o, err := m.options(at)
	if err == nil {
		s.Repository, err = backup.Open(ctx, o)
	}
	if err != nil {
		return s, err
	}
	s.list, err = s.ReadablePoints(ctx, skipDamaged)
	if err != nil {
		s.Close()
	}
	m.date(s.list)
	return s, err
}

// date gives base backups the times by which operators choose them.
func (m pointMethod) date(points []backup.Point) {
	if m.traits().hasLog {
		backup.DateByEnd(points)
	}
}

// timeOf returns the time of a recovery point after date.
func (m pointMethod) timeOf(p backup.Point) time.Time {
	if m.traits().hasLog {
		return p.End
	}
	return p.Time
}

func (m pointMethod) restorable(ctx context.Context, from string, skipDamaged func(error)) (Restorable, error) {
	stored, err := m.open(ctx, from, skipDamaged)
	if err != nil {
		return Restorable{}, err
	}
	defer stored.Close()
	state, err := m.state(ctx, stored)
	if err != nil && skipDamaged != nil { // a restore does not need the state
		skipDamaged(fmt.Errorf("can't read the result of the last verification: %w", err))
		err = nil
	}
	return Restorable{Points: stored.list, Lost: state.lostPoints(stored.list)}, err
}

// RestoredFiles is the result of a restore of a recovery point.
type RestoredFiles struct {
	backup.Restored
	Point   time.Time `json:"point"`
	Changed []string  `json:"changed,omitempty"` // some of the files that make the recovery point inconsistent
	Overlap string    `json:"overlap,omitempty"` // the run of a copy that makes it inconsistent
	// Machine is nil unless the files are those of a machine.
	Machine *backup.MachineNote `json:"machine,omitempty"`
	// Excluded describes the files that the recovery point lacks.
	Excluded Exclusion `json:"excluded,omitzero"`
}

func (m pointMethod) restore(ctx context.Context, r RestoreRequest, p *meter.Progress) (Restored, error) {
	if err := cmp.Or(rejectIf(!r.Base.IsZero(), ErrNoDatabase), r.checkPath()); err != nil {
		return Restored{}, err
	}
	stored, err := m.open(ctx, r.From, r.SkipDamaged)
	if err != nil {
		return Restored{}, err
	}
	defer stored.Close()
	point, err := m.chooseUnlessLost(ctx, stored, r)
	if err != nil {
		return Restored{}, err
	}
	files, err := stored.Restore(ctx, point, backup.RestoreOptions{To: r.To, Prefix: m.relative(r.Prefix), Overwrite: r.Overwrite}, p)
	if errors.Is(err, backup.ErrDevice) || errors.Is(err, backup.ErrNoEntry) || errors.Is(err, backup.ErrUnfit) {
		return Restored{}, err
	}
	if err != nil {
		return Restored{}, &IncompleteError{err}
	}
	return Restored{Files: &RestoredFiles{files, point.ShownTime(), point.Changed, point.Overlap, point.Machine, m.exclusionOf(point)}}, nil
}

// chooseUnlessLost is choose, but fails if the request would have selected a lost recovery point.
func (m pointMethod) chooseUnlessLost(ctx context.Context, stored storedPoints, r RestoreRequest) (backup.Point, error) {
	state, _ := m.state(ctx, stored) // without it, a restore still finds the damage of its own data
	point, err := m.choose(stored, r)
	if err != nil {
		return point, err
	}
	if lost := state.lostAfter(stored.list, point, r.At); lost != "" {
		return backup.Point{}, lostError(lost, point)
	}
	return point, nil
}

// choose returns the recovery point for a request, and passes it to r.Selected.
func (m pointMethod) choose(stored storedPoints, r RestoreRequest) (backup.Point, error) {
	if len(stored.list) == 0 {
		return backup.Point{}, fmt.Errorf("%w: see 'pharos replication status %s'", backup.ErrNone, m.Name)
	}
	if err := checkPast(r.At, stored.list); err != nil {
		return backup.Point{}, err
	}
	i := backup.Latest(stored.list)
	if !r.At.IsZero() {
		i = backup.Select(stored.list, r.At)
	}
	if i < 0 {
		return backup.Point{}, m.noPointBefore(r.At)
	}
	if r.Selected != nil {
		r.Selected(stored.list[i], stored.list[i+1:])
	}
	return stored.list[i], nil
}

// checkPast returns an error for a time in the future, which is mostly one of another zone. It would select the latest
// state. A wrong clock may have dated a recovery point there.
func checkPast(at time.Time, points []backup.Point) error {
	const clocksDiffer = 5 * time.Second
	dated := func(p backup.Point) bool { return !p.Time.Before(at.Add(-time.Second)) }
	if time.Until(at) < clocksDiffer || slices.ContainsFunc(points, dated) {
		return nil
	}
	return &TimeError{fmt.Errorf("found %s UTC, which is in the future: %s. A time without an offset is in UTC", utcSecond(at), presentTime())}
}

// presentTime returns a text such as "it is 2026-12-17 13:05:10 UTC now, and this host has the zone CET".
func presentTime() string {
	now := time.Now()
	return fmt.Sprintf("it is %s UTC now, and this host has the zone %s", utcSecond(now), now.Format("MST"))
}

// orLatest returns t, or a time after the latest recovery point if t is zero.
func orLatest(t time.Time) time.Time {
	return cmp.Or(t, time.Now().Add(time.Hour)) // clocks differ
}

func (m pointMethod) noPointBefore(limit time.Time) error {
	return fmt.Errorf("there is no recovery point of %s before %s: see 'pharos backup list %[1]s'", m.Name, limit.UTC().Format(time.DateTime))
}

// limitedStore limits the bandwidth of a store.
type limitedStore struct {
	store.Store
	limiter *meter.Limiter
}

func (s limitedStore) Put(ctx context.Context, w store.Write) (store.Object, error) {
	if seeker, is := w.Body.(io.Seeker); is && s.limiter.Rate() > 0 {
		w.Body = struct {
			io.Reader
			io.Seeker
		}{s.limiter.Reader(ctx, w.Body, new(atomic.Int64)), seeker}
	}
	return s.Store.Put(ctx, w)
}

// KeyHolder is a node with a key for recovery points.
type KeyHolder struct {
	Node        string `json:"node"`
	Site        string `json:"site"`
	Fingerprint string `json:"fingerprint"`
}

// withPoints returns the datasets that are stored as recovery points.
func (c Config) withPoints() []Dataset {
	return slices.DeleteFunc(slices.Clone(c.Datasets), func(d Dataset) bool { return d.Points == nil })
}

// OwnKey returns the key of this node, or nil if it has none or needs none.
func (r *Replicator) OwnKey() *KeyHolder {
	cfg := r.config()
	if datasets := cfg.withPoints(); cfg.Active && len(datasets) > 0 {
		if key, err := backup.ReadKey(datasets[0].Points.KeyFile); err == nil { // all datasets have the same key
			return &KeyHolder{cfg.Node, cfg.Site, key.Fingerprint()}
		}
	}
	return nil
}

// AddKeys adds the nodes with a key to the datasets with recovery points.
func (r *Replicator) AddKeys(all []Status, keys []KeyHolder) {
	datasets := r.config().withPoints()
	for i, s := range all {
		if slices.ContainsFunc(datasets, func(d Dataset) bool { return d.Name == s.Dataset }) {
			all[i].Keys = append([]KeyHolder{}, keys...) // not nil
		}
	}
}
