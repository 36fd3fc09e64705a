package replication

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// putCopy writes an object to a target, as an earlier run would have.
func putCopy(t *testing.T, target store.Store, key, text string) {
	t.Helper()
	source := openDir(t, t.TempDir())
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
	f, bucket := folders{"here": t.TempDir()}, &statCounter{Store: storetest.StartServer(t).Bucket(t, "target")}
	source, target := Place{aged{openDir(t, f["here"])}, ""}, Place{bucket, ""}
	f.write(t, "here", "a", "one")
	f.write(t, "here", "gone", "one")
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	f.remove(t, "here", "gone")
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

// writeNow writes a file, and lets the virtual clock advance.
func (f folders) writeNow(t *testing.T, in, key, text string) {
	t.Helper()
	f.write(t, in, key, text)
	time.Sleep(5 * time.Second)
}

func keptObjects(r *Replicator) string {
	text := ""
	for _, s := range r.Status() {
		text += fmt.Sprintf("%s %s %v %v; ", s.Target, s.Condition, s.Kept, s.Foreign)
	}
	return strings.NewReplacer("<nil>", "none", "&", "").Replace(strings.TrimSuffix(text, "; "))
}

func expectKept(t *testing.T, r *Replicator, want string) {
	t.Helper()
	if diff := cmp.Diff(want, keptObjects(r)); diff != "" {
		t.Errorf("target, state, kept and foreign objects (-want +got):\n%s", diff)
	}
}

// TestFailoverWithoutReverse lets a service write to a target while the source is lost. Another node finds that when the
// source returns.
func TestFailoverWithoutReverse(t *testing.T) {
	b, real := newBench(t), time.Now()
	f := newFolders(t, b)
	synctest.Test(t, func(t *testing.T) {
		now(real.Add(time.Hour)) // files have the later one of this time and the real one
		for _, key := range []string{"a", "both", "c"} {
			f.writeNow(t, "here", key, "1")
		}
		_, stop := b.node(t, "a")
		time.Sleep(twoRuns)
		stop()
		f.writeNow(t, "here", "both", "at here")
		f.writeNow(t, "here", "late", "1")
		f.writeNow(t, "there", "a", "2")
		f.writeNow(t, "there", "both", "at there")
		f.writeNow(t, "there", "upload", "2")
		r, stop := b.node(t, "b")
		defer stop()
		time.Sleep(twoRuns)
		order(t, r, func(o *Orders) { o.Run, o.Full, o.Accept = o.Run+1, true, true })
		const there = "a=2 both=at there c=1 late=1 upload=2"
		f.expect(t, "there", there)
		expectKept(t, r, "there blocked none {3 [* a * both - upload]}; cloud in sync none none")

		setSource(t, r, "there")
		f.expect(t, "there", there)
		f.expect(t, "here", "a=2 both=at here c=1 late=1 upload=2")
		f.writeNow(t, "here", "stray", "3")
		time.Sleep(twoRuns)
		if s := r.Status()[0]; s.ReverseCommand() != "pharos replication reverse photos --from here" {
			t.Errorf("found the command %q", s.ReverseCommand())
		}
		expectKept(t, r, "here blocked {1 [* both]} {1 [- stray]}; cloud in sync {1 [* both]} none") // its copy is younger than the source

		order(t, r, func(o *Orders) { o.Run, o.Full, o.Accept, o.Discard = o.Run+1, false, false, true })
		f.remove(t, "there", "c") // the former source has the originals of these
		f.remove(t, "there", "late")
		time.Sleep(twoRuns)
		for _, name := range []string{"here", "cloud"} {
			f.expect(t, name, "a=2 both=at there upload=2")
		}
		expectKept(t, r, "here in sync none none; cloud in sync none none")
	})
}

// TestEarlierObjectsWithoutDeletes checks that runs which delete nothing do not turn an unknown object into a copy.
func TestEarlierObjectsWithoutDeletes(t *testing.T) {
	b, real := newBench(t), time.Now()
	f := newFolders(t, b)
	b.cfg.Datasets[0].Deletes = false
	synctest.Test(t, func(t *testing.T) {
		now(real.Add(time.Hour))
		f.writeNow(t, "here", "a", "1")
		f.writeNow(t, "there", "unknown", "1")
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(2 * twoRuns)
		expectKept(t, r, "there in sync {1 [- unknown]} none; cloud in sync none none")
	})
}

// TestTargetWithEarlierObjects begins with a target that another tool has filled.
func TestTargetWithEarlierObjects(t *testing.T) {
	b, real := newBench(t), time.Now()
	f := newFolders(t, b)
	synctest.Test(t, func(t *testing.T) {
		now(real.Add(time.Hour))
		f.writeNow(t, "here", "equal", "1")
		f.writeNow(t, "there", "equal", "1")
		f.writeNow(t, "there", "older", "1")
		f.writeNow(t, "here", "older", "2")
		f.writeNow(t, "cloud", "unknown", "1")
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(twoRuns)
		f.expect(t, "there", "equal=1 older=2")
		f.remove(t, "here", "equal")
		time.Sleep(twoRuns)
		f.expect(t, "there", "older=2")
		f.expect(t, "cloud", "older=2 unknown=1")
		expectKept(t, r, "there in sync none none; cloud in sync {1 [- unknown]} none")
	})
}
