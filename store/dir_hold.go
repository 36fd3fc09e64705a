package store

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Hold makes the writes of a key with the condition Unheld fail, until release is called or this
// process ends. It needs only the permission to read the directory at root, and several processes can
// hold a key. The error is ErrChanged during such a write, and ErrNotFound before the first one.
func Hold(root, key string) (release func(), err error) {
	d, err := newDirectory(root, nil)
	if err != nil {
		return nil, err
	}
	w, err := d.walkTo(key)
	if err == nil {
		defer w.close()
		release, err = w.last().tryLock(unix.LOCK_SH)
	}
	return release, d.wrap("hold", key, err)
}

// tryLock locks a folder with flock(2). The error is ErrChanged if another lock prevents that.
func (f folder) tryLock(how int) (release func(), err error) {
	file, err := f.open(".", os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	release = func() { _ = file.Close() }
	// After other errors, the file system has no such locks. Readers then notice a write only afterwards.
	if err := unix.Flock(int(file.Fd()), how|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		release()
		return nil, fmt.Errorf("%w: its folder is locked", ErrChanged)
	}
	return release, nil
}
