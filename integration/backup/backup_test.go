package backup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	db "github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/store"
)

// noProgress implements backup.Progress.
type noProgress struct{}

func (noProgress) Found(int64, int64) {}
func (noProgress) Done(int64, int64)  {}

// newKey makes the file recovery.key in a folder.
func newKey(t *testing.T, dir string) backup.Key {
	t.Helper()
	path := filepath.Join(dir, "recovery.key")
	if err := os.WriteFile(path, []byte(testkit.NewRecoveryKey()), 0o600); err != nil {
		t.Fatal(err)
	}
	key, err := backup.ReadKey(path)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// archiver stores the log and base backups of one server at a time.
type archiver struct {
	t            *testing.T
	dir          string // with the store "vault" and the key
	log          dblog.Log
	repository   *backup.Repository
	complete     atomic.Pointer[dblog.Mark] // all commits before it are stored
	inexact      atomic.Pointer[string]
	server       dblog.Server
	method       string // of the last base backup
	tablesAtRisk string // also
	stop         func()
	ends         atomic.Int64 // of streams
}

func newBackup(t *testing.T) *archiver {
	t.Helper()
	dir := t.TempDir()
	vault := filepath.Join(dir, "vault")
	if err := os.Mkdir(vault, 0o700); err != nil {
		t.Fatal(err)
	}
	target, err := store.OpenDir(vault)
	if err != nil {
		t.Fatal(err)
	}
	key := newKey(t, dir)
	b := &archiver{t: t, dir: dir, log: dblog.Log{Store: target, Prefix: "stock/log/", Key: key, Dataset: "stock"}, stop: func() {}}
	b.repository, err = backup.Create(t.Context(), backup.Options{Store: target, Prefix: "stock/base/", Key: key, Dataset: "stock", Folder: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.repository.Close)
	b.complete.Store(&dblog.Mark{})
	return b
}

// stream stores the log of a server instead of that of the former one. It fails the test at a gap, unless there must be one.
func (b *archiver) stream(server database, gap bool) {
	b.t.Helper()
	b.stop()
	to := dblog.Options{Log: b.log, Complete: func(at dblog.Mark) { b.complete.Store(&at) }}
	to.Inexact = func(reason string) { b.inexact.Store(&reason) }
	b.server = server.source(to)
	if gap {
		if err := b.server.Stream(b.t.Context(), func() {}); !errors.Is(err, dblog.ErrGap) {
			b.t.Fatalf("found %v, expected a gap in the log", err)
		}
	}
	ctx, cancel := context.WithCancel(b.t.Context())
	stopped, started := make(chan struct{}), make(chan error, 2)
	go func() {
		defer close(stopped)
		if gap {
			to.AfterGap = true
			started <- server.source(to).Stream(ctx, func() { started <- nil })
		}
		for ctx.Err() == nil { // the server is started again
			if err := b.server.Stream(ctx, func() {}); errors.Is(err, dblog.ErrGap) {
				b.t.Error(err)
			}
			b.ends.Add(1)
			time.Sleep(100 * time.Millisecond)
		}
	}()
	b.stop = func() {
		cancel()
		<-stopped
	}
	b.t.Cleanup(b.stop)
	if gap { // a base backup could create the replication slot at the same time, and end the stream
		if err := <-started; err != nil {
			b.t.Fatal(err)
		}
	}
}

// base makes a base backup.
func (b *archiver) base() backup.Point {
	b.t.Helper()
	base, err := b.server.StartBaseBackup(b.t.Context())
	if err != nil {
		b.t.Fatal(err)
	}
	defer func() { _ = base.Close() }()
	b.method, b.tablesAtRisk = base.Method, base.Inexact
	point, err := b.repository.Backup(b.t.Context(), backup.Output(replication.BaseName, base, base.Position, func(ctx context.Context) error {
		testkit.Eventually(b.t, func() error {
			stored, err := b.log.Covers(ctx, cmp.Or(base.EndsIn, base.Position), base.End)
			if err == nil && !stored {
				err = errors.New("the log of the base backup is not stored")
			}
			return err
		})
		return nil
	}), false, noProgress{})
	if err != nil {
		b.t.Fatal(err)
	}
	return point
}

// wait returns when all transactions until now are stored.
func (b *archiver) wait() {
	b.t.Helper()
	now := time.Now()
	testkit.Eventually(b.t, func() error {
		if !b.complete.Load().Time.After(now) {
			return errors.New("the log is not stored")
		}
		return nil
	})
}

// newSource returns the part of Pharos that copies a server.
func newSource(t *testing.T, engine db.Engine, dsn string, o dblog.Options) dblog.Server {
	t.Helper()
	o.DSN, o.Dataset, o.Target, o.Folder, o.Limit = dsn, "stock", "vault", t.TempDir(), 1<<30
	server, err := dblog.New(engine, o)
	if err != nil {
		t.Fatal(err)
	}
	return server
}

// dsnFile returns a new file with a DSN.
func dsnFile(t *testing.T, dsn string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "dsn")
	if err := os.WriteFile(file, []byte(dsn), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// restore restores a base backup and the log to a destination.
func (b *archiver) restore(engine db.Engine, point backup.Point, at time.Time, to string) dblog.Replayed {
	t := b.t
	t.Helper()
	r, w := io.Pipe()
	go func() { w.CloseWithError(b.repository.CopyFile(t.Context(), point, replication.BaseName, w)) }()
	restore := dblog.Restore{Base: r, Position: point.Position, To: to, At: at, Progress: func(int) {}}
	if info, err := os.Stat(to); err == nil && !info.IsDir() {
		restore.To, restore.DSNFile = "", to
	}
	want := b.complete.Load().Position
	done, err := newSource(t, engine, "", dblog.Options{Log: b.log}).Restore(t.Context(), restore)
	if err != nil {
		t.Fatal(err)
	}
	if sameLog := engine == db.PostgreSQL || !at.IsZero(); sameLog && !done.Reached && done.End.Position < want { // a failover of MariaDB is a gap
		t.Errorf("the restore to %v ends at %v, expected %s", at, done.End, want)
	}
	return done
}
