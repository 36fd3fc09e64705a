package store

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// createTemporary creates a file that is locked while it is open, so that Sync can distinguish it
// from the file of a writer that was killed.
func createTemporary(in folder) (file, error) {
	for {
		name := rand.Text()
		f, err := in.open(name, os.O_RDWR|os.O_CREATE|os.O_EXCL)
		if err != nil {
			return file{}, err
		}
		var s status
		if err = unix.Flock(int(f.Fd()), unix.LOCK_EX); err == nil {
			s, err = statusOf(f)
		}
		if err == nil && s.links > 0 { // else Sync has removed it before it was locked
			return file{File: f, folder: in, name: name}, nil
		}
		if _ = f.Close(); err != nil {
			return file{}, errors.Join(err, in.remove(name))
		}
	}
}

// Sync also removes the temporary files that writers left behind when they died. After an error,
// they remain until the next call.
func (d *directory) Sync(context.Context) error {
	d.removeAbandonedFiles()
	d.removeAbandonedUploads()
	d.sweepSidecars()
	w, err := d.wayTo("")
	if err != nil {
		return d.wrap("sync", "", err)
	}
	defer w.close()
	f, err := w.last().open(".", os.O_RDONLY)
	if err != nil {
		return d.wrap("sync", "", err)
	}
	defer func() { _ = f.Close() }()
	return d.wrap("sync", "", unix.Syncfs(int(f.Fd())))
}

// removeAbandonedFiles removes the temporary files and links without a writer.
func (d *directory) removeAbandonedFiles() {
	w, err := d.walkTo(temporary)
	if err != nil {
		return
	}
	defer w.close()
	names, _ := w.last().names()
	for _, name := range names {
		f, err := w.last().openFile(name, os.O_RDWR)
		if errors.Is(err, fs.ErrNotExist) { // a link, whose writer would have the lock
			if unlock, err := d.lock(); err == nil {
				_ = w.last().remove(name)
				unlock()
			}
		}
		if err != nil {
			continue
		}
		if unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil {
			_ = w.last().remove(name)
		}
		_ = f.Close()
	}
}

// removeAbandonedUploads removes the uploads that Uploads can't list.
func (d *directory) removeAbandonedUploads() {
	w, err := d.walkTo(uploads)
	if err != nil {
		return
	}
	defer w.close()
	ids, _ := w.last().names()
	if len(ids) == 0 {
		return
	}
	unlock, err := d.lock() // startUpload keeps this lock until its record is complete
	if err != nil {
		return
	}
	defer unlock()
	for _, id := range ids {
		upload, err := w.last().sub(id)
		if err != nil {
			continue
		}
		info, err := upload.status(uploadInfo)
		_ = upload.Close()
		if err == unix.ENOENT || err == nil && info.size == 0 {
			_ = w.last().removeWithFiles(id)
		}
	}
}

// RemoveFolder removes Folder from a directory that was only the destination of a restore. It keeps
// a Folder with any object or temporary file.
func RemoveFolder(root string) {
	d, err := newDirectory(root, nil)
	if err != nil {
		return
	}
	w, err := d.walkTo(Folder)
	if err != nil {
		return
	}
	defer w.close()
	names, _ := w.last().names()
	for _, name := range names {
		if !isInternal(Folder+name) && !isInternal(Folder+name+"/") {
			return
		}
	}
	for _, key := range []string{temporary, uploads, lockFile} {
		if err := w.last().remove(path.Base(key)); err != nil && err != unix.ENOENT {
			return
		}
	}
	_ = w.last().removeWithFiles(path.Base(sidecars))
	_ = w.removeLast()
}
