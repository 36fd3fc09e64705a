package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/kopia/kopia/fs"
	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/format"
	"github.com/kopia/kopia/repo/maintenance"
	"github.com/kopia/kopia/snapshot"

	"github.com/scloudstack/pharos/store"
)

// identity is the user and host name of all nodes in kopia. With their own names, maintenance would stop when another
// node takes over.
const identity = "pharos"

var source = snapshot.SourceInfo{Host: identity, UserName: identity, Path: "/"}

// Options say where a repository is.
type Options struct {
	Store  store.Store
	Prefix string // of the keys; empty, or ends with "/"
	Key    Key
	// Dataset is stored in each recovery point. All datasets have the same key, so a store could exchange their repositories.
	Dataset string
	// Folder on this machine for a cache of the index. It belongs to this repository. Without it, the repository can
	// only be read, also if a part is damaged, and the index is in memory: 50 MB for 100 GB of images.
	Folder string
	Clock  Clock
	// Held reports whether Expire must keep a recovery point. It may be nil.
	Held func(Point) bool
	// Damaged reports whether a recovery point can't be restored, so that it must displace no other. It may be nil.
	Damaged func(Point) bool
	// Restores are times before which Expire keeps the recovery points that it would keep without the later points.
	Restores []time.Time
}

// Errors that callers distinguish.
var (
	ErrNone = errors.New("there are no recovery points")
	ErrKey  = errors.New("this key does not fit: the recovery points were encrypted with another key")
	// ErrNotFreed is the error of Expire after it has deleted the recovery points. It lasts until a later attempt succeeds.
	ErrNotFreed = errors.New("the space of expired recovery points is not freed")
)

// Repository holds the recovery points of a dataset at a target.
type Repository struct {
	options Options
	storage *storage
	kopia   repo.DirectRepository
	damage  error // of the index, or nil
}

// Open returns ErrNone if there is no repository yet.
func Open(ctx context.Context, o Options) (*Repository, error) {
	r, err := open(ctx, o, false)
	if o.Folder == "" && errors.Is(err, ErrDamaged) {
		if rest, restErr := open(ctx, o, true); restErr == nil {
			rest.damage = err
			return rest, nil
		}
	}
	return r, err
}

// open skips damaged parts of the index if partly is true.
func open(ctx context.Context, o Options, partly bool) (r *Repository, err error) {
	if partly {
		_ = os.Setenv("KOPIA_UPGRADE_LOCK_ENABLED", "true") // kopia requires it for PermissiveCacheLoading
	}
	err = withFormat(o, func(s *storage) (err error) {
		r, err = openIn(ctx, s, o, partly)
		return err
	})
	return r, err
}

// withFormat calls use again with the copy of the format if it fails. An altered format looks like another key.
func withFormat(o Options, use func(*storage) error) error {
	err := use(&storage{store: o.Store, prefix: o.Prefix})
	if err == nil || errors.Is(err, ErrNone) || !errors.Is(damaged(err), ErrDamaged) {
		return err
	}
	copied := &storage{store: o.Store, prefix: o.Prefix}
	copied.formatDamaged.Store(true)
	if use(copied) == nil {
		return nil
	}
	return err
}

// CheckKey returns ErrKey if the repository has another key. It is nil if there is no repository.
func CheckKey(ctx context.Context, o Options) error {
	err := withFormat(o, func(s *storage) error {
		_, err := format.NewManager(ctx, s, "", -1, o.Key.password(), time.Now)
		return s.explainOpen(err, o.Key)
	})
	if errors.Is(err, ErrNone) {
		return nil
	}
	return err
}

func (s *storage) explainOpen(err error, key Key) error {
	switch {
	case errors.Is(err, blob.ErrBlobNotFound):
		return fmt.Errorf("%s: %w", s.DisplayName(), ErrNone)
	case errors.Is(err, repo.ErrInvalidPassword):
		return fmt.Errorf("%s: %w than %s", s.DisplayName(), ErrKey, key.Fingerprint())
	case err != nil:
		return fmt.Errorf("%s: open the recovery points: %w", s.DisplayName(), err)
	}
	return nil
}

func openIn(ctx context.Context, s *storage, o Options, partly bool) (*Repository, error) {
	file, err := writeConfig(o.Folder, partly)
	if err != nil {
		return nil, err
	}
	if o.Folder == "" {
		defer func() { _ = os.RemoveAll(filepath.Dir(file)) }()
	}
	opened, err := repo.Open(context.WithValue(ctx, storageKey{}, s), file, o.Key.password(), &repo.Options{
		DisableInternalLog: true,           // it would be written to the store
		OnFatalError:       func(error) {}, // the default ends the process; the caller gets the error too
	})
	if o.Folder == "" { // the cause is not the cache
		err = damaged(err)
	}
	if err != nil {
		return nil, s.explainOpen(err, o.Key)
	}
	return &Repository{options: o, storage: s, kopia: opened.(repo.DirectRepository)}, nil
}

// Create opens the repository and makes it before if there is none.
func Create(ctx context.Context, o Options) (*Repository, error) {
	r, err := Open(ctx, o)
	if !errors.Is(err, ErrNone) {
		return r, err
	}
	s := &storage{store: o.Store, prefix: o.Prefix}
	// It takes half of the time of kopia's default, and a random key needs no expensive derivation.
	settings := &repo.NewRepositoryOptions{FormatBlockKeyDerivationAlgorithm: "pbkdf2-sha256-600000"}
	settings.BlockFormat.Hash = "BLAKE2B-256-128" // see Repository.hash
	if err := repo.Initialize(ctx, s, settings, o.Key.password()); err != nil {
		return nil, fmt.Errorf("%s: make a repository: %w", s.DisplayName(), err)
	}
	return Open(ctx, o)
}

// writeConfig writes the file that kopia reads to open a repository. It has no secrets. Without a folder, it is the only
// file in a temporary folder.
func writeConfig(folder string, partly bool) (file string, err error) {
	registerStorage()
	config := repo.LocalConfig{
		Storage:  &blob.ConnectionInfo{Type: storageType, Config: struct{}{}},
		Caching:  &content.CachingOptions{},
		Hostname: identity, Username: identity,
		FormatBlobCacheDuration: -1, // the store may have been emptied
		ReadOnly:                folder == "",
		PermissiveCacheLoading:  partly,
	}
	if folder == "" {
		folder, err = os.MkdirTemp("", "pharos-recovery-")
	} else {
		config.Caching = &content.CachingOptions{
			// Sizes of one byte make kopia drop each entry that is unused for the sweep age, such as the copy of a deleted
			// object. A megabyte would keep 10,000 tiny files, each with a block of the disk. The limits also apply to
			// entries in use.
			CacheDirectory: filepath.Join(folder, "cache"), ContentCacheSizeBytes: 1, MetadataCacheSizeBytes: 1,
			ContentCacheSizeLimitBytes: 64 << 20, MetadataCacheSizeLimitBytes: 1 << 30, MinMetadataSweepAge: 8 * 24 * 3600,
		}
		err = os.MkdirAll(folder, 0o700)
		removeEmptyShards(config.Caching.CacheDirectory)
	}
	file = filepath.Join(folder, "kopia.config")
	var text []byte
	if err == nil {
		text, err = json.Marshal(config)
	}
	if err == nil {
		err = os.WriteFile(file, text, 0o600)
	}
	if err != nil {
		return "", fmt.Errorf("cache of recovery points: %w", err)
	}
	return file, nil
}

// removeEmptyShards removes the folders of dropped entries from a cache. kopia would collect 512 of them, with 2 MiB.
func removeEmptyShards(cache string) {
	for _, kind := range []string{"contents", "metadata"} {
		shards, _ := os.ReadDir(filepath.Join(cache, kind)) // a new cache has none
		for _, shard := range shards {
			_ = syscall.Rmdir(filepath.Join(cache, kind, shard.Name())) // it fails unless that is an empty folder
		}
	}
}

// Options returns the options with which the repository was opened.
func (r *Repository) Options() Options { return r.options }

// Close frees the resources of the repository.
func (r *Repository) Close() { _ = r.kopia.Close(context.Background()) }

// Point is a restorable state.
type Point struct {
	Time  time.Time `json:"time"` // the source had this state then; see also DateByEnd
	End   time.Time `json:"end"`
	Files int64     `json:"files"`
	Size  int64     `json:"size_bytes"`
	// Damage says why it can't be restored completely; empty if that is not known. See Verification.
	Damage string `json:"damage,omitempty"`
	note

	manifest *snapshot.Manifest
	shown    time.Time // see ShownTime
}

// note is stored as the description of a recovery point in kopia.
type note struct {
	// Format is 0 or machineFormat. A later release raises it if this release would restore or expire the point wrongly.
	Format   int      `json:"format,omitempty"`
	Dataset  string   `json:"dataset,omitempty"` // empty if kopia's own program made it
	Sent     int64    `json:"sent_bytes"`        // to the target
	Verified bool     `json:"verified"`          // all data was read back from the target
	Changed  []string `json:"changed,omitempty"` // some of the files that changed while they were read
	Single   bool     `json:"single,omitempty"`  // the source is one file or block device
	// Overlap is the reason why a folder that a copy writes was not read between two complete runs; empty if it was.
	Overlap string `json:"overlap,omitempty"`
	// CopiedTo is the time to which that copy was complete, if that is known and before the Time of the point; else zero.
	CopiedTo time.Time `json:"copied_to,omitzero"`
	// LagUnknown reports that the state of such a copy could not be read, so that the files can be of any earlier time.
	LagUnknown bool `json:"lag_unknown,omitzero"`
	// Excluded has the patterns of the files that the point lacks, also those of a copy that writes its source.
	// It is empty if there are none, and nil if they are not recorded.
	Excluded []string `json:"excluded,omitzero"`
	// Dependencies are the first files outside of the source that its images need.
	Dependencies []Dependency `json:"dependencies,omitempty"`
	// Volumes are the first folders of the source at which a file system was mounted.
	Volumes []string `json:"volumes,omitzero"`
	// EmptySubvolumes are the first folders of the source that are empty because a snapshot of Btrfs omits their files.
	EmptySubvolumes []string `json:"empty_subvolumes,omitzero"`
	// Position is that in the log of a database from which a restore needs it.
	Position string `json:"position,omitempty"`
	// EndPosition is that up to which a restore needs the log.
	EndPosition string `json:"end_position,omitempty"`
	LogNote
	// Method says how a base backup was made, if its engine has several ways. A reason may follow a comma.
	Method string `json:"method,omitempty"`
	// Version is the major version of the server of a base backup.
	Version string `json:"version,omitempty"`
	// Server identifies the server of a base backup, if Position does not.
	Server string `json:"server,omitempty"`
	// Transactions is the number of transactions in the history of that server.
	Transactions uint64 `json:"transactions,omitempty"`
	// Tables is the size of the rows by the statistics of that server, which no Method changes; 0 if it is not known.
	Tables int64 `json:"table_bytes,omitzero"`
	// Owners are the first owners of the files, as user:group in numbers.
	Owners []string `json:"owners,omitempty"`
	// Names has all users and groups of the files. It is nil for databases and machines, and from earlier releases.
	Names *Accounts `json:"names,omitzero"`
	// Privileged has some names of the files' extended attributes that need privileges. It includes WindowsACL if any has that.
	Privileged []string `json:"privileged_attributes,omitzero"`
	// Holes is the part of the size of large files that used no space at the source.
	Holes int64 `json:"hole_bytes,omitempty"`
	// Inexact is the reason why a base backup may not have all tables exactly; empty if it does.
	Inexact string `json:"inexact,omitempty"`
	// ServerNeeds is the setting without which no server can load a dump, such as "innodb_page_size = 32768"; mostly empty.
	ServerNeeds string `json:"server_needs,omitempty"`
	// TableKeys is the file or plugin with the keys of a server that encrypts its data at rest. No backup has those keys.
	TableKeys string `json:"table_keys,omitzero"`
	// Serial grows with each recovery point, also if a clock is wrong.
	Serial uint64 `json:"serial,omitempty"`
	// Suspect is the change that exceeded Source.MaxChange; nil for a good recovery point.
	Suspect *Change `json:"suspect,omitempty"`
	// Machine is nil unless the source is a virtual machine.
	Machine *MachineNote `json:"machine,omitempty"`
}

// LogNote has the facts with which the log between old base backups is deleted. They are stored with a recovery point, so
// they are as safe as that, and known before anything is deleted.
type LogNote struct {
	// CompleteAt is a position before which the log has all commits until the End of the point. It is empty if the server was lost just then.
	CompleteAt string `json:"complete_at,omitempty"`
	// LogFrom is the End of the first base backup whose log is kept up to this one; zero if all are.
	LogFrom time.Time `json:"log_from,omitzero"`
}

func (p Point) name() string { return "recovery point " + FormatTime(p.ShownTime()) }

// MethodName returns Method without its reason, such as "a dump".
func (p Point) MethodName() string {
	name, _, _ := strings.Cut(p.Method, ",")
	return name
}

// DamageText returns Damage with the name of the recovery point, or "".
func (p Point) DamageText() string {
	if p.Damage == "" {
		return ""
	}
	return "the " + p.name() + " is damaged (" + p.Damage + ")"
}

// Consistent reports whether no file changed while it was read, and no copy was half done.
func (p Point) Consistent() bool { return len(p.Changed) == 0 && p.Overlap == "" }

// Inconsistency returns the reason why a recovery point is not Consistent. when says when its files changed, such as "meanwhile".
func (p Point) Inconsistency(when string) string {
	if p.Overlap != "" {
		return p.Overlap
	}
	return strings.Join(p.Changed, ", ") + " changed " + when
}

// Points returns all recovery points, the latest first.
func (r *Repository) Points(ctx context.Context) ([]Point, error) {
	all, err := snapshot.ListSnapshots(ctx, r.kopia, source)
	if err != nil {
		return nil, fmt.Errorf("%s: list the recovery points: %w", r.storage.DisplayName(), damaged(err))
	}
	return r.pointsOf(all)
}

func (r *Repository) pointsOf(all []*snapshot.Manifest) (points []Point, _ error) {
	for _, m := range all {
		if m.IncompleteReason != "" {
			continue
		}
		p := newPoint(m)
		if p.Format != 0 && p.Format != machineFormat {
			return nil, fmt.Errorf("%s: %s has the format %d: %w", r.storage.DisplayName(), p.name(), p.Format, store.ErrLaterRelease)
		}
		if p.Dataset != "" && p.Dataset != r.options.Dataset {
			return nil, fmt.Errorf("%s: found recovery points of the dataset %s, expected %s: if the dataset was renamed, use its former name, or name another folder in \"to\"",
				r.storage.DisplayName(), p.Dataset, r.options.Dataset)
		}
		points = append(points, p)
	}
	slices.SortFunc(points, func(a, b Point) int { return b.Time.Compare(a.Time) })
	distinguish(points)
	return points, nil
}

// ReadablePoints returns the recovery points that can be listed, and passes the damage to skipDamaged if there may be others.
// skipDamaged may be nil. The owner must use Points: it would delete the data of the skipped recovery points.
func (r *Repository) ReadablePoints(ctx context.Context, skipDamaged func(error)) ([]Point, error) {
	damage := r.damage
	points, err := r.Points(ctx)
	if errors.Is(err, ErrDamaged) {
		var all []*snapshot.Manifest
		damage = err
		if all, err = r.intactManifests(ctx); err == nil {
			points, err = r.pointsOf(all)
		}
	}
	if err == nil && damage != nil && skipDamaged != nil {
		skipDamaged(damage)
	}
	return points, err
}

// markedPoints is Points with Options.Damaged.
func (r *Repository) markedPoints(ctx context.Context) ([]Point, error) {
	points, err := r.Points(ctx)
	for i, p := range points {
		if r.options.Damaged != nil && r.options.Damaged(p) {
			points[i].Damage = ErrDamaged.Error()
		}
	}
	return points, err
}

func newPoint(m *snapshot.Manifest) Point {
	p := Point{Time: m.StartTime.ToTime(), End: m.EndTime.ToTime(), manifest: m}
	_ = json.Unmarshal([]byte(m.Description), &p.note) // another text if kopia's own program made it
	if s := m.RootEntry.DirSummary; s != nil {
		p.Files, p.Size = s.TotalFileCount, s.TotalFileSize
	}
	return p
}

// Progress receives the amount of work. Its methods are called concurrently.
type Progress interface {
	Found(files, bytes int64) // in total
	Done(files, bytes int64)  // since the last call
}

// Backup makes a recovery point. Unless all is true, it skips files whose size and times have not changed.
func (r *Repository) Backup(ctx context.Context, from Source, all bool, progress Progress) (Point, error) {
	points, err := r.Points(ctx) // the repository may be that of another dataset
	if err != nil {
		return Point{}, err
	}
	sent := r.storage.sent.Load()
	var p Point
	err = r.write(ctx, func(ctx context.Context, w repo.DirectRepositoryWriter) error {
		start := r.date()
		files := &reading{Repository: r, from: from, writer: w, progress: progress, images: images{source: from}}
		top, err := files.store(ctx, points, all)
		if err != nil {
			return err
		}
		overlap := ""
		if from.Overlap != nil {
			overlap = from.Overlap(ctx)
		}
		m := &snapshot.Manifest{Source: source, StartTime: start, EndTime: max(start, r.date()), RootEntry: new(newEntry(top).DirEntry)}
		if !from.Time.IsZero() {
			m.StartTime = min(start, fs.UTCTimestampFromTime(from.Time))
		}
		if p = newPoint(m); p.Files == 0 && !from.AcceptEmpty { // a new file system has the folder lost+found
			return ErrEmpty
		}
		// The recovery point must not reach the store before its data.
		if err := errors.Join(w.Flush(ctx), r.storage.store.Sync(ctx)); err != nil {
			return err
		}
		m.Pins = []string{identity} // kopia's own program deletes others by its rules
		p.note = note{Dataset: r.options.Dataset, Sent: r.storage.sent.Load() - sent, Changed: files.changed, Single: from.info != nil && !from.info.IsDir(), Position: from.position}
		p.Method, p.Version, p.Server, p.Inexact = from.Method, from.Version, from.Server, from.Inexact
		p.ServerNeeds, p.Transactions, p.Tables = from.ServerNeeds, from.Transactions, from.Tables
		p.TableKeys = from.TableKeys
		p.Overlap, p.Excluded = overlap, from.Excluded
		p.CopiedTo, p.LagUnknown = from.CopiedTo, from.LagUnknown
		p.Owners, p.Holes = files.needs.result()
		p.Names, p.Privileged = files.needs.names(), slices.Sorted(slices.Values(files.needs.privileged))
		if files.machine != nil {
			p.Format, p.Machine, p.Holes = machineFormat, files.machine, files.machine.holes()
		}
		p.Dependencies, p.Volumes = files.images.dependencies(points), files.firstVolumes()
		p.EmptySubvolumes = files.firstEmptySubvolumes()
		if err := r.follow(ctx, &p, points, from); err != nil {
			return err
		}
		if from.Finish != nil {
			if err := from.Finish(ctx); err != nil {
				return err
			}
		}
		if from.Log != nil {
			p.EndPosition, p.LogNote = from.Log()
		}
		p.describe()
		_, err = snapshot.SaveSnapshot(ctx, w, m)
		return err
	})
	return p, err
}

// date returns the time for a manifest.
func (r *Repository) date() fs.UTCTimestamp {
	now, _ := r.options.Clock.Now()
	return fs.UTCTimestampFromTime(now)
}

// describe writes the note into the manifest.
func (p Point) describe() {
	text, _ := store.Rewrite([]byte(p.manifest.Description), p.note) // it has only plain fields
	p.manifest.Description = string(text)
}

// write runs change and returns when its result is in the store.
func (r *Repository) write(ctx context.Context, change func(context.Context, repo.DirectRepositoryWriter) error) error {
	err := repo.DirectWriteSession(ctx, r.kopia, repo.WriteSessionOptions{}, change)
	if err == nil {
		err = r.storage.store.Sync(ctx)
	}
	return err
}

// safety delays the deletion of data that an owner may still need that was suspended and replaced.
var safety = maintenance.SafetyFull

// Expire deletes all recovery points but those to keep, and frees their space after a day or more. The log of a database
// has gaps that begin at the given times. It deletes nothing while the clock is not trusted. Points that are dated ahead of
// the clock stay, and do not count: they would displace the latest points.
func (r *Repository) Expire(ctx context.Context, keep Retention, gaps ...time.Time) error {
	points, err := r.markedPoints(ctx)
	if err != nil {
		return err
	}
	now, trusted := r.options.Clock.Now()
	if !trusted {
		return nil
	}
	points = slices.DeleteFunc(points, func(p Point) bool { return p.Time.After(now) })
	err = r.write(ctx, func(ctx context.Context, w repo.DirectRepositoryWriter) error {
		all, err := snapshot.ListSnapshots(ctx, w, source)
		if err != nil {
			return err
		}
		expired := keep.expiredDespite(points, gaps, r.options.Restores, now)
		if r.options.Held != nil {
			expired = slices.DeleteFunc(expired, r.options.Held)
		}
		for _, m := range all {
			interrupted := m.IncompleteReason != "" // and followed by a complete recovery point
			if interrupted || slices.ContainsFunc(expired, func(p Point) bool { return p.manifest.ID == m.ID }) {
				if err := w.DeleteManifest(ctx, m.ID); err != nil {
					return err
				}
			}
		}
		params, err := maintenance.GetParams(ctx, w)
		if owner := w.ClientOptions().UsernameAtHost(); err == nil && params.Owner != owner {
			params.Owner = owner
			err = maintenance.SetParams(ctx, w, params)
		}
		if err != nil {
			return err
		}
		return resumeMaintenance(ctx, w, params)
	})
	if err != nil {
		return fmt.Errorf("delete expired recovery points: %w", err)
	}
	if err := r.write(ctx, r.freeSpace); err != nil {
		return fmt.Errorf("%w: %w", ErrNotFreed, err)
	}
	return nil
}
