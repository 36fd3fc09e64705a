package objects

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// aged is a store whose objects are listed as an hour older, so that new files are settled.
type aged struct{ store.Store }

func (a aged) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range a.Store.List(ctx, prefix, after) {
			o.Modified = o.Modified.Add(-time.Hour)
			if !yield(o, err) {
				return
			}
		}
	}
}

// rotten is a store that flips a bit in each read. Unlike damage, it keeps the ctime of files.
type rotten struct{ store.Store }

func (s rotten) Open(ctx context.Context, key string, r store.Range) (io.ReadCloser, store.Object, error) {
	body, o, err := s.Store.Open(ctx, key, r)
	if err != nil {
		return nil, o, err
	}
	data, err := io.ReadAll(body)
	if len(data) > 0 {
		data[0] ^= 1
	}
	return io.NopCloser(bytes.NewReader(data)), o, errors.Join(err, body.Close())
}

// TestBitRotWithoutMD5 has sources whose ETags are no MD5. A full run replaces damaged copies, and
// keeps good copies of damaged sources.
func TestBitRotWithoutMD5(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	root, bucket := t.TempDir(), server.Bucket(t, "source")
	for name, parts := range map[string][]int{"small": {10}, "large": {5 << 20, 10}} {
		size := 0
		for _, n := range parts {
			size += n
		}
		data := make([]byte, size)
		if err := os.WriteFile(filepath.Join(root, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
		storetest.Upload(t, bucket, name, data, parts...)
	}
	for name, c := range map[string]struct{ source, target store.Store }{
		"files":             {aged{storetest.OpenTree(t, root)}, server.Bucket(t, "target")},
		"multipart objects": {bucket, storetest.OpenTree(t, t.TempDir())},
	} {
		t.Run(name, func(t *testing.T) {
			source, target := Place{c.source, ""}, Place{c.target, ""}
			if err := pass(t, source, target, nil); err != nil {
				t.Fatal(err)
			}
			var r *Pass
			full := func(next *Pass) { r, next.opts.Full = next, true }
			if err := pass(t, source, Place{rotten{c.target}, ""}, full); err != nil || r.copied.Load() != 2 {
				t.Errorf("damaged copies: %d replaced, %v", r.copied.Load(), err)
			}
			err := pass(t, Place{rotten{c.source}, ""}, target, full)
			if err == nil || !strings.Contains(err.Error(), errDamagedSource.Error()) || r.unverified.Count != 2 || r.copied.Load() != 0 {
				t.Errorf("damaged sources: %d copied, %v", r.copied.Load(), err)
			}
		})
	}
}

// TestCompareContentsOfTouchedFiles gives two files new times. Only one also has a new content.
func TestCompareContentsOfTouchedFiles(t *testing.T) {
	root := t.TempDir()
	source, target := Place{storetest.OpenTree(t, root), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	for name, text := range map[string]string{"touched": "old", "changed": "new"} {
		storetest.Put(t, target.Store, name, "old")
		path := filepath.Join(root, name)
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, time.Time{}, time.Now().Add(time.Hour))); err != nil {
			t.Fatal(err)
		}
	}
	var found []Difference
	_, err := Compare(t.Context(), source, target, nil, true, func(d Difference) { found = append(found, d) })
	if err != nil || len(found) != 1 || found[0] != (Difference{Kind: "*", Key: "changed"}) {
		t.Errorf("found %+v, %v", found, err)
	}
}

func TestCopyFromTheFutureHidesNoChange(t *testing.T) {
	file := store.Object{ETag: "~1", Modified: time.Now().Add(-time.Hour)}
	for copied, want := range map[time.Time]bool{time.Now(): true, time.Now().AddDate(1, 0, 0): false} {
		if got := same(file, store.Object{ETag: mark("", ""), Modified: copied}); got != want {
			t.Errorf("a copy of %v counts as current: %v", copied, got)
		}
	}
}
