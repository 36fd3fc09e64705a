package objects

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// each runs a test with all combinations of buckets and directories.
func each(t *testing.T, test func(t *testing.T, source, target Place)) {
	server := storetest.StartServer(t)
	stores := map[string]func(t *testing.T, name string) store.Store{
		"dir": func(t *testing.T, _ string) store.Store { return storetest.OpenTree(t, t.TempDir()) },
		"s3":  func(t *testing.T, name string) store.Store { return server.Bucket(t, name) },
	}
	for from, openSource := range stores {
		for to, openTarget := range stores {
			t.Run(from+" to "+to, func(t *testing.T) {
				test(t, Place{openSource(t, "source"), "data/"}, Place{openTarget(t, "target"), "copy/"})
			})
		}
	}
}

// pass is one run without a job.
func pass(t *testing.T, source, target Place, change func(*Pass)) error {
	t.Helper()
	r := NewPass(Options{
		Dataset: "photos", From: source, To: target, Features: store.Features{PlainETags: true},
		Deletes: true, MaxChange: 0.2, Trash: time.Hour, Confirm: func(context.Context) error { return nil },
		SpoolDir: t.TempDir(), Limiter: meter.NewLimiter(0), Progress: &meter.Progress{Started: time.Now()},
	})
	if change != nil {
		change(r)
	}
	return r.do(t.Context())
}

func contents(t *testing.T, at Place) map[string]string {
	t.Helper()
	all := map[string]string{}
	for o, err := range at.List(t.Context(), "") {
		if err != nil {
			t.Fatal(err)
		}
		all[o.Key] = storetest.Content(t, at.Store, at.Prefix+o.Key)
	}
	return all
}

func TestRun(t *testing.T) {
	tier.System(t)
	each(t, func(t *testing.T, source, target Place) {
		for _, key := range []string{"a", "b/ü", "b/c d", "gone"} {
			storetest.Put(t, source.Store, "data/"+key, "one "+key)
		}
		storetest.Put(t, source.Store, "other", "not in the dataset")
		if err := pass(t, source, target, nil); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(contents(t, source), contents(t, target)); diff != "" {
			t.Errorf("first run (-source +target):\n%s", diff)
		}
		if o, err := target.Store.Stat(t.Context(), "copy/b/ü"); err != nil || o.Header["X-Amz-Meta-Owner"] != "ann" || o.Header["Content-Type"] != "text/plain" {
			t.Errorf("metadata: %+v, %v", o, err)
		}
		gone, err := source.Store.Stat(t.Context(), "data/gone")
		if err != nil {
			t.Fatal(err)
		}
		if err := source.Store.Delete(t.Context(), "data/gone", gone.ETag); err != nil {
			t.Fatal(err)
		}
		storetest.Put(t, source.Store, "data/a", "two a")
		storetest.Put(t, source.Store, "data/new", "")
		if err := pass(t, source, target, nil); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(contents(t, source), contents(t, target)); diff != "" {
			t.Errorf("second run (-source +target):\n%s", diff)
		}
		var trash []string
		for _, key := range storetest.Keys(t, target.Store, store.Folder+"trash/") {
			trash = append(trash, strings.Split(key, "/")[4]+": "+storetest.Content(t, target.Store, key))
		}
		if diff := cmp.Diff([]string{"a: one a", "gone: one gone"}, trash); diff != "" {
			t.Errorf("trash (-want +got):\n%s", diff)
		}
		if err := pass(t, source, target, func(r *Pass) { r.opts.Trash = 0 }); err != nil {
			t.Error(err)
		}
		if keys := storetest.Keys(t, target.Store, store.Folder+"trash/"); len(keys) > 0 {
			t.Errorf("the expired trash has %q", keys)
		}
	})
}

func TestUnchangedObjectsAreNotCopied(t *testing.T) {
	tier.System(t)
	each(t, func(t *testing.T, source, target Place) {
		for i := range 20 {
			storetest.Put(t, source.Store, fmt.Sprintf("data/%d", i), "x")
		}
		for i, want := range []int64{20, 0} {
			var p *meter.Progress
			if err := pass(t, source, target, func(r *Pass) { p = r.progress }); err != nil {
				t.Fatal(err)
			}
			if got := p.DoneObjects.Load(); got != want {
				t.Errorf("run %d copied %d objects, want %d", i, got, want)
			}
		}
	})
}

// TestForeignFiles copies files that other programs write, and that have no checksum.
func TestForeignFiles(t *testing.T) {
	tier.System(t)
	root := t.TempDir()
	server := storetest.StartServer(t)
	source, target := Place{storetest.OpenTree(t, root), ""}, Place{server.Bucket(t, ""), ""}
	write := func(name, text string, age time.Duration) {
		t.Helper()
		path := filepath.Join(root, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path, time.Time{}, time.Now().Add(-age)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 60 {
		write(fmt.Sprintf("f%02d", i), "first", 0)
	}
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	// All files are so new that they are copied again. That is no change that blocks the run.
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	write("f07", "other", time.Hour) // the same size and an older time, but ctime tells
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(contents(t, source), contents(t, target)); diff != "" {
		t.Errorf("(-source +target):\n%s", diff)
	}
}

func TestBlockedRun(t *testing.T) {
	source, target := Place{storetest.OpenTree(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	for i := range 60 {
		storetest.Put(t, source.Store, fmt.Sprintf("k%02d", i), "good")
	}
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	before := contents(t, target)
	for i := range 13 {
		storetest.Put(t, source.Store, fmt.Sprintf("k%02d", i), "encrypted by ransomware")
	}
	storetest.Put(t, source.Store, "new", "new")
	before["new"] = "new"
	want := "13 of 60 objects would be overwritten or deleted, more than max_change 20%"
	var blocked *BlockedError
	if err := pass(t, source, target, nil); !errors.As(err, &blocked) || blocked.Reason != want || blocked.Sample[0] != "* k00" {
		t.Fatalf("%v, %+v", err, blocked)
	}
	if diff := cmp.Diff(before, contents(t, target)); diff != "" {
		t.Errorf("a blocked run changed (-want +got):\n%s", diff)
	}
	if err := pass(t, source, target, func(r *Pass) { r.opts.Accept = true }); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(contents(t, source), contents(t, target)); diff != "" {
		t.Errorf("after --accept (-source +target):\n%s", diff)
	}
	empty := Place{storetest.OpenTree(t, t.TempDir()), ""}
	if err := pass(t, empty, target, nil); !errors.As(err, &blocked) || blocked.Reason != "source is empty, nothing deleted" {
		t.Errorf("empty source: %v", err)
	}
	if got := len(contents(t, target)); got != 61 {
		t.Errorf("%d objects left", got)
	}
}

// broken is a store whose listing ends early, and that fails some requests.
type broken struct {
	store.Store
	after   int // objects until the listing fails
	fail    func() bool
	written func(key string) // called before an object gets its name
}

var errBroken = errors.New("connection reset")

func (b broken) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		n := 0
		for o, err := range b.Store.List(ctx, prefix, after) {
			if n++; b.after > 0 && n > b.after {
				yield(store.Object{}, errBroken)
				return
			}
			if !yield(o, err) {
				return
			}
		}
	}
}

func (b broken) Put(ctx context.Context, w store.Write) (store.Object, error) {
	if b.fail != nil && b.fail() {
		return store.Object{}, errBroken
	}
	if b.written != nil {
		b.written(w.Key)
	}
	o, err := b.Store.Put(ctx, w)
	if err == nil && b.fail != nil && b.fail() {
		return o, errBroken // the answer is lost
	}
	return o, err
}

// TestForeignFilesAtTheTarget discards files that another program wrote to a target.
func TestForeignFilesAtTheTarget(t *testing.T) {
	root := t.TempDir()
	source, target := Place{storetest.OpenTree(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, root), ""}
	for _, name := range []string{"x", "extra"} {
		if err := os.WriteFile(filepath.Join(root, name), []byte("foreign"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	storetest.Put(t, source.Store, "x", "own")
	if err := pass(t, source, target, func(r *Pass) { r.opts.Discard = true }); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[string]string{"x": "own"}, contents(t, target)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestNothingIsDeletedAfterAnIncompleteListing(t *testing.T) {
	source, target := Place{storetest.OpenTree(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	for i := range 10 {
		storetest.Put(t, source.Store, fmt.Sprint(i), "x")
	}
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	source.Store = broken{Store: source.Store, after: 5}
	if err := pass(t, source, target, nil); !errors.Is(err, errBroken) {
		t.Errorf("got %v", err)
	}
	if got := len(contents(t, target)); got != 10 {
		t.Errorf("%d objects left", got)
	}
}

// TestUnlistedObject has an object at the source whose key the listing of the server cannot show.
func TestUnlistedObject(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	source, target := Place{server.Bucket(t, "source"), "data/"}, Place{server.Bucket(t, "target"), ""}
	for _, key := range []string{"a", "gone", "z"} {
		storetest.Put(t, source.Store, "data/"+key, "1")
	}
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	bad := filepath.Join(server.Dir, server.Settings(t, "source").Bucket, "data", "b\x01")
	if err := os.WriteFile(bad, []byte("1"), 0o600); err != nil {
		t.Fatal(err)
	}
	storetest.Put(t, source.Store, "data/a", "2")
	storetest.Put(t, source.Store, "data/new", "2")
	if err := source.Store.Delete(t.Context(), "data/gone", stat(t, source, "gone").ETag); err != nil {
		t.Fatal(err)
	}
	var failed *Failed
	if err := pass(t, source, target, nil); !errors.As(err, &failed) || failed.Count != 1 || !strings.Contains(failed.First["b\uFFFD"], "rename the object") {
		t.Errorf("got %v", err)
	}
	if diff := cmp.Diff(map[string]string{"a": "2", "gone": "1", "new": "2", "z": "1"}, contents(t, target)); diff != "" {
		t.Errorf("with the object (-want +got):\n%s", diff)
	}
	var found []Difference
	objects, err := Compare(t.Context(), source, target, nil, false, func(d Difference) { found = append(found, d) })
	if err != nil || objects != 3 || len(found) != 2 || found[0].Kind != "!" || found[1] != (Difference{Kind: "-", Key: "gone"}) {
		t.Errorf("compare: %d objects, %+v, %v", objects, found, err)
	}
	if err := os.Remove(bad); err != nil {
		t.Fatal(err)
	}
	if err := pass(t, source, target, nil); err != nil {
		t.Error(err)
	}
	if diff := cmp.Diff(contents(t, source), contents(t, target)); diff != "" {
		t.Errorf("without it (-source +target):\n%s", diff)
	}
}

func stat(t *testing.T, at Place, key string) store.Object {
	t.Helper()
	o, err := at.Store.Stat(t.Context(), at.Prefix+key)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// rejected is a store that also lists objects which a directory cannot have.
type rejected struct {
	store.Store
	count int
}

func (many) IsBucket() bool { return false }
func (many) IsTree() bool   { return false }

func (r rejected) List(ctx context.Context, prefix, after string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for i := range r.count {
			if !yield(store.Object{Key: fmt.Sprintf("a//%06d", i), Size: 1}, nil) {
				return
			}
		}
		r.Store.List(ctx, prefix, after)(yield)
	}
}

// TestManyRejectedKeys has more of them than failed objects that a run tries again. The others are copied.
func TestManyRejectedKeys(t *testing.T) {
	source, target := Place{storetest.OpenDir(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	storetest.Put(t, source.Store, "z", "good")
	var failed *Failed
	if err := pass(t, Place{rejected{source.Store, mostFailed + 1}, ""}, target, nil); !errors.As(err, &failed) || failed.Count != mostFailed+1 || len(failed.First) != sampled {
		t.Errorf("found %v", err)
	}
	if got := contents(t, target); got["z"] != "good" {
		t.Errorf("found %q", got)
	}
}

func TestFailedObjectsAreRetried(t *testing.T) {
	source, target := Place{storetest.OpenTree(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	random := rand.New(rand.NewPCG(1, 1))
	var mu sync.Mutex
	flaky := target
	flaky.Store = broken{Store: target.Store, fail: func() bool {
		mu.Lock()
		defer mu.Unlock()
		return random.IntN(4) == 0
	}}
	synctest.Test(t, func(t *testing.T) { // the backoff takes no time
		for _, text := range []string{"first", "second"} {
			for i := range 40 {
				storetest.Put(t, source.Store, fmt.Sprint(i), text)
			}
			if err := pass(t, source, flaky, nil); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(contents(t, source), contents(t, target)); diff != "" {
				t.Errorf("(-source +target):\n%s", diff)
			}
		}
		for _, key := range storetest.Keys(t, target.Store, store.Folder+"trash/") {
			if text := storetest.Content(t, target.Store, key); text != "first" {
				t.Errorf("%s has the content %q", key, text)
			}
		}
	})
}

func TestFullRunRepairsDamagedCopies(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	source, target := Place{server.Bucket(t, "source"), ""}, Place{server.Bucket(t, "target"), ""}
	storetest.Put(t, source.Store, "x", "good")
	if err := pass(t, source, target, nil); err != nil {
		t.Fatal(err)
	}
	// Flip bits on the disk of the server. versitygw does not notice; MinIO can no longer read the object.
	files, err := filepath.Glob(filepath.Join(server.Dir, "*target*", "x"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	if info, err := os.Stat(files[0]); err == nil && info.IsDir() {
		files[0] = filepath.Join(files[0], "xl.meta")
	}
	data, err := os.ReadFile(files[0])
	if err != nil || !bytes.Contains(data, []byte("good")) {
		t.Fatalf("%q, %v", data, err)
	}
	f, err := os.OpenFile(files[0], os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt([]byte("baad"), int64(bytes.Index(data, []byte("good"))))
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	if err := pass(t, source, target, func(r *Pass) { r.opts.Full = true }); err != nil || storetest.Content(t, target.Store, "x") != "good" {
		t.Errorf("full run: %v", err)
	}
}

// unreadable is a store with copies that can't be read.
type unreadable struct {
	store.Store
	err  error
	mu   sync.Mutex
	left map[string]int // failures until an object can be read, by key; a new object can
}

func (u *unreadable) Open(ctx context.Context, key string, r store.Range) (io.ReadCloser, store.Object, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.left[key] > 0 {
		u.left[key]--
		return nil, store.Object{}, u.err
	}
	return u.Store.Open(ctx, key, r)
}

func (u *unreadable) Put(ctx context.Context, w store.Write) (store.Object, error) {
	u.mu.Lock()
	delete(u.left, w.Key)
	u.mu.Unlock()
	return u.Store.Put(ctx, w)
}

// TestFullRunRepairsUnreadableCopies has a damaged copy that can be read later, and one that never can: requests for it fail, or
// time out.
func TestFullRunRepairsUnreadableCopies(t *testing.T) {
	dir := t.TempDir()
	target := &unreadable{Store: storetest.OpenTree(t, dir), left: map[string]int{}}
	source, copied := Place{storetest.OpenTree(t, t.TempDir()), "data/"}, Place{target, "copy/"}
	for _, key := range []string{"good", "later", "never"} {
		storetest.Put(t, source.Store, "data/"+key, "content")
	}
	if err := pass(t, source, copied, nil); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) { // the backoff takes no time
		for _, target.err = range []error{&url.Error{Op: "Get", Err: errBroken}, errBroken} {
			storetest.Damage(t, filepath.Join(dir, "copy/later"))
			storetest.Damage(t, filepath.Join(dir, "copy/never"))
			target.left = map[string]int{"copy/later": 2, "copy/never": 7}
			err := pass(t, source, copied, func(r *Pass) { r.opts.Full = true })
			if diff := cmp.Diff(contents(t, source), contents(t, copied)); diff != "" || err != nil {
				t.Errorf("%v: %v (-source +target):\n%s", target.err, err, diff)
			}
		}
	})
	if trash := storetest.Keys(t, target, store.Folder+"trash/"); len(trash) != 4 {
		t.Errorf("found %q in the trash, expected all damaged copies", trash)
	}
}

// many is a store with many objects that can't be read.
type many struct {
	store.Store
	count int
}

func (m many) List(context.Context, string, string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for i := 0; i < m.count && yield(store.Object{Key: fmt.Sprintf("%07d", i), ETag: strings.Repeat("0", 32)}, nil); i++ {
		}
	}
}

func (m many) Open(context.Context, string, store.Range) (io.ReadCloser, store.Object, error) {
	return nil, store.Object{}, errBroken
}

// TestFullRunReportsManyDamagedObjects has so many damaged objects that the run ends early.
func TestFullRunReportsManyDamagedObjects(t *testing.T) {
	damaged := Place{many{storetest.OpenDir(t, t.TempDir()), mostFailed + 1}, ""}
	var r *Pass
	err := pass(t, damaged, damaged, func(full *Pass) { r, full.opts.Full = full, true })
	if r.unverified == nil || r.unverified.Count <= mostFailed {
		t.Errorf("found %+v after %v", r.unverified, err)
	}
}

// TestBusyFiles copies logs that are written all the time, and a file that changes after it was read.
func TestBusyFiles(t *testing.T) {
	root := t.TempDir()
	source, target := Place{storetest.OpenTree(t, root), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	write := func(name, text string, flag int) {
		f, err := os.OpenFile(filepath.Join(root, name), os.O_CREATE|os.O_WRONLY|flag, 0o600)
		if err == nil {
			_, err = f.WriteString(text)
		}
		if err := errors.Join(err, f.Close()); err != nil {
			t.Error(err)
		}
	}
	logs := map[string]int{"small.log": 1 << 10, "large.log": 40 << 20} // bytes at first
	for name, size := range logs {
		write(name, strings.Repeat("old\n", size/4), 0)
	}
	write("state", "one", 0)
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for name := range logs {
		writers.Go(func() {
			for ctx.Err() == nil {
				write(name, "new\n", os.O_APPEND)
			}
		})
	}
	changes := []string{"two", "six"}
	var mu sync.Mutex
	busy := target
	busy.Store = broken{Store: target.Store, written: func(key string) {
		mu.Lock()
		defer mu.Unlock()
		if key == "state" && len(changes) > 0 {
			write("state", changes[0], 0)
			changes = changes[1:]
		}
	}}
	err := pass(t, source, busy, nil)
	cancel()
	writers.Wait()
	if err != nil {
		t.Error(err)
	}
	copies := contents(t, target)
	for name, size := range logs {
		if text := copies[name]; len(text) < size || !strings.HasPrefix(storetest.Content(t, source.Store, name), text) {
			t.Errorf("the copy of %s has %d bytes, of at least %d", name, len(text), size)
		}
	}
	if copies["state"] != "six" {
		t.Errorf("the copy of the changed file is %q", copies["state"])
	}
}
