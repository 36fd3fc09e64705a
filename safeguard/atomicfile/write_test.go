package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// expectOnly checks that a file has a text and the mode 0600, and that its folder has no other file.
func expectOnly(t *testing.T, path, want string) {
	t.Helper()
	if text, err := os.ReadFile(path); err != nil || string(text) != want {
		t.Errorf("found %q, %v, expected %q", text, err, want)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("found %v, %v, expected the mode 0600", info, err)
	}
	if entries, err := os.ReadDir(filepath.Dir(path)); err != nil || len(entries) != 1 {
		t.Errorf("found %v, %v, expected one file", entries, err)
	}
}

func TestWriteReplacesFile(t *testing.T) {
	for name, write := range map[string]func(string, []byte, fs.FileMode) error{"synced": Write, "unsynced": WriteUnsynced} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "state")
			err := errors.Join(
				os.WriteFile(path, []byte("old"), 0o644),
				os.WriteFile(path+".new", []byte("the rest of a crash"), 0o600),
				write(path, []byte("new"), 0o600),
			)
			if err != nil {
				t.Fatal(err)
			}
			expectOnly(t, path, "new")
		})
	}
}

func TestFailedWriteKeepsOldFile(t *testing.T) {
	path, full := filepath.Join(t.TempDir(), "state"), errors.New("the disk is full")
	if err := Write(path, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	err := Fill(path, 0o600, func(f *os.File) error {
		_, err := f.WriteString("a part")
		return errors.Join(err, full)
	})
	if !errors.Is(err, full) {
		t.Errorf("found %v, expected %v", err, full)
	}
	expectOnly(t, path, "old")
}

func TestLinkInPlaceOfTheTemporaryFileIsNotFollowed(t *testing.T) {
	path, other := filepath.Join(t.TempDir(), "state"), filepath.Join(t.TempDir(), "other")
	err := errors.Join(
		os.WriteFile(other, []byte("other"), 0o600),
		os.Symlink(other, path+".new"),
		Write(path, []byte("new"), 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
	expectOnly(t, path, "new")
	expectOnly(t, other, "other")
}
