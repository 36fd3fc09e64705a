package replication

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// The owner needs no database server for that.
func TestOwnerMergesTheLog(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFiles(t, dir, map[string]string{"key": testkit.NewRecoveryKey()})
	d := Dataset{
		Name: "shopdb", Targets: []Location{{Name: "vault", Dir: t.TempDir()}}, Incremental: Every(24 * time.Hour),
		Points: &Points{Database: &Database{Name: "shopdb", Engine: database.PostgreSQL}, KeyFile: dir + "/key"}, trust: Config{}.readOnly(),
	}
	now := time.Now()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(now)) // files have real times
		j := newJob(Config{Folder: t.TempDir()}, d, d.Targets[0], slog.New(slog.DiscardHandler))
		j.lease = store.NewLease(store.Lease{})
		method := d.method().(databaseMethod)
		at, err := j.target.Open()
		if err != nil {
			t.Fatal(err)
		}
		base, err := method.options(at)
		if err != nil {
			t.Fatal(err)
		}
		log := logAt(base)
		for i := range uint64(10) {
			if err := log.Add(t.Context(), dblog.Piece{Stream: "00000001-1", From: 100 * i, To: 100 * (i + 1)}, make([]byte, 100)); err != nil {
				t.Fatal(err)
			}
		}
		defer start(t.Context(), func(ctx context.Context) { method.own(ctx, j, target{Place: at}) })()
		// The first round adds the merged piece, and the second deletes its nine parts.
		for round, expected := range []int{11, 2} {
			synctest.Sleep(dblog.MergeInterval)
			if keys := storetest.Keys(t, at.Store, log.Prefix); len(keys) != expected {
				t.Fatalf("after round %d: found %q, expected %d pieces", round+1, keys, expected)
			}
		}
	})
}
