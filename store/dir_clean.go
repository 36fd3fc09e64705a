package store

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// obstacle returns the first part of a key that exists, but is no folder or, at the end of the key,
// no regular file. It returns "" if there is none. The key of a folder ends with "/".
func (d *directory) obstacle(key string) string {
	for _, name := range append(foldersOf(key), key) {
		isFolder := name != key || strings.HasSuffix(key, "/")
		named := func(folder string) bool { return strings.HasPrefix(folder, path.Clean(name)+"/") }
		if isFolder && slices.ContainsFunc(d.named, named) {
			continue
		}
		info, err := os.Lstat(filepath.Join(d.root, name))
		if err != nil {
			return "" // it is missing, or the caller gets the same error
		}
		if isFolder && !info.IsDir() || !isFolder && !info.Mode().IsRegular() {
			return name
		}
	}
	return ""
}

// makeWay returns ErrInTheWay if a key has an obstacle, unless it can and may remove it.
func (d *directory) makeWay(r *os.Root, key string, remove bool) error {
	name := d.obstacle(key)
	if name == "" {
		return nil
	}
	if !remove {
		return fmt.Errorf("%w: remove %q", ErrInTheWay, name)
	}
	return r.Remove(name)
}

// createTemporary creates a file that is locked while it is open, so that Sync can distinguish it
// from the file of a writer that was killed.
func createTemporary(r *os.Root) (*os.File, string, error) {
	for {
		name := temporary + rand.Text()
		f, err := create(r, name)
		if err != nil {
			return nil, "", err
		}
		var stat unix.Stat_t
		if err = unix.Flock(int(f.Fd()), unix.LOCK_EX); err == nil {
			err = unix.Fstat(int(f.Fd()), &stat)
		}
		if err == nil && stat.Nlink > 0 { // else Sync has removed it before it was locked
			return f, name, nil
		}
		if _ = f.Close(); err != nil {
			return nil, "", errors.Join(err, r.Remove(name))
		}
	}
}

// Sync also removes the temporary files that writers left behind when they died.
func (d *directory) Sync(context.Context) error {
	r, err := os.OpenRoot(d.root)
	if err != nil {
		return d.wrap("sync", "", err)
	}
	defer func() { _ = r.Close() }()
	d.removeAbandoned(r)
	f, err := r.Open(".")
	if err != nil {
		return d.wrap("sync", "", err)
	}
	defer func() { _ = f.Close() }()
	return d.wrap("sync", "", unix.Syncfs(int(f.Fd())))
}

// removeAbandoned removes temporary files without a writer, and uploads that Uploads can't list.
// After an error, they remain until the next call.
func (d *directory) removeAbandoned(r *os.Root) {
	if d.obstacle(temporary) != "" || d.obstacle(uploads) != "" {
		return
	}
	files, _ := fs.ReadDir(r.FS(), path.Clean(temporary))
	for _, e := range files {
		if f, err := r.OpenFile(temporary+e.Name(), os.O_RDWR|syscall.O_NONBLOCK, 0); err == nil {
			if unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil {
				_ = r.Remove(temporary + e.Name())
			}
			_ = f.Close()
		}
	}
	folders, _ := fs.ReadDir(r.FS(), path.Clean(uploads))
	if len(folders) == 0 {
		return
	}
	unlock, err := d.lock(r) // StartUpload holds it until the record is complete
	if err != nil {
		return
	}
	defer unlock()
	for _, e := range folders {
		info, err := r.Stat(uploads + e.Name() + "/" + uploadInfo)
		if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
			_ = r.RemoveAll(uploads + e.Name())
		}
	}
}

// RemoveFolder removes Folder from a directory that was only the destination of a restore. It keeps
// a Folder with any object or temporary file.
func RemoveFolder(root string) {
	r, err := os.OpenRoot(root)
	if err != nil {
		return
	}
	defer func() { _ = r.Close() }()
	entries, _ := fs.ReadDir(r.FS(), path.Clean(Folder))
	for _, e := range entries {
		if name := Folder + e.Name(); name != lockFile && name+"/" != temporary && name+"/" != uploads {
			return
		}
	}
	for _, name := range []string{temporary, uploads, lockFile, Folder} {
		if err := r.Remove(path.Clean(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return
		}
	}
}
