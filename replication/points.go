package replication

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"sync/atomic"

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
