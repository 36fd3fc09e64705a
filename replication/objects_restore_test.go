package replication

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/replication/transfer"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestRestoreWithThingsInTheWay(t *testing.T) {
	copied, root, outside := Place{openDir(t, t.TempDir()), ""}, t.TempDir(), t.TempDir()
	to := Place{openDir(t, root), ""}
	for _, key := range []string{strings.Repeat("n", 255), "\xff\n", "file/x", "inside/x", "outside/x", "link", "empty", "full"} {
		storetest.Put(t, copied.Store, key, "restored")
	}
	writeFiles(t, root, "file=own", "own/y=own", "inside->own", "outside->"+outside, "link->own/y", "full/x=own")
	if err := os.Mkdir(filepath.Join(root, "empty"), 0o700); err != nil {
		t.Fatal(err)
	}
	result, err := RestoreObjects(t.Context(), copied, to, "", false, &transfer.Progress{})
	if err != nil || result.Copied != 2 || result.Conflicts != 6 {
		t.Errorf("without overwrite: %+v, %v", result, err)
	}
	if result, err = RestoreObjects(t.Context(), copied, to, "inside/", true, &transfer.Progress{}); err != nil || result.Copied != 1 {
		t.Errorf("one folder: %+v, %v", result, err)
	}
	result, _ = RestoreObjects(t.Context(), copied, to, "", true, &transfer.Progress{})
	if result.Copied != 4 || result.Failed == nil || result.Failed.Count != 1 || result.Failed.First["full"] == "" {
		t.Errorf("with overwrite: %+v", result)
	}
	want := contents(t, copied)
	delete(want, "full")
	want["full/x"], want["own/y"] = "own", "own"
	if diff := cmp.Diff(want, contents(t, to)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if written, _ := os.ReadDir(outside); len(written) > 0 {
		t.Errorf("wrote %v through a link", written)
	}
}

func TestRestoreListsAllFailures(t *testing.T) {
	copied, to := Place{exact{openDir(t, t.TempDir())}, ""}, Place{openDir(t, t.TempDir()), ""}
	for i := range sampled + 1 {
		storetest.Put(t, copied.Store, "a//"+strings.Repeat("x", i+1), "no file can have this name")
	}
	storetest.Put(t, copied.Store, "b", "file")
	storetest.Put(t, copied.Store, "b/c", "needs a folder") // one of the two fails, and neither displaces the other
	result, _ := RestoreObjects(t.Context(), copied, to, "", true, &transfer.Progress{})
	if result.Copied != 1 || len(contents(t, to)) != 1 || result.Failed == nil || len(result.Failed.First) != sampled+2 {
		t.Errorf("found %+v", result)
	}
}

func TestOverwriteComparesContents(t *testing.T) {
	copied, root := Place{openDir(t, t.TempDir()), ""}, t.TempDir()
	to := Place{openDir(t, root), ""}
	storetest.Put(t, copied.Store, "a", "good")
	before := storetest.Put(t, to.Store, "a", "good")
	writeFiles(t, root, "a=evil")
	if err := os.Chtimes(filepath.Join(root, "a"), before.Modified, before.Modified); err != nil {
		t.Fatal(err)
	}
	if result, err := RestoreObjects(t.Context(), copied, to, "", true, &transfer.Progress{}); err != nil || result.Copied != 1 {
		t.Errorf("damaged destination: %+v, %v", result, err)
	}
	if result, _ := RestoreObjects(t.Context(), Place{rotten{copied.Store}, ""}, to, "", true, &transfer.Progress{}); result.Failed == nil {
		t.Errorf("damaged copy: %+v", result)
	}
	if got := storetest.Content(t, to.Store, "a"); got != "good" {
		t.Errorf("found %q", got)
	}
}

func TestRepetitionRemovesTemporaryFiles(t *testing.T) {
	for name, repeat := range map[string]func(from, to Place) error{
		"run": func(from, to Place) error { return pass(t, from, to, nil) },
		"restore": func(from, to Place) error {
			_, err := RestoreObjects(t.Context(), from, to, "", false, &transfer.Progress{})
			return err
		},
	} {
		from, root := Place{openDir(t, t.TempDir()), "data/"}, t.TempDir()
		to := Place{openDir(t, root), "\xff/"}
		storetest.Put(t, from.Store, "data/a", "text")
		writeFiles(t, filepath.Join(root, store.Folder), "tmp/X=te", "uploads/Y/data=")
		_, err := to.Store.StartUpload(t.Context(), "\xff/a", nil)
		if err := errors.Join(err, repeat(from, to)); err != nil {
			t.Fatal(err)
		}
		store.RemoveFolder(root)
		if left, err := os.ReadDir(filepath.Join(root, store.Folder)); err == nil {
			t.Errorf("%s left %v", name, left)
		}
	}
}
