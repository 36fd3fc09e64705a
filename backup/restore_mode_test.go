package backup

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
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
			expectMode(t, to, during)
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
