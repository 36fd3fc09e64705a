package store_test

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func openVersioned(t *testing.T) (store.Versioner, storetest.Attacker) {
	t.Helper()
	server := storetest.StartVersionedServer(t)
	settings := server.LockedSettings(t, "vault")
	b, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	return b.(store.Versioner), storetest.Attacker{T: t, Client: server.Client(t), Bucket: settings.Bucket}
}

// contentsAsOf returns the objects of a time, as a listing and as single reads find them.
func contentsAsOf(t *testing.T, b store.Store, at time.Time) map[string]string {
	t.Helper()
	listed, err := store.AsOf(t.Context(), b, "", at)
	direct, err2 := store.AsOf(t.Context(), b, "", at)
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	all := map[string]string{}
	for o, err := range listed.List(t.Context(), "", "") {
		if err != nil {
			t.Fatal(err)
		}
		body, read, err := direct.Open(t.Context(), o.Key, store.Range{ETag: o.ETag})
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(body)
		if err := errors.Join(err, body.Close()); err != nil || read.Size != o.Size {
			t.Fatalf("read %+v of %+v: %v", read, o, err)
		}
		all[o.Key] = string(text)
	}
	return all
}

func TestAsOf(t *testing.T) {
	tier.System(t)
	t.Parallel()
	b, attacker := openVersioned(t)
	for _, key := range []string{"a", "a b+c", "ab", "gone", "gelöscht 100%", "twice", "twice"} {
		storetest.Put(t, b, key, "first "+key)
	}
	storetest.Put(t, b, "twice", "second")
	attacker.Delete("gone", "gelöscht 100%")
	before := storetest.EndSecond()
	attacker.Delete("a", "twice")
	attacker.Write("a", "ab", "added", "gone")
	attacker.Delete("ab")
	after := storetest.EndSecond()

	const junk = "pay for your data"
	for at, want := range map[time.Time]map[string]string{
		before: {"a": "first a", "a b+c": "first a b+c", "ab": "first ab", "twice": "second"},
		after:  {"a": junk, "a b+c": "first a b+c", "added": junk, "gone": junk},
	} {
		if diff := cmp.Diff(want, contentsAsOf(t, b, at)); diff != "" {
			t.Errorf("as of %s: %s", at, diff)
		}
	}
	view, err := store.AsOf(t.Context(), b, "", before)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := view.Stat(t.Context(), "added"); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("found a later object: %v", err)
	}
	expectReadOnly(t, view, "a")
	for at, want := range map[time.Time]string{before.Add(-time.Hour): "the time of the first version", after.Add(time.Hour): "the present time"} {
		if _, err := store.AsOf(t.Context(), b, "", at); !errors.Is(err, store.ErrTime) || !strings.Contains(err.Error(), want) {
			t.Errorf("found %v, expected %s", err, want)
		}
	}
}

// expectReadOnly tries each method that writes or deletes.
func expectReadOnly(t *testing.T, s store.Store, key string) {
	t.Helper()
	ctx, upload := t.Context(), store.Upload{Key: key}
	errs := map[string]error{
		"Copy":        s.Copy(ctx, store.Object{Key: key}, "copy"),
		"Delete":      s.Delete(ctx, key, ""),
		"AbortUpload": s.AbortUpload(ctx, upload),
	}
	_, errs["Put"] = s.Put(ctx, store.Write{Key: key, Body: strings.NewReader("")})
	_, errs["StartUpload"] = s.StartUpload(ctx, key, nil)
	_, errs["PutPart"] = s.PutPart(ctx, upload, store.Part{}, strings.NewReader(""))
	_, errs["FinishUpload"] = s.FinishUpload(ctx, upload, nil, "")
	for method, err := range errs {
		if !errors.Is(err, store.ErrReadOnly) {
			t.Errorf("%s: found %v, expected %v", method, err, store.ErrReadOnly)
		}
	}
}

func TestAsOfNeedsVersions(t *testing.T) {
	tier.System(t)
	t.Parallel()
	dir, err := store.OpenDir(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []store.Store{dir, storetest.StartVersionedServer(t).Bucket(t, "plain")} {
		storetest.Put(t, s, "a", "content")
		if _, err := store.AsOf(t.Context(), s, "", time.Now()); !errors.Is(err, store.ErrNoVersions) {
			t.Errorf("%s: found %v, expected that it has no versions", s, err)
		}
	}
}

// The versions of a key are on two pages, and versitygw lists the delete markers of a page before its versions.
func TestHistoriesOfSeveralPages(t *testing.T) {
	tier.System(t)
	t.Parallel()
	b, attacker := openVersioned(t)
	const keys = 340
	for n := range keys {
		key := fmt.Sprintf("log/%04d", n)
		storetest.Put(t, b, key, "good")
		if n != 100 {
			attacker.Delete(key)
			attacker.Write(key)
		}
	}
	for _, first := range []int{0, 3} {
		n := first
		for h, err := range b.Histories(t.Context(), "log/", fmt.Sprintf("log/%04d", first-1)) {
			if err != nil || h.Key() != fmt.Sprintf("log/%04d", n) || n != 100 && (len(h) != 3 || !h[1].Marker || h[2].Size != int64(len("good"))) {
				t.Fatalf("found %+v as number %d: %v", h, n, err)
			}
			n++
		}
		if n != keys {
			t.Errorf("the listing ended at %d, expected %d", n, keys)
		}
	}
}
