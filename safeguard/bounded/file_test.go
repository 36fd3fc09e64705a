package bounded

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestReadFile(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string, mode fs.FileMode) string {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chmod(path, mode)); err != nil {
			t.Fatal(err)
		}
		return path
	}
	fifo, link := filepath.Join(dir, "fifo"), filepath.Join(dir, "link")
	good := file("good", "12345678", 0o640)
	if err := errors.Join(unix.Mkfifo(fifo, 0o600), os.Symlink(good, link)); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name string
		path string
		want string // of the error; empty: none
	}{
		{"as large as it may be", good, ""},
		{"empty", file("empty", "", 0o600), ""},
		{"by a link", link, ""},
		{"any mode", file("open", "x", 0o666), ""},
		{"a byte too large", file("large", "123456789", 0o600), "found more than 8 bytes, expected no more"},
		{"a FIFO", fifo, "expected a regular file, found a FIFO"},
		{"a folder", dir, "expected a regular file, found a folder"},
		{"without end", "/dev/zero", "expected a regular file, found a device"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			text, err := ReadFile(tc.path, 8)
			if tc.want == "" {
				if want, _ := os.ReadFile(tc.path); err != nil || string(text) != string(want) {
					t.Errorf("got %q, %v", text, err)
				}
				return
			}
			if err == nil || len(text) > 0 || !strings.HasPrefix(err.Error(), tc.path+": ") || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %q, %v, want an error with the path and %q", text, err, tc.want)
			}
		})
	}
	if _, err := ReadFile(filepath.Join(dir, "none"), 8); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("no file: %v", err)
	}
}
