package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/kopia/kopia/repo/maintenance"

	"github.com/scloudstack/pharos/store"
)

// refusingStore fails one kind of request for the keys with a prefix.
type refusingStore struct {
	store.Store
	request, prefix string
}

func (s refusingStore) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	if s.request == "list" && strings.HasPrefix(prefix, s.prefix) {
		return func(yield func(store.Object, error) bool) { yield(store.Object{}, store.ErrCredentials) }
	}
	return s.Store.List(ctx, prefix, after)
}

func (s refusingStore) Open(ctx context.Context, key string, r store.Range) (io.ReadCloser, store.Object, error) {
	if s.request == "open" && strings.HasPrefix(key, s.prefix) {
		return nil, store.Object{}, store.ErrCredentials
	}
	return s.Store.Open(ctx, key, r)
}

func (s refusingStore) Delete(ctx context.Context, key, etag string) error {
	if s.request == "delete" && strings.HasPrefix(key, s.prefix) {
		return store.ErrCredentials
	}
	return s.Store.Delete(ctx, key, etag)
}

// TestStoreFailsWhilePacksAreDeleted expects that the maintenance ends, with a lasting warning and without a goroutine left.
func TestStoreFailsWhilePacksAreDeleted(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	defer func(former maintenance.SafetyParameters) { safety = former }(safety)
	safety = maintenance.SafetyNone
	for _, fault := range []refusingStore{{nil, "list", "vms/p"}, {nil, "list", "vms/s"}, {nil, "delete", "vms/p"}, {nil, "open", "vms/s"}} {
		b := newBench(t)
		b.put("a", random(1, 1000))
		b.backup(b.open(), false)
		const unused = 200 // more than kopia's queue holds
		for i := range unused {
			check(t, os.WriteFile(filepath.Join(b.target, "vms", fmt.Sprintf("p%032x", i)), []byte("unused"), 0o600))
		}
		if fault.request == "open" { // the marker that a failed run leaves
			check(t, os.WriteFile(filepath.Join(b.target, "vms", fmt.Sprintf("s%032x-s%016x1", 1, 1)), []byte("session"), 0o600))
		}
		fault.Store = b.options.Store
		b.options.Store = fault
		r := b.open()
		for range 2 {
			if err := r.Expire(t.Context(), Retention{Last: 1}); !errors.Is(err, ErrNotFreed) {
				t.Errorf("%s %s: found %v, expected %v", fault.request, fault.prefix, err, ErrNotFreed)
			}
		}
		stacks := make([]byte, 1<<20)
		if stacks = stacks[:runtime.Stack(stacks, true)]; strings.Contains(string(stacks), "DeleteUnreferencedBlobs") || len(b.packs()) < unused {
			t.Errorf("%s %s: found %d packs, and the goroutines\n%s", fault.request, fault.prefix, len(b.packs()), stacks)
		}
	}
}

// A deleted block that is copied to a new pack in each cycle is never dropped.
func TestMaintenanceCopiesNoDeletedBlocks(t *testing.T) {
	defer func(former maintenance.SafetyParameters) { safety = former }(safety)
	safety = maintenance.SafetyNone
	safety.RequireTwoGCCycles = true
	b := newBench(t)
	r := b.open()
	expired := random(1, 1000)
	id, _, _ := r.hash(expired).ContentID()
	for _, data := range [][]byte{expired, random(2, 1001)} {
		b.put("a", data)
		b.backup(r, true)
	}
	before, err := r.kopia.ContentInfo(t.Context(), id)
	check(t, err)
	check(t, r.Expire(t.Context(), Retention{Last: 1}))
	after, err := r.kopia.ContentInfo(t.Context(), id)
	if err != nil || !after.Deleted || after.PackBlobID != before.PackBlobID {
		t.Errorf("found %+v (%v), expected a deleted block in %s", after, err, before.PackBlobID)
	}
}
