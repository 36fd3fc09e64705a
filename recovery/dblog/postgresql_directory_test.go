package dblog

import (
	"archive/tar"
	"bytes"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestUnfinishedRestore ends a restore after the base backup, and repeats it.
func TestUnfinishedRestore(t *testing.T) {
	var base bytes.Buffer
	w := tar.NewWriter(&base)
	for _, name := range []string{"global/", "stale", controlFile} {
		if err := errors.Join(w.WriteHeader(&tar.Header{Name: name, Mode: 0o700}), w.Flush()); err != nil {
			t.Fatal(err)
		}
	}
	path := t.TempDir()
	refused := func(size int64, want string) {
		t.Helper()
		if _, err := newDataDirectory(path, size); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("found the error %v, want %q", err, want)
		}
	}
	dir := must(newDataDirectory(path, 0))
	if err := extract(t.Context(), &base, dir.Root); err != nil {
		t.Fatal(err)
	}
	if _, err := dir.Stat(controlFile); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("found %v, want no control file, so that no server starts", err)
	}
	refused(0, "another restore is writing")
	dir.close()

	dir = must(newDataDirectory(path, 0))
	if left := must(os.ReadDir(path)); len(left) != 1 {
		t.Errorf("found %v after the repetition began", left)
	}
	if err := errors.Join(dir.Mkdir("global", 0o700), dir.finish()); err != nil {
		t.Fatal(err)
	}
	dir.close()
	refused(0, "is not empty")
	if err := os.WriteFile(filepath.Join(path, unfinished), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	refused(0, "is not empty") // a directory with a control file is never deleted
}

func TestRestoreWithoutSpace(t *testing.T) {
	path := must(os.MkdirTemp("/dev/shm", "")) // it does not compress
	t.Cleanup(func() { _ = os.RemoveAll(path) })
	if _, err := newDataDirectory(path, math.MaxInt64); err == nil || !strings.Contains(err.Error(), "MB free") {
		t.Errorf("found the error %v, want the free space", err)
	}
}

// TestWriteInPortions has files that end around the end of a portion.
func TestWriteInPortions(t *testing.T) {
	root := must(os.OpenRoot(t.TempDir()))
	defer func() { _ = root.Close() }()
	data := bytes.Repeat([]byte("abc"), Segment/3+1)
	for _, size := range []int{0, Segment, Segment + 1} {
		if err := write(root, "file", 0o600, bytes.NewReader(data[:size])); err != nil || !bytes.Equal(must(root.ReadFile("file")), data[:size]) {
			t.Errorf("found %v or other data for %d bytes", err, size)
		}
	}
}
