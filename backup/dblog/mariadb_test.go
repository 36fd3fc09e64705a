package dblog

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
)

// TestFullDisk expects that the log is no longer copied to a disk that is almost full, while it can't be stored.
func TestFullDisk(t *testing.T) {
	tier.System(t)
	disk := t.TempDir()
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", disk).CombinedOutput(); err != nil {
		t.Fatalf("mount: %v: %s", err, out)
	}
	t.Cleanup(func() {
		if out, err := exec.Command("umount", disk).CombinedOutput(); err != nil {
			t.Errorf("umount: %v: %s", err, out)
		}
	})
	keyFile, folder := filepath.Join(t.TempDir(), "key"), filepath.Join(disk, "binlog")
	err := errors.Join(os.WriteFile(keyFile, []byte(testkit.NewRecoveryKey()), 0o600), os.Mkdir(folder, 0o700), os.Mkdir(filepath.Join(disk, "store"), 0o700))
	if err != nil {
		t.Fatal(err)
	}
	log := Log{}
	log.Key, err = backup.ReadKey(keyFile)
	if err != nil {
		t.Fatal(err)
	}
	log.Store, err = store.OpenDir(filepath.Join(disk, "store"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	b := &binlog{mariaDB: &mariaDB{Options{Folder: folder, Limit: 1 << 30, Log: log}}, stop: stop}
	if b.full() {
		t.Error("the disk is full before the test")
	}
	piece := make([]byte, 1<<20)
	_, _ = rand.Read(piece)
	if err := os.WriteFile(filepath.Join(folder, "bin.000001"), make([]byte, 15<<20+1<<19), 0o600); err != nil {
		t.Fatal(err)
	}
	defer b.uploads.stop()
	if err := errors.Join(b.add(ctx, "s", piece), b.await(ctx, 0)); err == nil || ctx.Err() == nil {
		t.Errorf("the copy of the log continues: %v", err)
	}
}

func TestRestoreChecksDSNFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "new.dsn")
	if err := errors.Join(os.WriteFile(file, []byte("root:secret@tcp(127.0.0.1:1)/"), 0o600), os.Chmod(file, 0o644)); err != nil {
		t.Fatal(err)
	}
	_, err := newMariaDB(Options{}).Restore(t.Context(), Restore{DSNFile: file})
	if known, is := errors.AsType[*database.Error](err); !is || known.Fault != database.InvalidDSN {
		t.Errorf("found %v, want that a file that all users can read is rejected", err)
	}
}
