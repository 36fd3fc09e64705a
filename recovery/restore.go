package recovery

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
)

// Restored is the result of a restore.
type Restored struct {
	Files     int64    `json:"files"`             // written
	Present   int64    `json:"present"`           // already there
	Conflicts []string `json:"conflicts"`         // other files of the same name, which were kept
	Damaged   []string `json:"damaged,omitempty"` // files of which parts are lost
}

// ErrDevice is the error of a restore to a block device without the permission to overwrite it.
var ErrDevice = errors.New("a block device")

// Partial ends the name of a file that is not restored completely.
const Partial = ".pharos-partial"

// restore writes a recovery point.
type restore struct {
	root      *os.Root
	oneFile   bool   // the recovery point has a file without its folder
	single    string // the new name of the only file, or empty
	device    bool   // the only file is a block device
	overwrite bool
	progress  Progress
	folders   []file

	mu     sync.Mutex // guards result
	result Restored
}

// Restore writes a recovery point to a folder, or a single file to a file or block device. Files that are complete
// already are skipped, so an interrupted restore can be started again. Other files are kept unless overwrite is true.
func (r *Repository) Restore(ctx context.Context, p Point, to string, overwrite bool, progress Progress) (Restored, error) {
	progress.Found(p.Files, p.Size)
	out := &restore{oneFile: p.Single, overwrite: overwrite, progress: progress}
	err := out.open(p, to)
	if err == nil {
		defer func() { _ = out.root.Close() }()
		_, err = r.readPoint(ctx, p, out)
	}
	if err == nil {
		err = out.finishFolders()
	}
	slices.Sort(out.result.Damaged)
	return out.result, err
}

// open opens the folder to write to.
func (r *restore) open(p Point, to string) error {
	var err error
	if to, err = filepath.Abs(to); err != nil {
		return err
	}
	if now, err := os.Stat(to); p.Single && (err != nil || !now.IsDir()) {
		if err == nil && now.Mode()&fs.ModeDevice != 0 {
			if !r.overwrite {
				return fmt.Errorf("%s is %w", to, ErrDevice)
			}
			r.device = true
			if to, err = filepath.EvalSymlinks(to); err != nil {
				return err
			}
		}
		to, r.single = filepath.Split(to)
	}
	if p.Single {
		err = os.MkdirAll(to, 0o755) // the file itself is private
	} else {
		err = MakeDestination(to)
	}
	if err == nil {
		r.root, err = os.OpenRoot(to)
	}
	return err
}

// MakeDestination creates a private folder for a restore, unless it exists. Missing folders above it are not private,
// because its later owner must be able to enter them.
func MakeDestination(folder string) error {
	err := os.MkdirAll(filepath.Dir(filepath.Clean(folder)), 0o755)
	if err == nil {
		err = os.MkdirAll(folder, 0o700)
	}
	if err != nil {
		return fmt.Errorf("create the destination: %w", err)
	}
	return nil
}

// path returns the new path of a file.
func (r *restore) path(f file) string { return cmp.Or(r.single, f.path) }

func (r *restore) note(list *[]string, path string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	*list = append(*list, path)
}

// start implements receiver.
func (r *restore) start(f file) (wanted bool, err error) {
	path := r.path(f)
	if f.mode.IsDir() {
		return false, r.startFolder(f)
	}
	if r.device {
		return true, nil
	}
	now, err := r.root.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return false, err
	case r.present(f, now):
		r.progress.Done(1, f.size)
		r.result.Present++
		return false, nil
	case !r.overwrite:
		r.progress.Done(1, f.size)
		r.note(&r.result.Conflicts, path)
		return false, nil
	}
	_ = r.root.Remove(path + Partial) // of an interrupted restore
	if f.mode.Type() == fs.ModeSymlink {
		return true, r.root.Symlink(f.link, path+Partial)
	}
	w, err := r.root.OpenFile(path+Partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return false, err
	}
	return true, errors.Join(w.Truncate(f.size), w.Close())
}

// startFolder creates a private folder. A folder that exists loses the rights that it will not have at the end, because
// the modes of its files may rely on that.
func (r *restore) startFolder(f file) error {
	if r.oneFile || f.path == "." && f.modified.IsZero() {
		return nil // it is not a folder of the source
	}
	r.folders = append(r.folders, f)
	if err := r.root.MkdirAll(f.path, 0o700); err != nil {
		return err
	}
	now, err := r.root.Stat(f.path)
	if err != nil {
		return err
	}
	err = r.root.Chmod(f.path, now.Mode()&(f.mode|^fs.ModePerm)|0o700)
	if errors.Is(err, fs.ErrPermission) {
		return nil // finishFolders reports it after all files are restored
	}
	return err
}

// present reports whether a file is restored already.
func (r *restore) present(f file, now fs.FileInfo) bool {
	if f.mode.Type() == fs.ModeSymlink {
		to, err := r.root.Readlink(f.path)
		return err == nil && to == f.link
	}
	return now.Mode().IsRegular() && now.Size() == f.size && now.ModTime().Equal(f.modified)
}

// write implements receiver.
func (r *restore) write(f file, offset int64, data []byte) error {
	path := r.path(f)
	r.progress.Done(0, int64(len(data)))
	if !r.device {
		if bytes.Count(data, []byte{0}) == len(data) {
			return nil // it stays a hole
		}
		path += Partial
	}
	w, err := r.root.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = w.WriteAt(data, offset)
	return errors.Join(err, w.Close())
}

// finish implements receiver. A complete file gets its attributes and its name.
func (r *restore) finish(f file, damaged bool) error {
	path := r.path(f)
	r.progress.Done(1, 0)
	if damaged {
		r.note(&r.result.Damaged, path)
		return nil
	}
	if !r.device {
		if err := errors.Join(r.setAttributes(path+Partial, f), r.root.Rename(path+Partial, path)); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Files++
	return nil
}

func (r *restore) setAttributes(path string, f file) error {
	mode := f.mode &^ fs.ModeType
	err := r.root.Lchown(path, f.user, f.group) // first, because it removes the setuid bit
	if errors.Is(err, fs.ErrPermission) {       // only root can give files to other users
		mode, err = withoutOwner(mode, r.root.Lchown(path, -1, f.group) == nil), nil
	}
	if err != nil || f.mode.Type() == fs.ModeSymlink {
		return err
	}
	return errors.Join(r.root.Chmod(path, mode), r.root.Chtimes(path, f.modified, f.modified))
}

// withoutOwner returns the mode of a restored file whose owner could not be set. The file must not
// run as the restoring user. If its group differs too, group and others get only their common rights.
func withoutOwner(mode fs.FileMode, hasGroup bool) fs.FileMode {
	if hasGroup {
		return mode &^ fs.ModeSetuid
	}
	common := mode >> 3 & mode & 0o007
	return mode&^(fs.ModeSetuid|fs.ModeSetgid|0o077) | common<<3 | common
}

// finishFolders gives folders their attributes, the innermost first.
func (r *restore) finishFolders() error {
	for _, f := range slices.Backward(r.folders) {
		if err := r.setAttributes(f.path, f); err != nil {
			return err
		}
	}
	return nil
}
