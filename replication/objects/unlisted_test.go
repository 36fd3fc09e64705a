package objects

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// omitting is a store whose listing of all objects lacks the key "hidden", without an error.
type omitting struct {
	store.Store
	bucket bool
}

func (s omitting) IsBucket() bool { return s.bucket }

func (s omitting) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range s.Store.List(ctx, prefix, after) {
			omitted := prefix == "" && o.Key == "hidden"
			if !omitted && !yield(o, err) {
				return
			}
		}
	}
}

// later lets a pass begin long after the last write.
func later(r *Pass) { r.progress.Started = time.Now().Add(time.Minute) }

func TestDeleteIsConfirmedAtTheSource(t *testing.T) {
	accepted := func(r *Pass) { later(r); r.opts.Accept = true }
	earlier := func(r *Pass) { r.progress.Started = time.Now().Add(-time.Hour) }
	for _, tt := range []struct {
		name         string
		bucket       bool
		denies       bool
		change       func(*Pass)
		stays, fails bool
	}{
		{name: "bucket", bucket: true, change: later, stays: true, fails: true},
		{name: "accepted", bucket: true, change: accepted, stays: true, fails: true},
		{name: "limited permission", bucket: true, denies: true, change: later, stays: true, fails: true},
		{name: "directory", change: later, stays: true, fails: true},
		{name: "object written during the run", bucket: true, change: earlier, stays: true},
		{name: "file created again during the run", change: earlier},
	} {
		t.Run(tt.name, func(t *testing.T) {
			source, target := Place{storetest.OpenDir(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
			for _, key := range []string{"a", "gone", "hidden"} {
				storetest.Put(t, source.Store, key, "1")
			}
			if err := pass(t, source, target, nil); err != nil {
				t.Fatal(err)
			}
			if err := source.Store.Delete(t.Context(), "gone", stat(t, source, "gone").ETag); err != nil {
				t.Fatal(err)
			}
			faulty := omitting{source.Store, tt.bucket}
			source.Store = faulty
			if tt.denies {
				source.Store = denying{faulty}
			}
			err := pass(t, source, target, tt.change)
			failed, _ := errors.AsType[*Failed](err)
			named := failed != nil && failed.Count == 1 && strings.Contains(failed.First["hidden"], "listing is incomplete")
			if tt.fails && !named || !tt.fails && err != nil {
				t.Errorf("found the error %v, expected a failed object: %t", err, tt.fails)
			}
			want := map[string]string{"a": "1"}
			if tt.stays {
				want["hidden"] = "1"
			}
			if diff := cmp.Diff(want, contents(t, target)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

// Servers that store objects as files must not report a folder as the deleted object of its name.
func TestObjectThatBecameAFolderIsDeleted(t *testing.T) {
	tier.System(t)
	source, target := Place{storetest.StartServer(t).Bucket(t, ""), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	o := storetest.Put(t, source.Store, "a", "1")
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	if err := source.Store.Delete(t.Context(), "a", o.ETag); err != nil {
		t.Fatal(err)
	}
	storetest.Put(t, source.Store, "a/b", "2")
	if err := pass(t, source, target, later); err != nil {
		t.Error(err)
	}
	if diff := cmp.Diff(map[string]string{"a/b": "2"}, contents(t, target)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// denying is a bucket that answers 403 instead of 404, as S3 can if the permission to list is limited.
type denying struct{ omitting }

func (s denying) Stat(ctx context.Context, key string) (store.Object, error) {
	o, err := s.Store.Stat(ctx, key)
	if errors.Is(err, store.ErrNotFound) {
		return o, store.ErrCredentials
	}
	return o, err
}

// TestCopiesStayAfterManyDeletes has more delete markers than a page of a listing has objects.
func TestCopiesStayAfterManyDeletes(t *testing.T) {
	tier.System(t)
	start := storetest.StartVersionedServer
	if storetest.IsSeaweedFS() { // it needs no options for versions
		start = func(t testing.TB) *storetest.Server { return storetest.StartServer(t) }
	}
	server := start(t)
	bucket := server.Bucket(t, "")
	if err := server.Client(t).EnableVersioning(t.Context(), server.Settings(t, "").Bucket); err != nil {
		t.Fatal(err)
	}
	source, target := Place{bucket, ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	storetest.Put(t, bucket, "a", "1")
	storetest.Put(t, bucket, "e/z", "1")
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	for i := range 1100 {
		o := storetest.Put(t, bucket, fmt.Sprintf("e/g%04d", i), "1")
		if err := bucket.Delete(t.Context(), o.Key, o.ETag); err != nil {
			t.Fatal(err)
		}
	}
	err := pass(t, source, target, later)
	if diff := cmp.Diff(map[string]string{"a": "1", "e/z": "1"}, contents(t, target)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	incomplete := storetest.IsSeaweedFS() && errors.As(err, new(*Failed)) // not each of its listings is
	if err != nil && !incomplete {
		t.Errorf("found the error %v, expected a failed object only with SeaweedFS", err)
	}
	if omits, err := store.MayOmitObjects(t.Context(), bucket); omits != storetest.IsSeaweedFS() || err != nil {
		t.Errorf("found %t and %v, expected that only SeaweedFS omits objects", omits, err)
	}
	plain := server.Bucket(t, "plain")
	storetest.Keys(t, plain, "")
	if omits, err := store.MayOmitObjects(t.Context(), plain); omits || err != nil {
		t.Errorf("found %t and %v without versioning", omits, err)
	}
}
