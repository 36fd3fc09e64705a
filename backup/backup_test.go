package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/store"
)

// bench is a repository in a directory, and a source.
type bench struct {
	t       *testing.T
	options Options
	target  string // directory of the store
	source  string
}

func newBench(t *testing.T) *bench {
	t.Helper()
	b := &bench{t: t, target: t.TempDir(), source: t.TempDir()}
	s, err := store.OpenDir(b.target)
	if err != nil {
		t.Fatal(err)
	}
	b.options = Options{Store: s, Prefix: "vms/", Key: newKey(t), Folder: t.TempDir()}
	return b
}

func newKey(t *testing.T) Key {
	t.Helper()
	identity, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, []byte("# public key: "+identity.Recipient().String()+"\n"+identity.String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	key, err := ReadKey(path)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func (b *bench) open() *Repository {
	b.t.Helper()
	r, err := Create(b.t.Context(), b.options)
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(r.Close)
	return r
}

// counts implements Progress.
type counts struct{ files, bytes atomic.Int64 }

func (c *counts) Found(int64, int64) {}
func (c *counts) Done(files, bytes int64) {
	c.files.Add(files)
	c.bytes.Add(bytes)
}

func (b *bench) backup(r *Repository, all bool) Point {
	b.t.Helper()
	from, err := OpenSource(b.source)
	if err != nil {
		b.t.Fatal(err)
	}
	p, err := r.Backup(b.t.Context(), from, all, &counts{})
	if err != nil {
		b.t.Fatal(err)
	}
	return p
}

// restore restores a recovery point without a cache, as the command does.
func (b *bench) restore(p Point) string {
	b.t.Helper()
	to := b.t.TempDir()
	o := b.options
	o.Folder = ""
	r, err := Open(b.t.Context(), o)
	if err != nil {
		b.t.Fatal(err)
	}
	defer r.Close()
	result, err := r.Restore(b.t.Context(), p, RestoreOptions{To: to}, &counts{})
	if err != nil {
		b.t.Fatal(err)
	}
	if !exact(result) {
		b.t.Fatalf("restored: %+v", result)
	}
	return to
}

// verify verifies all recovery points as their owner does, and returns the damage of one.
func verify(t *testing.T, r *Repository, p Point) error {
	t.Helper()
	found, err := NewVerification(r.Options(), &counts{}).Run(t.Context())
	check(t, err, r.Record(t.Context(), found))
	i := slices.IndexFunc(found.Points, func(other Point) bool { return other.Time.Equal(p.Time) })
	if damage := found.Points[i].Damage; damage != "" {
		return fmt.Errorf("%w: %s", ErrDamaged, damage)
	}
	return nil
}

func (b *bench) put(name string, data []byte) {
	b.t.Helper()
	path := filepath.Join(b.source, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		b.t.Fatal(err)
	}
	if err := os.WriteFile(path, data, 0o640); err != nil {
		b.t.Fatal(err)
	}
}

func random(seed uint64, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(data)
	return data
}

func TestBackupAndRestore(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	b.put("a/b/c/d/e/deep", []byte("deep"))
	b.put("image", random(1, 3<<20+17))
	b.put("empty", nil)
	b.put("name.kopia-entry", []byte("kopia takes this for a placeholder"))
	b.put(".kopiaignore", []byte("*\n"))
	sparse := filepath.Join(b.source, "sparse")
	if err := errors.Join(os.WriteFile(sparse, []byte("begin"), 0o600), os.Truncate(sparse, 100<<20), os.Symlink("../x", filepath.Join(b.source, "link")),
		os.Chmod(filepath.Join(b.source, "empty"), 0o755|fs.ModeSetuid), os.Chtimes(filepath.Join(b.source, "a/b"), time.Time{}, time.Unix(1e9, 5))); err != nil {
		t.Fatal(err)
	}
	r := b.open()
	first, before := b.backup(r, false), tree(t, b.source)
	to := b.restore(first)
	if diff := cmp.Diff(before, tree(t, to)); diff != "" {
		t.Errorf("first recovery point (-source +restored):\n%s", diff)
	}
	info, err := os.Stat(filepath.Join(to, "sparse"))
	if err != nil {
		t.Fatal(err)
	}
	if used := info.Sys().(*syscall.Stat_t).Blocks * 512; used > 1<<20 {
		t.Errorf("the restored sparse file uses %d bytes", used)
	}

	b.put("image", append(random(1, 3<<20), 'x'))
	if err := os.Remove(filepath.Join(b.source, "a/b/c/d/e/deep")); err != nil {
		t.Fatal(err)
	}
	second := b.backup(r, false)
	if second.Sent > 300_000 {
		t.Errorf("%d bytes were sent after a small change", second.Sent)
	}
	if diff := cmp.Diff(tree(t, b.source), tree(t, b.restore(second))); diff != "" {
		t.Errorf("second recovery point (-source +restored):\n%s", diff)
	}
	if diff := cmp.Diff(before, tree(t, b.restore(first))); diff != "" {
		t.Errorf("first recovery point after the second (-source +restored):\n%s", diff)
	}
	points, err := r.Points(t.Context())
	if err != nil || len(points) != 2 || !points[0].Time.Equal(second.Time) || points[1].Files != first.Files || points[1].Sent != first.Sent {
		t.Errorf("points: %+v, %v", points, err)
	}
}

func TestRestoreContinues(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	for i := range 5 {
		b.put(fmt.Sprint(i), random(uint64(i), 1000))
	}
	r := b.open()
	p := b.backup(r, false)
	to := b.restore(p)
	if err := errors.Join(os.Remove(filepath.Join(to, "1")), os.WriteFile(filepath.Join(to, temporaryName()), []byte("cut"), 0o600), os.WriteFile(filepath.Join(to, "2"), []byte("other"), 0o600)); err != nil {
		t.Fatal(err)
	}
	result, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &counts{})
	if diff := cmp.Diff(Restored{Files: 1, Present: 3, Conflicts: []string{"2"}}, result); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
	if result, err = r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: true}, &counts{}); err != nil || result.Files != 1 {
		t.Errorf("with overwrite: %+v, %v", result, err)
	}
	if diff := cmp.Diff(tree(t, b.source), tree(t, to)); diff != "" {
		t.Errorf("(-source +restored):\n%s", diff)
	}
}

func TestSingleFile(t *testing.T) {
	b := newBench(t)
	b.put("disk.raw", random(1, 1<<20))
	b.source = filepath.Join(b.source, "disk.raw")
	r := b.open()
	p := b.backup(r, false)
	if again := b.backup(r, false); again.Size != p.Size {
		t.Errorf("size %d, then %d", p.Size, again.Size)
	}
	to := filepath.Join(t.TempDir(), "new/disk-7")
	if _, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &counts{}); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(to)
	if err != nil || !bytes.Equal(got, random(1, 1<<20)) {
		t.Errorf("restored %d bytes, %v", len(got), err)
	}
	// To a folder, it keeps its name.
	if _, err := r.Restore(t.Context(), p, RestoreOptions{To: filepath.Dir(to)}, &counts{}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(filepath.Dir(to), "disk.raw")); err != nil {
		t.Error(err)
	}
}

// touching calls change once, when more than some bytes have been read.
type touching struct {
	counts
	after  int64
	once   sync.Once
	change func()
}

func (t *touching) Done(files, bytes int64) {
	t.counts.Done(files, bytes)
	if t.bytes.Load() > t.after {
		t.once.Do(t.change)
	}
}

func TestFileChangesWhileItIsRead(t *testing.T) {
	b := newBench(t)
	b.put("image", random(1, 8<<20))
	from, err := OpenSource(b.source)
	if err != nil {
		t.Fatal(err)
	}
	r := b.open()
	p, err := r.Backup(t.Context(), from, false, &touching{change: func() { b.put("image", random(2, 1<<20)) }})
	if err != nil || p.Consistent() || !strings.HasSuffix(p.Changed[0], "image") {
		t.Errorf("changed: %v, %v", p.Changed, err)
	}
	points, err := r.Points(t.Context())
	if err != nil || len(points) != 1 || points[0].Consistent() {
		t.Errorf("points: %+v, %v", points, err)
	}
}

// TestTimesAreReset changes a file and resets its modification time, as some programs do.
func TestTimesAreReset(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	b.put("image", random(1, 1000))
	image := filepath.Join(b.source, "image")
	old := time.Now().Add(-time.Hour)
	if err := os.Chtimes(image, old, old); err != nil {
		t.Fatal(err)
	}
	r := b.open()
	b.backup(r, false)
	b.put("image", random(2, 1000))
	if err := os.Chtimes(image, old, old); err != nil {
		t.Fatal(err)
	}
	p := b.backup(r, false)
	if diff := cmp.Diff(tree(t, b.source), tree(t, b.restore(p))); diff != "" {
		t.Errorf("(-source +restored):\n%s", diff)
	}
}

// TestIncompleteOutput expects no recovery point of a program that fails, or of a base backup without its log.
func TestIncompleteOutput(t *testing.T) {
	b := newBench(t)
	r := b.open()
	failed := errors.New("the server was stopped")
	stored := func(context.Context) error { return nil }
	for _, from := range []Source{
		Output("base", io.NopCloser(io.MultiReader(bytes.NewReader(random(1, 1<<20)), iotest.ErrReader(failed))), "", stored),
		Output("base", io.NopCloser(bytes.NewReader(random(1, 1<<20))), "", func(context.Context) error { return failed }),
	} {
		if _, err := r.Backup(t.Context(), from, false, &counts{}); !errors.Is(err, failed) {
			t.Errorf("found the error %v, want %v", err, failed)
		}
	}
	if points, err := r.Points(t.Context()); err != nil || len(points) > 0 {
		t.Errorf("found the recovery points %v, %v, want none", points, err)
	}
	whole := Output("base", io.NopCloser(bytes.NewReader(random(1, 1<<20))), "", stored)
	if _, err := r.Backup(t.Context(), whole, false, &counts{}); err != nil {
		t.Error(err)
	}
}

func TestSources(t *testing.T) {
	empty := t.TempDir()
	for path, want := range map[string]string{empty: "source is empty", empty + "/none": "source is unreadable", "/dev/null": "expected a file, a directory or a block device"} {
		if _, err := OpenSource(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", path, err, want)
		}
	}
}

// TestEmptyFileSystem expects no recovery point of a file system that has only the folder for lost files.
func TestEmptyFileSystem(t *testing.T) {
	b := newBench(t)
	if err := os.Mkdir(filepath.Join(b.source, "lost+found"), 0o700); err != nil {
		t.Fatal(err)
	}
	from, err := OpenSource(b.source)
	if err != nil {
		t.Fatal(err)
	}
	r := b.open()
	if _, err := r.Backup(t.Context(), from, false, &counts{}); !errors.Is(err, ErrEmpty) {
		t.Errorf("found the error %v, want %v", err, ErrEmpty)
	}
	from.AcceptEmpty = true
	if _, err := r.Backup(t.Context(), from, false, &counts{}); err != nil {
		t.Error(err)
	}
	if points, err := r.Points(t.Context()); err != nil || len(points) != 1 {
		t.Errorf("found the recovery points %v, %v, want one", points, err)
	}
}

func TestWrongKey(t *testing.T) {
	b := newBench(t)
	b.put("a", []byte("a"))
	b.backup(b.open(), false)
	b.options.Key = newKey(t)
	if _, err := Open(t.Context(), b.options); !errors.Is(err, ErrKey) {
		t.Errorf("got %v, want %v", err, ErrKey)
	}
	b.options.Prefix = "other/"
	if _, err := Open(t.Context(), b.options); !errors.Is(err, ErrNone) {
		t.Errorf("got %v, want %v", err, ErrNone)
	}
}

// TestDamage damages a block at the target, then deletes one.
func TestDamage(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for name, damage := range map[string]func(path string) error{
		"changed": func(path string) error {
			f, err := os.OpenFile(path, os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			_, err = f.WriteAt(make([]byte, 100), 50_000)
			return errors.Join(err, f.Close())
		},
		"deleted": os.Remove,
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			b.put("a", random(1, 100_000))
			r := b.open()
			b.backup(r, false)
			packs := b.packs()
			b.put("b", random(2, 100_000))
			p := b.backup(r, false)
			if err := damage(packs[0]); err != nil {
				t.Fatal(err)
			}
			to := t.TempDir()
			result, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &counts{})
			if diff := cmp.Diff(Restored{Files: 1, Damaged: []string{"a"}}, result); diff != "" || err != nil {
				t.Errorf("%v (-want +got):\n%s", err, diff)
			}
			if got, err := os.ReadFile(filepath.Join(to, "b")); err != nil || !bytes.Equal(got, random(2, 100_000)) {
				t.Errorf("b: %d bytes, %v", len(got), err)
			}
			if err := verify(t, r, p); !errors.Is(err, ErrDamaged) || !strings.HasSuffix(err.Error(), " a") {
				t.Errorf("verification: got %v", err)
			}
			// A full run stores the lost block again, also for the earlier recovery point.
			healed := b.backup(r, true)
			if err := verify(t, r, healed); err != nil {
				t.Errorf("verification after a full run: %v", err)
			}
			if diff := cmp.Diff(tree(t, b.source), tree(t, b.restore(p))); diff != "" {
				t.Errorf("(-source +restored):\n%s", diff)
			}
			if points, err := r.Points(t.Context()); err != nil || !points[0].Verified || !points[1].Verified {
				t.Errorf("points: %+v, %v", points, err)
			}
		})
	}
}

// TestDamagedLists damages lists of the second recovery point. A reader must restore the first one, and the owner must not
// continue without the second.
func TestDamagedLists(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	r := b.open()
	lists := func() []string {
		all, err := filepath.Glob(b.target + "/vms/[qx]*")
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	b.put("a", random(1, 1000))
	b.backup(r, false)
	first := lists()
	b.put("a", random(2, 1000))
	b.backup(r, false)
	latest := slices.DeleteFunc(lists(), func(path string) bool { return slices.Contains(first, path) })
	if len(latest) != 4 { // files, recovery points, and an index of each
		t.Fatal(latest)
	}
	reader := b.options
	reader.Folder = ""
	for _, object := range latest[:3] {
		data, err := os.ReadFile(object)
		if err == nil {
			err = os.WriteFile(object, make([]byte, len(data)), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		r, err := Open(t.Context(), reader)
		if err != nil {
			t.Fatal(err)
		}
		var damage error
		points, err := r.ReadablePoints(t.Context(), func(err error) { damage = err })
		if err != nil || len(points) == 0 || len(points) < 2 && !errors.Is(damage, ErrDamaged) {
			t.Errorf("%s: listed %d recovery points, damage %v, error %v", object, len(points), damage, err)
		}
		complete := 0
		for _, p := range points {
			var out bytes.Buffer
			copyErr := r.CopyFile(t.Context(), p, "a", &out)
			result, err := r.Restore(t.Context(), p, RestoreOptions{To: t.TempDir()}, &counts{})
			switch {
			case err != nil:
				t.Error(err)
			case len(result.Damaged) == 0 && copyErr == nil && out.Len() == 1000:
				complete++
			case !errors.Is(copyErr, ErrDamaged) || !strings.HasPrefix(copyErr.Error(), p.name()+": a: "):
				t.Errorf("%s: restored %+v, copied %d bytes, error %v", object, result, out.Len(), copyErr)
			}
		}
		if complete == 0 {
			t.Errorf("%s: no recovery point is complete", object)
		}
		r.Close()
		if len(points) < 2 {
			owner := b.options
			owner.Folder = t.TempDir()
			r, err := Open(t.Context(), owner)
			if err == nil {
				points, err = r.Points(t.Context())
				r.Close()
			}
			if err == nil { // it can't tell a damaged index from a damaged cache
				t.Errorf("%s: the owner continues with %d recovery points, %v", object, len(points), err)
			}
		}
		if err := os.WriteFile(object, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// TestLostFormat damages and then deletes the object without which no other can be read. There is a copy of it.
func TestLostFormat(t *testing.T) {
	b := newBench(t)
	b.put("a", []byte("a"))
	p := b.backup(b.open(), false)
	path := b.target + "/vms/kopia.repository"
	if err := os.WriteFile(path, make([]byte, 1000), 0o600); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(tree(t, b.source), tree(t, b.restore(p))); diff != "" {
		t.Errorf("(-source +restored):\n%s", diff)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if points, err := b.open().Points(t.Context()); err != nil || len(points) != 1 {
		t.Errorf("the owner found the recovery points %v, %v", points, err)
	}
}

// requests counts the reads of a store.
type requests struct {
	store.Store
	opened, whole atomic.Int64
}

func (r *requests) Open(ctx context.Context, key string, at store.Range) (io.ReadCloser, store.Object, error) {
	r.opened.Add(1)
	if at.Length == 0 {
		r.whole.Add(1)
	}
	return r.Store.Open(ctx, key, at)
}

func TestRestoreReadsPacksAtOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	b.put("image", random(1, 50<<20))
	for i := range 500 {
		b.put(fmt.Sprint("small/", i), random(uint64(i), 1000))
		check(t, os.Symlink(fmt.Sprint(i), fmt.Sprint(b.source, "/small/link", i)))
	}
	p := b.backup(b.open(), false)
	counted := &requests{Store: b.options.Store}
	b.options.Store = counted
	b.restore(p)
	if n := counted.opened.Load(); n > 20 {
		t.Errorf("%d requests for an image of 400 blocks, 500 small files and 500 links", n)
	}
}

// The folder of an application can be a store and the source of a backup. Its leases must not make that suspect.
func TestBackupLeavesOutTheRecordsOfAStore(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for _, name := range []string{"picture", store.Folder + "lease/uploads", "below/" + store.Folder + "file"} {
		b.put(name, []byte(name))
	}
	restored := b.restore(b.backup(b.open(), false))
	if _, err := os.Stat(filepath.Join(restored, store.Folder)); !os.IsNotExist(err) {
		t.Errorf("found %s in the recovery point (%v)", store.Folder, err)
	}
	if _, err := os.Stat(filepath.Join(restored, "below", store.Folder, "file")); err != nil {
		t.Error(err)
	}
}
