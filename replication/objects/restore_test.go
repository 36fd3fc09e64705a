package objects

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestRestoreWithThingsInTheWay(t *testing.T) {
	copied, root, outside := Place{storetest.OpenTree(t, t.TempDir()), ""}, t.TempDir(), t.TempDir()
	to := Place{storetest.OpenTree(t, root), ""}
	for _, key := range []string{strings.Repeat("n", 255), "\xff\n", "file/x", "inside/x", "outside/x", "link", "empty", "full"} {
		storetest.Put(t, copied.Store, key, "restored")
	}
	writeFiles(t, root, "file=own", "own/y=own", "inside->own", "outside->"+outside, "link->own/y", "full/x=own")
	if err := os.Mkdir(filepath.Join(root, "empty"), 0o700); err != nil {
		t.Fatal(err)
	}
	result, err := Restore(t.Context(), copied, to, "", false, &meter.Progress{})
	if err != nil || result.Copied != 2 || result.Conflicts != 6 {
		t.Errorf("without overwrite: %+v, %v", result, err)
	}
	if result, err = Restore(t.Context(), copied, to, "inside/", true, &meter.Progress{}); err != nil || result.Copied != 1 {
		t.Errorf("one folder: %+v, %v", result, err)
	}
	result, _ = Restore(t.Context(), copied, to, "", true, &meter.Progress{})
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
	copied, to := Place{exact{storetest.OpenDir(t, t.TempDir())}, ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	for i := range sampled + 1 {
		storetest.Put(t, copied.Store, "a//"+strings.Repeat("x", i+1), "no file can have this name")
	}
	storetest.Put(t, copied.Store, "b", "file")
	storetest.Put(t, copied.Store, "b/c", "needs a folder") // one of the two fails, and neither displaces the other
	result, _ := Restore(t.Context(), copied, to, "", true, &meter.Progress{})
	if result.Copied != 1 || len(contents(t, to)) != 1 || result.Failed == nil || len(result.Failed.First) != sampled+2 {
		t.Errorf("found %+v", result)
	}
}

func TestOverwriteComparesContents(t *testing.T) {
	copied, root := Place{storetest.OpenTree(t, t.TempDir()), ""}, t.TempDir()
	to := Place{storetest.OpenTree(t, root), ""}
	storetest.Put(t, copied.Store, "a", "good")
	before := storetest.Put(t, to.Store, "a", "good")
	writeFiles(t, root, "a=evil")
	if err := os.Chtimes(filepath.Join(root, "a"), before.Modified, before.Modified); err != nil {
		t.Fatal(err)
	}
	if result, err := Restore(t.Context(), copied, to, "", true, &meter.Progress{}); err != nil || result.Copied != 1 {
		t.Errorf("damaged destination: %+v, %v", result, err)
	}
	if result, _ := Restore(t.Context(), Place{rotten{copied.Store}, ""}, to, "", true, &meter.Progress{}); result.Failed == nil {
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
			_, err := Restore(t.Context(), from, to, "", false, &meter.Progress{})
			return err
		},
	} {
		from, root := Place{storetest.OpenTree(t, t.TempDir()), "data/"}, t.TempDir()
		to := Place{storetest.OpenTree(t, root), "\xff/"}
		storetest.Put(t, from.Store, "data/a", "text")
		writeFiles(t, filepath.Join(root, store.Folder), "tmp/X=te", "uploads/Y/data=")
		_, err := to.Store.StartUpload(t.Context(), "\xff/a", nil)
		if err := errors.Join(err, repeat(from, to)); err != nil {
			t.Fatal(err)
		}
		_ = os.RemoveAll(filepath.Join(root, store.Folder, "runs")) // only a run has a marker
		store.RemoveFolder(root)
		if left, err := os.ReadDir(filepath.Join(root, store.Folder)); err == nil {
			t.Errorf("%s left %v", name, left)
		}
	}
}

func TestCompareAndRestore(t *testing.T) {
	tier.System(t)
	each(t, func(t *testing.T, source, target Place) {
		for _, key := range []string{"a", "b", "sub/c", "sub/d"} {
			storetest.Put(t, source.Store, "data/"+key, key)
		}
		if err := pass(t, source, target, nil); err != nil {
			t.Fatal(err)
		}
		storetest.Put(t, source.Store, "data/a", "changed")
		storetest.Put(t, source.Store, "data/new", "x")
		storetest.Put(t, target.Store, "copy/old", "x")
		for _, contents := range []bool{false, true} {
			var got []Difference
			n, err := Compare(t.Context(), source, target, nil, contents, func(d Difference) { got = append(got, d) })
			if diff := cmp.Diff([]Difference{{Kind: "*", Key: "a"}, {Kind: "+", Key: "new"}, {Kind: "-", Key: "old"}}, got); diff != "" || n != 5 || err != nil {
				t.Errorf("%d objects, %v (-want +got):\n%s", n, err, diff)
			}
		}
		one := Place{source.Store, "one/"}
		if result, err := Restore(t.Context(), target, one, "sub/c", false, &meter.Progress{}); err != nil || result.Copied != 1 {
			t.Errorf("one object: %+v, %v", result, err)
		}
		back := Place{source.Store, "back/"}
		storetest.Put(t, back.Store, "back/sub/d", "kept")
		result, err := Restore(t.Context(), target, back, "sub", false, &meter.Progress{})
		if diff := cmp.Diff(Restored{Objects: 2, Copied: 1, Bytes: 5, Conflicts: 1, First: []string{"sub/d"}}, result); diff != "" || err != nil {
			t.Errorf("%v (-want +got):\n%s", err, diff)
		}
		result, err = Restore(t.Context(), target, back, "", true, &meter.Progress{})
		if diff := cmp.Diff(Restored{Objects: 5, Copied: 4, Bytes: 8, Present: 1}, result); diff != "" || err != nil {
			t.Errorf("%v (-want +got):\n%s", err, diff)
		}
		if diff := cmp.Diff(contents(t, target), contents(t, back)); diff != "" {
			t.Errorf("(-copy +restored):\n%s", diff)
		}
		header := stat(t, back, "sub/c").Header
		delete(header, store.ModeHeader)
		if len(header) != 2 { // those of storetest.Put
			t.Errorf("a restored object has the header %q", header)
		}
	})
}

// TestInterruptedRestoreDeletesNothing runs a dataset whose source is restored from its copy.
func TestInterruptedRestoreDeletesNothing(t *testing.T) {
	source, target := Place{storetest.OpenTree(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	for i := range 40 { // more than are copied at the same time
		putCopy(t, target.Store, fmt.Sprint(i), "the only copy")
	}
	before := contents(t, target)
	ctx, cancel := context.WithCancel(t.Context())
	interrupted := source
	interrupted.Store = broken{Store: source.Store, fail: func() bool {
		if len(storetest.Keys(t, source.Store, "")) >= 5 {
			cancel()
		}
		return ctx.Err() != nil
	}}
	if _, err := Restore(ctx, target, interrupted, "", false, &meter.Progress{}); err == nil {
		t.Fatal("the restore was not interrupted")
	}
	var blocked *BlockedError
	other := Place{storetest.OpenTree(t, t.TempDir()), ""}
	for _, to := range []Place{source, {source.Store, "elsewhere/"}} { // parallel restores that finish first
		if _, err := Restore(t.Context(), other, to, "", false, &meter.Progress{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := pass(t, source, target, nil); !errors.As(err, &blocked) || !strings.HasPrefix(blocked.Reason, "a restore to the source has not finished") {
		t.Errorf("got %v", err)
	}
	if diff := cmp.Diff(before, contents(t, target)); diff != "" {
		t.Errorf("the copy changed (-want +got):\n%s", diff)
	}
	if _, err := Restore(t.Context(), target, source, "", false, &meter.Progress{}); err != nil {
		t.Fatal(err)
	}
	if err := pass(t, source, target, nil); err != nil {
		t.Errorf("after the restore: %v", err)
	}
	if diff := cmp.Diff(before, contents(t, source)); diff != "" {
		t.Errorf("restored (-want +got):\n%s", diff)
	}
}

// TestRestoreOfDeletedObject deletes an object from the copy after a restore has found it.
func TestRestoreOfDeletedObject(t *testing.T) {
	copied, to := Place{storetest.OpenTree(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	o := storetest.Put(t, copied.Store, "a", "the only copy")
	calls := 0
	to.Store = broken{Store: to.Store, fail: func() bool {
		if calls++; calls != 3 { // 1 and 2 belong to the marker
			return false
		}
		if err := copied.Store.Delete(t.Context(), "a", o.ETag); err != nil {
			t.Error(err)
		}
		return true
	}}
	synctest.Test(t, func(t *testing.T) { // the backoff takes no time
		if result, err := Restore(t.Context(), copied, to, "", false, &meter.Progress{}); err == nil || result.Failed == nil || result.Failed.Count != 1 {
			t.Errorf("%+v, %v", result, err)
		}
	})
}
