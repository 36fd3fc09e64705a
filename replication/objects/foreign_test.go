package objects

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// putCopy writes an object to a target, as an earlier run would have.
func putCopy(t *testing.T, target store.Store, key, text string) {
	t.Helper()
	source := storetest.OpenTree(t, t.TempDir())
	storetest.Put(t, source, key, text)
	if err := pass(t, Place{source, ""}, Place{target, ""}, func(r *Pass) { r.opts.Deletes = false }); err != nil {
		t.Fatal(err)
	}
}

// TestWritesToTarget lets an application create, overwrite, edit and rename objects at a target. The last two preserve the
// metadata of a copy.
func TestWritesToTarget(t *testing.T) {
	tier.System(t)
	each(t, func(t *testing.T, source, target Place) {
		for _, key := range []string{"changed", "edited", "gone", "updated"} {
			storetest.Put(t, source.Store, "data/"+key, "one")
		}
		if err := pass(t, source, target, nil); err != nil {
			t.Fatal(err)
		}
		copied, err := target.Store.Stat(t.Context(), "copy/edited")
		if err != nil {
			t.Fatal(err)
		}
		storetest.Put(t, target.Store, "copy/changed", "app")
		storetest.Put(t, target.Store, "copy/created", "app")
		storetest.Put(t, source.Store, "data/updated", "two")
		err = target.Store.Copy(t.Context(), copied, "copy/renamed")
		_, edit := target.Store.Put(t.Context(), store.Write{Key: copied.Key, Body: strings.NewReader("app"), Size: 3, Header: copied.Header})
		if err := errors.Join(err, edit, source.Store.Delete(t.Context(), "data/gone", copied.ETag)); err != nil {
			t.Fatal(err)
		}

		upload, err := target.Store.StartUpload(t.Context(), "copy/large", nil)
		if err != nil {
			t.Fatal(err)
		}

		want := map[string]string{"changed": "app", "created": "app", "edited": "app", "renamed": "one", "updated": "two"}
		for _, full := range []bool{false, true} {
			var r *Pass
			err := pass(t, source, target, func(next *Pass) { r, next.opts.Full, next.opts.Accept = next, full, true })
			if _, blocked := errors.AsType[*BlockedError](err); !blocked {
				t.Errorf("full %v: found %v, want a blocked run", full, err)
			}
			if diff := cmp.Diff(want, contents(t, target)); diff != "" {
				t.Errorf("full %v (-want +got):\n%s", full, diff)
			}
			if diff := cmp.Diff(&Kept{4, []string{"* changed", "- created", "* edited", "- renamed"}}, r.foreign); diff != "" {
				t.Errorf("full %v: reported (-want +got):\n%s", full, diff)
			}
		}
		if _, err := target.Store.Parts(t.Context(), upload); err != nil {
			t.Errorf("the upload of the application was aborted: %v", err)
		}
		if err := pass(t, source, target, func(r *Pass) { r.opts.Discard = true }); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(contents(t, source), contents(t, target)); diff != "" {
			t.Errorf("after --discard (-source +target):\n%s", diff)
		}
	})
}

// statCounter counts the requests for single objects.
type statCounter struct {
	store.Store
	requests atomic.Int64
}

func (s *statCounter) Stat(ctx context.Context, key string) (store.Object, error) {
	s.requests.Add(1)
	return s.Store.Stat(ctx, key)
}

// TestWriteOfSameSize overwrites the copy of a file, which listings compare only by size and time.
func TestWriteOfSameSize(t *testing.T) {
	tier.System(t)
	root, bucket := t.TempDir(), &statCounter{Store: storetest.StartServer(t).Bucket(t, "target")}
	source, target := Place{aged{storetest.OpenTree(t, root)}, ""}, Place{bucket, ""}
	writeFiles(t, root, "a=one", "gone=one")
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(root, "gone")); err != nil {
		t.Fatal(err)
	}
	bucket.requests.Store(0)
	err := pass(t, source, target, func(r *Pass) {
		r.opts.Deletes, r.history.Adopted, r.history.Checked = false, true, time.Now().Add(time.Minute)
	})
	if n := bucket.requests.Load(); err != nil || n > 0 {
		t.Errorf("found %v and %d requests for unchanged objects, want none", err, n)
	}
	storetest.Put(t, bucket, "a", "app")
	for name, change := range map[string]func(*Pass){
		"incremental": func(r *Pass) { r.history.Checked = time.Now().Add(-time.Minute) },
		"full":        func(r *Pass) { r.opts.Full = true },
	} {
		err := pass(t, source, target, change)
		if _, blocked := errors.AsType[*BlockedError](err); !blocked || storetest.Content(t, bucket, "a") != "app" {
			t.Errorf("%s run: found %v, want a blocked run that keeps the object", name, err)
		}
	}
}
