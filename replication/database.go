package replication

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/recovery"
	"github.com/scloudstack/pharos/recovery/dblog"
)

// Database is a source whose log is streamed between the base backups.
type Database struct {
	Name     string
	Engine   database.Engine
	DSNFiles []string // one for each member; its user may replicate
	// SlotLimit is the log in bytes that is retained while the store is unreachable.
	SlotLimit uint64
}

// BaseName is the name of the base backup in a recovery point.
const BaseName = "base.tar"

// Log returns the log of the database at a target.
func (d Dataset) Log(target Place) (dblog.Log, error) {
	key, err := recovery.ReadKey(d.Points.KeyFile)
	return dblog.Log{Store: target.Store, Prefix: target.Prefix + "log/", Key: key}, err
}

// server returns the member with the DSN in a file.
func (d Dataset) server(dsnFile string, o dblog.Options) (dblog.Server, error) {
	dsn, err := database.ReadDSN(dsnFile)
	if err != nil {
		return nil, err
	}
	o.DSN, o.Dataset, o.Limit = dsn, d.Name, d.database().SlotLimit
	return dblog.New(d.database().Engine, o)
}

// database returns nil if the source is none.
func (d Dataset) database() *Database {
	if d.Points == nil {
		return nil
	}
	return d.Points.Database
}

// needsBase reports whether the database has no base backup that its log continues.
func (j *job) needsBase(s State) bool { return j.dataset.database() != nil && s.Base.IsZero() }

// finishBase sets the result of a base backup. The log determines the time to which the copy is complete.
func (s *State) finishBase(err error, complete, oldest time.Time) {
	s.CompleteTo = complete
	if err != nil {
		return
	}
	if s.Base.IsZero() {
		s.Base = time.Now()
	}
	s.LogEnds = slices.DeleteFunc(slices.Clone(s.LogEnds), oldest.After)
}

// baseBackup makes a recovery point of the database.
func (r *run) baseBackup(ctx context.Context, points *recovery.Repository) (recovery.Point, error) {
	log, err := r.dataset.Log(r.to)
	if err != nil {
		return recovery.Point{}, err
	}
	db := r.dataset.database()
	members := database.NewMembers(ctx, db.Engine, db.DSNFiles)
	primary, err := database.CurrentPrimary(members.Observe())
	members.Close()
	if err != nil {
		return recovery.Point{}, fmt.Errorf("database %s: %w", db.Name, err)
	}
	server, err := r.dataset.server(primary.Name, dblog.Options{Target: r.target, Folder: r.spoolDir, Log: log})
	if err != nil {
		return recovery.Point{}, err
	}
	base, err := server.StartBaseBackup(ctx)
	if errors.Is(err, dblog.ErrSynchronous) {
		err = &BlockedError{Reason: err.Error()}
	}
	if err != nil {
		return recovery.Point{}, err
	}
	defer func() { _ = base.Close() }()
	logStored := func(ctx context.Context) error { return r.waitForLog(ctx, base) }
	return points.Backup(ctx, recovery.Output(BaseName, base, base.Position, logStored), r.full, PointProgress{r.progress})
}

// waitForLog returns when the log that a base backup needs is stored.
func (r *run) waitForLog(ctx context.Context, base *dblog.BaseBackup) error {
	const patience = time.Minute
	log, err := r.dataset.Log(r.to)
	for end := time.Now().Add(patience); err == nil; err = sleep(ctx, time.Second) {
		var there bool
		if there, err = log.Covers(ctx, base.Position, base.End); there || err != nil {
			return err
		}
		if time.Now().After(end) {
			return errors.New("the base backup can't be restored, because the log of the database is not stored")
		}
	}
	return err
}

// expireLog deletes the log before the oldest base backup.
func (r *run) expireLog(ctx context.Context, points *recovery.Repository) error {
	all, err := points.Points(ctx)
	if err != nil || len(all) == 0 {
		return err
	}
	log, err := r.dataset.Log(r.to)
	if err != nil {
		return err
	}
	r.oldest = all[len(all)-1].End
	return log.DeleteBefore(ctx, all[len(all)-1].Position)
}

// RestoreDatabase restores a base backup and the log after it. See dblog.Restore for the arguments.
func (d Dataset) RestoreDatabase(ctx context.Context, points *recovery.Repository, base recovery.Point, target Location, to string, at time.Time, progress *Progress) (start string, err error) {
	log, err := d.Log(Place{points.Store(), target.Prefix})
	if err != nil {
		return "", err
	}
	server, err := dblog.New(d.database().Engine, dblog.Options{Log: log})
	if err != nil {
		return "", err
	}
	r, w := io.Pipe()
	defer func() { _ = r.Close() }()
	go func() { w.CloseWithError(points.CopyFile(ctx, base, BaseName, w)) }()
	done := func(bytes int) { progress.DoneBytes.Add(int64(bytes)) }
	return server.Restore(ctx, dblog.Restore{Base: r, Position: base.Position, To: to, At: at, Progress: done})
}
