package objects

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// silent is a store that does not answer requests for objects. With outage, it then does not answer listings either.
type silent struct {
	store.Store
	outage bool
	opened *atomic.Bool
}

var errSilent = &url.Error{Op: "Get", URL: "https://s3.example", Err: errBroken}

func (s silent) Open(context.Context, string, store.Range) (io.ReadCloser, store.Object, error) {
	s.opened.Store(true)
	return nil, store.Object{}, errSilent
}

func (s silent) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	if s.outage && s.opened.Load() {
		return func(yield func(store.Object, error) bool) { yield(store.Object{}, errSilent) }
	}
	return s.Store.List(ctx, prefix, after)
}

// TestOutageDuringFullRun loses a store while a full run compares its objects. They do not count as failed, because a full
// run with failed objects is complete and reports that the source may be damaged. If the source still answers other requests,
// only the objects have failed.
func TestOutageDuringFullRun(t *testing.T) {
	source, target := Place{storetest.OpenTree(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	storetest.Put(t, source.Store, "a", "good")
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	lost := func(p Place, outage bool) Place { return Place{silent{p.Store, outage, new(atomic.Bool)}, ""} }
	for _, tt := range []struct {
		source, target Place
		outage         bool
	}{{lost(source, true), target, true}, {source, lost(target, true), true}, {lost(source, false), target, false}} {
		synctest.Test(t, func(t *testing.T) { // the backoff takes no time
			var r *Pass
			err := pass(t, tt.source, tt.target, func(full *Pass) { r, full.opts.Full = full, true })
			var failed *Failed
			if errors.As(err, &failed) == tt.outage || tt.outage != unreachable(err) || !tt.outage && r.unverified == nil {
				t.Errorf("%+v: found %v, unverified %v", tt, err, r.unverified)
			}
		})
	}
}

// endless is a store with objects that do not end.
type endless struct {
	store.Store
	opened func()
}

func (endless) IsTree() bool { return false }

func (e endless) Open(context.Context, string, store.Range) (io.ReadCloser, store.Object, error) {
	e.opened()
	return io.NopCloser(rand.Reader), store.Object{}, nil
}

// TestInterruptedComparison interrupts the comparison of a large object, which has no limit of the bandwidth.
func TestInterruptedComparison(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	at := Place{endless{opened: cancel}, ""}
	if _, err := newCopier(at, at, true, meter.NewLimiter(0), &meter.Progress{}).compareContents(ctx, pair{}); !errors.Is(err, context.Canceled) {
		t.Errorf("found %v", err)
	}
}

// TestUnrepairedCopy has a target that can be read but not written to. A full run reports the damaged copy, which the next
// incremental run does not find, but not the new object.
func TestUnrepairedCopy(t *testing.T) {
	dir := t.TempDir()
	source, target := Place{storetest.OpenTree(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, dir), ""}
	storetest.Put(t, source.Store, "a", "good")
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	storetest.Damage(t, filepath.Join(dir, "a"))
	storetest.Put(t, source.Store, "new", "good")
	target.Store = broken{Store: target.Store, fail: func() bool { return true }}
	synctest.Test(t, func(t *testing.T) { // the backoff takes no time
		var r *Pass
		err := pass(t, source, target, func(full *Pass) { r, full.opts.Full = full, true })
		var failed *Failed
		if !errors.As(err, &failed) || failed.Count != 2 || r.unverified == nil || r.unverified.Count != 1 || r.unverified.First["a"] == "" {
			t.Errorf("found %v, unverified %v", err, r.unverified)
		}
	})
}

// TestDestroyedSource removes a source while it is copied. The run must not look complete.
func TestDestroyedSource(t *testing.T) {
	for name, leave := range map[string]bool{"removed": false, "unmounted": true} {
		t.Run(name, func(t *testing.T) {
			root := filepath.Join(t.TempDir(), "files")
			if err := os.Mkdir(root, 0o755); err != nil {
				t.Fatal(err)
			}
			source := Place{storetest.OpenTree(t, root), ""}
			for i := range 60 { // more than are copied at the same time
				storetest.Put(t, source.Store, fmt.Sprint(i), "x")
			}
			destroy := sync.OnceFunc(func() {
				if err := os.Rename(root, root+"-destroyed"); err != nil {
					t.Error(err)
				}
				if leave {
					_ = os.Mkdir(root, 0o755)
				}
			})
			target := broken{Store: storetest.OpenTree(t, t.TempDir()), fail: func() bool {
				destroy()
				return false
			}}
			if err := pass(t, source, Place{target, ""}, nil); err == nil {
				t.Error("the run was complete")
			}
		})
	}
}
