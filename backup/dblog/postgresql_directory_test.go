package dblog

import (
	"archive/tar"
	"bytes"
	"errors"
	"io/fs"
	"math"
	"os"
	"os/exec"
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

// TestLockOutlivesItsHolder locks a directory while a child process still has the former lock, as each child has
// between fork and exec.
func TestLockOutlivesItsHolder(t *testing.T) {
	path := t.TempDir()
	dir := must(newDataDirectory(path, 0))
	child := exec.Command("sleep", "0.2")
	child.ExtraFiles = []*os.File{dir.lock}
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = child.Wait() }()
	dir.close()

	dir, err := newDataDirectory(path, 0)
	if err != nil {
		t.Fatal(err)
	}
	dir.close()
}

// TestChangesBeforeTheLockCount opens a directory, which another restore then changes and installs.
func TestChangesBeforeTheLockCount(t *testing.T) {
	path := t.TempDir() + "/data.restore"
	other := &staged{dataDirectory: must(newDataDirectory(path, 0))}
	if err := other.saveNote(); err != nil {
		t.Fatal(err)
	}
	waiting := must(openStaged(path))
	defer waiting.close()
	other.Started = true
	if err := other.saveNote(); err != nil {
		t.Fatal(err)
	}
	other.close()

	err := waiting.acquire(&postgreSQL{}) // as root, it then fails on a host without the user of the server
	if !waiting.Started {
		t.Errorf("found the former note and the error %v, want the note of the other restore", err)
	}
	if err := os.Rename(path, filepath.Dir(path)+"/data"); err != nil {
		t.Fatal(err)
	}
	if err := waiting.acquire(&postgreSQL{}); err == nil || !strings.Contains(err.Error(), "has moved") {
		t.Errorf("found the error %v, want that installed data is left alone", err)
	}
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
