package objects

import (
	"context"
	"crypto/md5"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestLargeObjects(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	source, target := Place{server.Bucket(t, "source"), ""}, Place{server.Bucket(t, "target"), "copy/"}
	back := Place{storetest.OpenTree(t, t.TempDir()), ""}
	data := make([]byte, 13<<20)
	for i := range data {
		data[i] = byte(i * i >> 7)
	}
	const size = 5 << 20 // unlike the part size of copies
	original := storetest.Upload(t, source.Store, "big", data, size, size, 3<<20)
	storetest.Upload(t, source.Store, "uneven", data, 5<<20, 6<<20, 2<<20)
	// An interrupted run left one good part and a damaged one, and another upload that nobody needs.
	u, err := target.Store.StartUpload(t.Context(), "copy/big", map[string]string{"X-Amz-Meta-Owner": "ann"})
	if err != nil {
		t.Fatal(err)
	}
	for i, text := range []string{string(data[:size]), strings.Repeat("x", size)} {
		if _, err := target.Store.PutPart(t.Context(), u, store.Part{Number: i + 1, Offset: int64(i * size), Size: size}, strings.NewReader(text)); err != nil {
			t.Fatal(err)
		}
	}
	server.Restart(t) // MinIO lists the uploads below a folder only from its memory
	if _, err := target.Store.StartUpload(t.Context(), "copy/orphan", nil); err != nil {
		t.Fatal(err)
	}
	sent := &counted{Store: target.Store}
	if err := pass(t, source, Place{sent, "copy/"}, nil); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]int{1, 2, 2, 3, 3}, sent.sorted()); diff != "" { // 1, 2 and 3 of uneven
		t.Errorf("parts sent (-want +got):\n%s", diff)
	}
	if err := pass(t, target, back, nil); err != nil {
		t.Fatal(err)
	}
	for _, at := range []Place{target, back} {
		o, err := at.Store.Stat(t.Context(), at.Prefix+"big")
		if err != nil || o.ETag != original.ETag || o.Header["X-Amz-Meta-Owner"] != "ann" {
			t.Errorf("%s: %+v, %v; want the ETag %s", at, o, err, original.ETag)
		}
		if got := md5.Sum([]byte(storetest.Content(t, at.Store, at.Prefix+"big"))); got != md5.Sum(data) {
			t.Errorf("%s: the content differs", at)
		}
		if got := md5.Sum([]byte(storetest.Content(t, at.Store, at.Prefix+"uneven"))); got != md5.Sum(data) {
			t.Errorf("%s: the content of the object with uneven parts differs", at)
		}
		if left, err := at.Store.Uploads(t.Context(), ""); err != nil || len(left) > 0 {
			t.Errorf("%s: left behind: %+v, %v", at, left, err)
		}
	}
}

// counted notes the parts that are sent, and fails some.
type counted struct {
	store.Store
	lose  bool                // the next answer to a complete upload
	fail  func(part int) bool // or nil
	mu    sync.Mutex
	parts []int
}

func (c *counted) PutPart(ctx context.Context, u store.Upload, p store.Part, body io.Reader) (store.Part, error) {
	c.mu.Lock()
	c.parts = append(c.parts, p.Number)
	c.mu.Unlock()
	if c.fail != nil && c.fail(p.Number) {
		return p, errBroken
	}
	return c.Store.PutPart(ctx, u, p, body)
}

func (c *counted) FinishUpload(ctx context.Context, u store.Upload, parts []store.Part, condition string) (store.Object, error) {
	o, err := c.Store.FinishUpload(ctx, u, parts, condition)
	if c.lose {
		c.lose = false
		return o, errBroken
	}
	return o, err
}

func (c *counted) sorted() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(slices.Values(c.parts))
}

// TestFailures has a part that always fails in the first run, and an object that can never be copied.
func TestFailures(t *testing.T) {
	source, target := Place{storetest.OpenTree(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	storetest.Upload(t, source.Store, "big", make([]byte, 13<<20), 5<<20, 5<<20, 3<<20)
	storetest.Put(t, source.Store, "x", "a file")
	putCopy(t, target.Store, "x/y", "a folder of the same name")
	for _, key := range []string{"big", "big", "orphan"} {
		if _, err := target.Store.StartUpload(t.Context(), key, nil); err != nil {
			t.Fatal(err)
		}
	}
	synctest.Test(t, func(t *testing.T) { // the clock begins in the year 2000
		storetest.Put(t, target.Store, trashPrefix("photos")+"19990101T000000Z/old", "expired")
		for _, want := range []struct {
			sent         []int
			failed, left int
		}{
			{[]int{1, 2, 3, 3, 3, 3, 3, 3, 3}, 2, 1},
			{[]int{3}, 1, 0},
		} {
			sent := &counted{Store: target.Store, fail: func(part int) bool {
				time.Sleep(time.Duration(part) * time.Second) // the last one, after the others have arrived
				return part == 3 && want.failed == 2
			}}
			var failed *Failed
			if err := pass(t, source, Place{sent, ""}, func(r *Pass) { r.opts.Deletes = false }); !errors.As(err, &failed) || failed.Count != want.failed {
				t.Errorf("%+v: got %v", want, err)
			}
			if diff := cmp.Diff(want.sent, sent.sorted()); diff != "" {
				t.Errorf("parts sent (-want +got):\n%s", diff)
			}
			if left, err := target.Store.Uploads(t.Context(), ""); err != nil || len(left) != want.left {
				t.Errorf("%+v: uploads left behind: %+v, %v", want, left, err)
			}
		}
		if keys := storetest.Keys(t, target.Store, trashPrefix("photos")); len(keys) > 0 {
			t.Errorf("the expired trash has %q", keys)
		}
	})
}

// TestLostAnswer breaks the connection after the last request of an upload has succeeded. Nothing is sent again.
func TestLostAnswer(t *testing.T) {
	source, target := Place{storetest.OpenTree(t, t.TempDir()), ""}, &counted{Store: storetest.OpenTree(t, t.TempDir()), lose: true}
	storetest.Upload(t, source.Store, "big", make([]byte, 13<<20), 5<<20, 5<<20, 3<<20)
	synctest.Test(t, func(t *testing.T) { // the backoff takes no time
		if err := pass(t, source, Place{target, ""}, nil); err != nil {
			t.Error(err)
		}
	})
	if diff := cmp.Diff([]int{1, 2, 3}, target.sorted()); diff != "" {
		t.Errorf("parts sent (-want +got):\n%s", diff)
	}
}
