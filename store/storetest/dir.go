package storetest

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/store"
)

// OpenDir opens a directory as a store.
func OpenDir(t testing.TB, root string) store.Store {
	t.Helper()
	s, err := store.OpenDir(root)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// OpenTree opens a directory as a store with folders and links, as copies do.
func OpenTree(t testing.TB, root string) store.Store {
	t.Helper()
	return store.AsTree(OpenDir(t, root), store.Tree{})
}

// Damage changes the content of a file like a faulty disk: it keeps its size and time, and a store
// does not take its new ctime for a change.
func Damage(t testing.TB, path string) {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(strings.Repeat("x", int(info.Size()))), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, time.Time{}, info.ModTime()); err != nil {
		t.Fatal(err)
	}
	info, err = os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	changed := strconv.AppendInt(nil, info.Sys().(*syscall.Stat_t).Ctim.Nano(), 10)
	if err := syscall.Setxattr(path, "user.pharos.checked", changed, 0); err != nil {
		t.Fatal(err)
	}
}

// FolderWith returns a new folder with files of these modes. Each folder has "/" at the end, and a file.
func FolderWith(t testing.TB, modes map[string]fs.FileMode) string {
	t.Helper()
	root := t.TempDir()
	var err error
	for name := range modes {
		if path := filepath.Join(root, name); !strings.HasSuffix(name, "/") {
			err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(name), 0o600))
		}
	}
	for name, mode := range modes {
		err = errors.Join(err, os.Chmod(filepath.Join(root, name), mode))
	}
	if err = errors.Join(err, os.Chmod(root, 0o755)); err != nil {
		t.Fatal(err)
	}
	return root
}

// ModesIn is the inverse of FolderWith. It leaves out store.Folder.
func ModesIn(t testing.TB, root string) map[string]fs.FileMode {
	t.Helper()
	modes := map[string]fs.FileMode{}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if e.IsDir() {
			name += "/"
		}
		if name == store.Folder {
			return fs.SkipDir
		}
		info, err := e.Info()
		if err == nil {
			modes[name] = info.Mode() &^ fs.ModeDir
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return modes
}
