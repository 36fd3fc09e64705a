package store_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestSyncKeepsFilesOfWriters(t *testing.T) {
	d := openDir(t, t.TempDir())
	body := readerFunc(func([]byte) (int, error) {
		if err := d.Sync(t.Context()); err != nil {
			return 0, err
		}
		return 0, io.EOF
	})
	if _, err := d.Put(t.Context(), store.Write{Key: "x", Body: body}); err != nil {
		t.Error(err)
	}
}

func TestOnlyNamedLinksAreFollowed(t *testing.T) {
	root := t.TempDir()
	d, err := store.OpenDir(root, "named/")
	err = errors.Join(err, os.Mkdir(filepath.Join(root, "real"), 0o700), os.Symlink("real", filepath.Join(root, "named")), os.Symlink("real", filepath.Join(root, "other")))
	if err != nil {
		t.Fatal(err)
	}
	storetest.Put(t, d, "named/x", "x")
	if len(storetest.Keys(t, d, "named/")) != 1 {
		t.Error("the named folder is not listed")
	}
	if _, err := d.Stat(t.Context(), "other/x"); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("read: %v", err)
	}
	if _, err := store.OpenServed(t, root).Put(t.Context(), store.Write{Key: "other/y", Body: strings.NewReader("")}); !errors.Is(err, store.ErrInTheWay) {
		t.Errorf("write: %v", err)
	}
}

// TestSameMoveAtOnce moves one object to one key from several goroutines, as the jobs of a dataset do with a conflict in
// their source. The object never loses its last name, and no temporary name stays.
func TestSameMoveAtOnce(t *testing.T) {
	root := t.TempDir()
	d := openDir(t, root)
	const trashed = store.Folder + "trash/x"
	for round := range 300 {
		content := strings.Repeat("x", round)
		o := storetest.Put(t, d, "x", content)
		var movers sync.WaitGroup
		for range 8 {
			movers.Go(func() {
				err := d.Copy(t.Context(), o, trashed)
				if err == nil {
					err = d.Delete(t.Context(), o.Key, o.ETag)
				}
				if err != nil && !errors.Is(err, store.ErrNotFound) && !errors.Is(err, store.ErrChanged) {
					t.Error(err)
				}
			})
		}
		movers.Wait()
		if got := storetest.Content(t, d, trashed); got != content {
			t.Fatalf("round %d: found %q, expected %q", round, got, content)
		}
	}
	if left, err := os.ReadDir(filepath.Join(root, store.Folder, "tmp")); err != nil || len(left) > 0 {
		t.Errorf("found the temporary files %v (%v)", left, err)
	}
}
