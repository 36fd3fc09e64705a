package replication

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/internal/bounded"
	"github.com/scloudstack/pharos/recovery"
	"github.com/scloudstack/pharos/store"
)

// Points are the settings of a dataset that is stored as recovery points. Its source is the path Dataset.Source.Dir.
type Points struct {
	Database  *Database // the source, or nil if it is a path
	Pre, Post []string  // programs that make and remove a snapshot, or nil
	Retention recovery.Retention
	KeyFile   string // see recovery.ReadKey
}

// OpenPoints opens the recovery points at a target for reading.
func (d Dataset) OpenPoints(ctx context.Context, target Location) (*recovery.Repository, error) {
	o, err := d.pointOptions(target, "")
	if err != nil {
		return nil, err
	}
	at, err := target.Open()
	if err != nil {
		return nil, err
	}
	o.Store = store.WithRetries(at.Store)
	return recovery.Open(ctx, o)
}

func (d Dataset) pointOptions(target Location, folder string) (recovery.Options, error) {
	key, err := recovery.ReadKey(d.Points.KeyFile)
	prefix := target.Prefix
	if d.database() != nil {
		prefix += "base/" // beside the log
	}
	return recovery.Options{Prefix: prefix, Key: key, Folder: folder}, err
}

// PointProgress counts files of recovery points as objects.
type PointProgress struct{ *Progress }

// Found implements recovery.Progress.
func (p PointProgress) Found(files, bytes int64) {
	p.Objects.Store(p.DoneObjects.Load() + files)
	p.Bytes.Store(p.DoneBytes.Load() + bytes)
}

// Done implements recovery.Progress.
func (p PointProgress) Done(files, bytes int64) {
	p.DoneObjects.Add(files)
	p.DoneBytes.Add(bytes)
}

// makePoint stores a recovery point and deletes the expired ones. A full run also verifies it.
func (r *run) makePoint(ctx context.Context) error {
	o, err := r.dataset.pointOptions(Location{Prefix: r.to.Prefix}, filepath.Join(r.spoolDir, "recovery", r.dataset.Name, r.target))
	if err != nil {
		return err
	}
	r.to.Store = store.WithRetries(limitedStore{r.to.Store, r.limiter})
	o.Store = r.to.Store
	points, err := recovery.Create(ctx, o)
	if err != nil {
		return err
	}
	defer points.Close()
	progress := PointProgress{r.progress}
	point, err := r.backup(ctx, points)
	if err == nil && r.full {
		err = points.Verify(ctx, point, progress)
		if errors.Is(err, recovery.ErrDamaged) { // store the damaged blocks again
			if point, err = r.backup(ctx, points); err == nil {
				err = points.Verify(ctx, point, progress)
			}
		}
	}
	if err != nil {
		return err
	}
	if !point.Consistent() {
		r.warning = "inconsistent: " + point.Changed[0] + " changed while it was read"
	}
	if err := points.Expire(ctx, r.dataset.Points.Retention, r.logEnds...); err != nil || r.dataset.database() == nil {
		return err
	}
	return r.expireLog(ctx, points)
}

// backup makes a recovery point, of a snapshot if there are commands for one.
func (r *run) backup(ctx context.Context, points *recovery.Repository) (recovery.Point, error) {
	if r.dataset.database() != nil {
		return r.baseBackup(ctx, points)
	}
	var point recovery.Point
	err := r.dataset.Points.withSnapshot(ctx, snapshotMark(r.spoolDir, r.dataset.Name), func() error {
		from, err := recovery.OpenSource(r.dataset.Source.Dir)
		from.AcceptEmpty = r.accept
		if err == nil || r.accept && errors.Is(err, recovery.ErrEmpty) {
			point, err = points.Backup(ctx, from, r.full, PointProgress{r.progress})
			if !errors.Is(err, recovery.ErrEmpty) {
				return err
			}
		}
		reason := err.Error()
		if errors.Is(err, recovery.ErrEmpty) {
			reason += ": mount it, or accept that with 'pharos replication run " + r.dataset.Name + " --accept'"
		}
		return &BlockedError{Reason: reason}
	})
	return point, err
}

// limitedStore limits the bandwidth of a store.
type limitedStore struct {
	store.Store
	limiter *limiter
}

func (s limitedStore) Put(ctx context.Context, w store.Write) (store.Object, error) {
	if seeker, is := w.Body.(io.Seeker); is && s.limiter.rate.Load() > 0 {
		w.Body = struct {
			io.Reader
			io.Seeker
		}{limited{Reader: w.Body, ctx: ctx, limiter: s.limiter, done: new(atomic.Int64)}, seeker}
	}
	return s.Store.Put(ctx, w)
}

// snapshotMark returns the name of the file that has content while a snapshot exists.
func snapshotMark(folder, dataset string) string {
	return filepath.Join(folder, "snapshots", dataset)
}

const commandTimeout = 10 * time.Minute

// withSnapshot calls use between the commands Pre and Post. Post always runs, also after errors and for a snapshot that
// a killed node left behind. Jobs of the same dataset wait for each other.
func (p *Points) withSnapshot(ctx context.Context, mark string, use func() error) error {
	if p.Pre == nil && p.Post == nil {
		return use()
	}
	f, err := lockFile(ctx, mark)
	if err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	defer func() { _ = f.Close() }()
	// It fails if a former process was killed before it had made the snapshot. If there is one, pre fails.
	_ = p.removeSnapshot(ctx, f)
	if _, err := f.WriteString("exists\n"); err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	err = command(ctx, "pre", p.Pre)
	if err == nil {
		err = use()
	}
	return errors.Join(err, p.removeSnapshot(context.WithoutCancel(ctx), f))
}

// removeSnapshot runs Post if the marked snapshot exists.
func (p *Points) removeSnapshot(ctx context.Context, mark *os.File) error {
	if info, err := mark.Stat(); err != nil || info.Size() == 0 {
		return err
	}
	if err := command(ctx, "post", p.Post); err != nil {
		return err
	}
	return mark.Truncate(0)
}

// removeLeftSnapshot removes the snapshot of a former process of this node.
func (p *Points) removeLeftSnapshot(ctx context.Context, mark string) error {
	if _, err := os.Stat(mark); p.Post == nil || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	f, err := lockFile(ctx, mark)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	return p.removeSnapshot(ctx, f)
}

func command(ctx context.Context, name string, argv []string) error {
	if argv == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if output, err := (bounded.Program{Argv: argv}).Run(ctx); err != nil {
		return fmt.Errorf("%s command %s: %w: %s", name, argv[0], err, output)
	}
	return nil
}

// lockFile creates and locks a file. Closing it unlocks it.
func lockFile(ctx context.Context, path string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	for {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if errors.Is(err, unix.EWOULDBLOCK) {
			err = sleep(ctx, time.Second)
			if err == nil {
				continue
			}
		}
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		return f, nil
	}
}

// KeyHolder is a node with a key for recovery points.
type KeyHolder struct {
	Node        string `json:"node"`
	Site        string `json:"site"`
	Fingerprint string `json:"fingerprint"`
}

// OwnKey returns the key of this node, or nil if it has none or needs none.
func (r *Replicator) OwnKey() *KeyHolder {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range r.cfg.Datasets {
		if d.Points == nil || !r.cfg.Active {
			continue
		}
		if key, err := recovery.ReadKey(d.Points.KeyFile); err == nil {
			return &KeyHolder{r.cfg.Node, r.cfg.Site, key.Fingerprint()}
		}
		break // all datasets have the same key
	}
	return nil
}

// AddKeys adds the nodes with a key to the datasets with recovery points.
func (r *Replicator) AddKeys(all []Status, keys []KeyHolder) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range all {
		if d, err := r.cfg.Find(all[i].Dataset); err == nil && d.Points != nil {
			all[i].Keys = keys
		}
	}
}
