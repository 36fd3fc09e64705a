package objects

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestSortListing(t *testing.T) {
	tier.Soak(t, 10*time.Second, tier.AlsoTest, tier.Seeded)
	dir := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		keys := rapid.SliceOf(rapid.StringMatching("[a./]{1,4}")).Draw(t, "keys")
		listing := func(yield func(store.Object, error) bool) {
			for _, key := range keys {
				if !yield(store.Object{Key: key}, nil) {
					return
				}
			}
		}
		var got []string
		for o, err := range sortListing(listing, dir, rapid.IntRange(1, 5).Draw(t, "at once")) {
			if got = append(got, o.Key); err != nil {
				t.Fatal(err)
			}
		}
		if want := slices.Compact(slices.Sorted(slices.Values(keys))); !slices.Equal(want, got) {
			t.Errorf("found %q, want %q", got, want)
		}
	})
}

// backward is a bucket that lists in the reverse order.
type backward struct{ store.Store }

func (backward) IsBucket() bool { return true }

func (b backward) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		var all []store.Object
		for o, err := range b.Store.List(ctx, prefix, after) {
			if all = append(all, o); err != nil {
				yield(o, err)
				return
			}
		}
		for _, o := range slices.Backward(all) {
			if !yield(o, nil) {
				return
			}
		}
	}
}

// copyAndRestore expects that the first run copies all objects, that the next run and a full run
// copy nothing, and that a restore returns all objects.
func copyAndRestore(t *testing.T, source, target Place) {
	t.Helper()
	want := contents(t, source)
	for i, copies := range []int{len(want), 0, 0} {
		var r *Pass
		_, opaqueTarget := target.Store.(opaque)
		err := pass(t, source, target, func(next *Pass) { r, next.opts.Full, next.plain = next, i == 2, !opaqueTarget })
		if err != nil || r.copied.Load() != int64(copies) {
			t.Fatalf("run %d copied %d objects, want %d: %v", i, r.copied.Load(), copies, err)
		}
	}
	back := Place{storetest.OpenTree(t, t.TempDir()), ""}
	if _, err := Restore(t.Context(), target, back, "", false, &meter.Progress{}); err != nil || !cmp.Equal(want, contents(t, back)) {
		t.Errorf("the restored objects differ: %v", err)
	}
}

func TestFolderOrder(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	for name, open := range map[string]func(string) store.Store{
		"server":   func(word string) store.Store { return server.Bucket(t, word) },
		"backward": func(string) store.Store { return backward{storetest.OpenDir(t, t.TempDir())} },
	} {
		t.Run(name, func(t *testing.T) {
			source := Place{open("source"), "data/"}
			for _, key := range []string{"a", "report/figure.png", "report.pdf", "report-1/x", "report-1.a/y", "z"} {
				storetest.Put(t, source.Store, "data/"+key, key)
			}
			copyAndRestore(t, source, Place{open("target"), "copy/"})
		})
	}
}

// opaque is a bucket whose ETags look like MD5 sums, but have their digits in the reverse order.
type opaque struct{ store.Store }

func (opaque) IsBucket() bool { return true }

func scramble(etag string) string {
	sum, err := hex.DecodeString(etag)
	if err != nil || len(sum) != md5.Size {
		return etag
	}
	slices.Reverse(sum)
	return hex.EncodeToString(sum)
}

func scrambled(o store.Object, err error) (store.Object, error) {
	o.ETag = scramble(o.ETag)
	return o, err
}

func (s opaque) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range s.Store.List(ctx, prefix, after) {
			if !yield(scrambled(o, err)) {
				return
			}
		}
	}
}

func (s opaque) Stat(ctx context.Context, key string) (store.Object, error) {
	return scrambled(s.Store.Stat(ctx, key))
}

func (s opaque) Open(ctx context.Context, key string, r store.Range) (io.ReadCloser, store.Object, error) {
	r.ETag = scramble(r.ETag)
	body, o, err := s.Store.Open(ctx, key, r)
	o.ETag = scramble(o.ETag)
	return body, o, err
}

func (s opaque) Put(ctx context.Context, w store.Write) (store.Object, error) {
	w.If = scramble(w.If)
	return scrambled(s.Store.Put(ctx, w))
}

func (s opaque) Delete(ctx context.Context, key, etag string) error {
	return s.Store.Delete(ctx, key, scramble(etag))
}

func TestETagsThatAreNoSums(t *testing.T) {
	for name, sizes := range map[string][]int{"one": {1}, "many": {0, 1, 2, 3, 4, 5}, "large": {largestSmall + 1}} {
		t.Run(name, func(t *testing.T) {
			source := Place{opaque{storetest.OpenDir(t, t.TempDir())}, ""}
			for _, size := range sizes {
				storetest.Put(t, source.Store, fmt.Sprint(size), strings.Repeat("x", size))
			}
			copyAndRestore(t, source, Place{storetest.OpenTree(t, t.TempDir()), ""})
			copyAndRestore(t, source, Place{opaque{storetest.OpenDir(t, t.TempDir())}, ""})
			if left := storetest.Keys(t, source.Store, store.Folder); len(left) > 0 {
				t.Errorf("the source has %q", left)
			}
		})
	}
}

// The only object of a bucket is no proof that its ETags are no sums.
func TestOnlyObjectIsDamaged(t *testing.T) {
	s := rotten{backward{storetest.OpenDir(t, t.TempDir())}}
	o := storetest.Put(t, s, "a", "text")
	c := newCopier(Place{s, ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}, true, meter.NewLimiter(0), &meter.Progress{})
	if _, err := c.copy(t.Context(), o, store.Absent, false); err == nil || !strings.Contains(err.Error(), "damaged") {
		t.Errorf("found %v", err)
	}
}
