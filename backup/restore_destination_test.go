package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestOverwriteOnAFullDisk replaces images that have the right size and a wrong content.
func TestOverwriteOnAFullDisk(t *testing.T) {
	tier.System(t)
	b := newBench(t)
	b.put("a", []byte("new"))
	for i := range 6 { // equal blocks arrive together, so all images grow at the same time
		b.put(fmt.Sprint(i), random(1, 1<<20))
	}
	r := b.open()
	p := b.backup(r, false)
	for size, fits := range map[string]bool{"6800k": false, "7500k": true} {
		to := mount(t, "tmpfs", "mode=755,size="+size)
		check(t, os.WriteFile(to+"/a", []byte("old"), 0o600))
		for i := range 6 {
			check(t, os.WriteFile(fmt.Sprint(to, "/", i), random(2, 1<<20), 0o600))
		}
		before := tree(t, to)
		result, err := r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: true}, &counts{})
		if !fits {
			if !errors.Is(err, ErrUnfit) || !maps.Equal(before, tree(t, to)) {
				t.Errorf("%s: found %+v, %v, want no change", size, result, err)
			}
			continue
		}
		if err != nil || !exact(result) || !maps.Equal(tree(t, b.source), tree(t, to)) {
			t.Errorf("%s: found %+v, %v", size, result, err)
		}
		check(t, os.WriteFile(to+"/other", random(3, 1<<20), 0o600)) // files that are right need no space
		if result, err = r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: true}, &counts{}); err != nil || result.Present != 7 {
			t.Errorf("again: found %+v, %v", result, err)
		}
	}
}

func TestUnfitDestinations(t *testing.T) {
	b := newBench(t)
	b.put("a", []byte("a"))
	r, shared := b.open(), t.TempDir()
	p := b.backup(r, false)
	check(t, os.Chmod(shared, fs.ModeSticky|0o777), os.WriteFile(shared+"/file", nil, 0o600))
	for _, to := range []string{shared, shared + "/file"} {
		if _, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &counts{}); !errors.Is(err, ErrUnfit) {
			t.Errorf("%s: found %v, want %v", to, err, ErrUnfit)
		}
	}
	_, err := r.Restore(t.Context(), p, RestoreOptions{To: shared, Prefix: "a"}, &counts{})
	check(t, err)
	expectMode(t, shared, fs.ModeSticky|0o777)
}

// TestReadOnlyEntriesWithoutPrivileges restores two paths of a read-only folder, one of them twice.
func TestReadOnlyEntriesWithoutPrivileges(t *testing.T) {
	tier.System(t)
	b := newBench(t)
	b.put("fixed/a", nil) // files without blocks are made by the calling thread
	b.put("fixed/b", nil)
	check(t, unix.Setxattr(b.source+"/fixed/a", "user.a", []byte("a"), 0), os.Chmod(b.source+"/fixed/a", 0o444), os.Chmod(b.source+"/fixed", 0o555))
	r, to := b.open(), t.TempDir()
	p := b.backup(r, false)
	runtime.LockOSThread() // it ends with the test
	check(t, unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &new([2]unix.CapUserData)[0]))
	t.Cleanup(func() { check(t, os.Chmod(b.source+"/fixed", 0o755), os.Chmod(to+"/fixed", 0o755)) })
	for _, prefix := range []string{"fixed/a", "fixed/b", "fixed/a"} {
		if result, err := r.Restore(t.Context(), p, RestoreOptions{To: to, Prefix: prefix}, &counts{}); err != nil || !exact(result) {
			t.Errorf("%s: found %+v, %v", prefix, result, err)
		}
		expectMode(t, to+"/fixed", 0o555)
		check(t, os.Chtimes(to+"/fixed/a", p.Time, p.Time))
	}
}

func TestComparisonEndsWithItsContext(t *testing.T) {
	b := newBench(t)
	b.put("a", []byte("a"))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r := b.open()
	h, err := openHandle(b.source + "/a")
	check(t, err)
	defer h.close()
	blocks := func(yield func(portion, error) bool) {
		yield(portion{0, 1, []block{{size: 1, id: r.hash([]byte("a"))}}}, nil)
	}
	before := r.holds(ctx, h, blocks)
	cancel()
	if !before || r.holds(ctx, h, blocks) {
		t.Error("expected a match only before the end")
	}
}
