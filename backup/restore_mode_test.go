package backup

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func expectMode(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if got := info.Mode() &^ fs.ModeDir; got != want {
		t.Errorf("%s has %v, expected %v", path, got, want)
	}
}

func TestImageIsPrivateDuringItsRestore(t *testing.T) {
	b := newBench(t)
	b.put("disk.raw", random(1, 3*blockSize))
	check(t, os.Chmod(b.source, 0o750))
	r := b.open()
	p := b.backup(r, false)
	to := filepath.Join(t.TempDir(), "images")
	for _, during := range []fs.FileMode{0o700, 0o750} { // a new folder, then one that exists and is more open
		seen := 0
		_, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &touching{after: blockSize, change: func() {
			expectMode(t, to, fs.ModeSticky|during)
			files, _ := filepath.Glob(to + "/*")
			for _, f := range files {
				expectMode(t, f, 0o600)
				seen++
			}
		}})
		if err != nil || seen != 1 {
			t.Fatalf("saw %d files, %v", seen, err)
		}
		expectMode(t, to, 0o750)
		expectMode(t, filepath.Join(to, "disk.raw"), 0o640)
		check(t, os.Remove(filepath.Join(to, "disk.raw")), os.Chmod(to, 0o755))
	}
}

// TestExistingEntriesKeepTheirRights restores a file into folders whose rights have changed since.
func TestExistingEntriesKeepTheirRights(t *testing.T) {
	b := newBench(t)
	for _, name := range []string{"config", "closed/missing", "opened/secret"} {
		b.put(name, []byte(name))
	}
	chmod := func(top string, modes map[string]fs.FileMode) {
		for name, mode := range modes {
			check(t, os.Chmod(filepath.Join(top, name), mode))
		}
	}
	former := map[string]fs.FileMode{".": 0o755, "config": 0o644, "closed": 0o755, "opened": 0o700}
	present := map[string]fs.FileMode{".": 0o700, "config": 0o600, "closed": 0o700, "opened": 0o755}
	chmod(b.source, former)
	r, to := b.open(), t.TempDir()
	p := b.backup(r, false)
	restore := func(overwrite bool, modes map[string]fs.FileMode) Restored {
		result, err := r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: overwrite}, &counts{})
		check(t, err)
		for name, mode := range modes {
			expectMode(t, filepath.Join(to, name), mode)
		}
		return result
	}
	restore(false, former)
	chmod(to, present)
	check(t, os.Remove(to+"/closed/missing"), os.Remove(to+"/opened/secret"))
	want := Restored{Files: 1, Conflicts: []string{".", "closed", "config"}, Failed: []Failure{{"opened", errOpenFolder.Error()}}}
	if diff := cmp.Diff(want, restore(false, present)); diff != "" {
		t.Errorf("without the permission to overwrite (-want +got):\n%s", diff)
	}
	if result, err := r.Restore(t.Context(), p, RestoreOptions{To: to, Prefix: "opened/secret"}, &counts{}); err != nil || result.Files > 0 {
		t.Errorf("with a prefix: found %+v and %v, expected that the folder is refused", result, err)
	}
	if diff := cmp.Diff(Restored{Files: 1, Present: 2}, restore(true, former)); diff != "" {
		t.Errorf("with it (-want +got):\n%s", diff)
	}
}

func TestInterruptedRestoreFinishesItsFolders(t *testing.T) {
	b := newBench(t)
	b.put("images/a", nil)
	b.put("images/disk.raw", random(1, 3*blockSize))
	check(t, os.Chmod(b.source, 0o750), os.Chmod(b.source+"/images", 0o755))
	r, to := b.open(), t.TempDir()
	p := b.backup(r, false)
	ctx, cancel := context.WithCancel(t.Context())
	if _, err := r.Restore(ctx, p, RestoreOptions{To: to}, &touching{after: 1, change: cancel}); err == nil {
		t.Fatal("the restore was not interrupted")
	}
	if result, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &counts{}); err != nil || !exact(result) {
		t.Errorf("found %+v, %v", result, err)
	}
	expectMode(t, to, 0o750)
	expectMode(t, to+"/images", 0o755)
}

func TestSingleFileLeavesItsFolderAlone(t *testing.T) {
	b := newBench(t)
	b.put("disk.raw", []byte("a"))
	b.source = filepath.Join(b.source, "disk.raw")
	r, to := b.open(), t.TempDir()
	check(t, os.Chmod(to, 0o750))
	_, err := r.Restore(t.Context(), b.backup(r, false), RestoreOptions{To: to}, &counts{})
	check(t, err)
	expectMode(t, to, 0o750)
}

func TestModeWithoutTheOwner(t *testing.T) {
	const program = fs.ModeSetuid | fs.ModeSetgid | 0o750
	if got := withoutOwner(program, true); got != fs.ModeSetgid|0o750 {
		t.Errorf("in its group: found %v", got)
	}
	if got := withoutOwner(program, false); got != 0o700 {
		t.Errorf("in another group: found %v", got)
	}
}
