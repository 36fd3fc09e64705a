package dblog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// The control file has the name unfinished until a restore is complete. So no server can start with a part of the data, or
// with the settings of the live server, and a repeated restore knows that it may delete the files.
const controlFile, unfinished = "global/pg_control", "pharos-restore-unfinished"

// dataDirectory is the destination of a restore.
type dataDirectory struct {
	*os.Root
	lock *os.File // the directory itself
}

// newDataDirectory creates and locks a directory for a base backup with a size. If it exists, it must be empty or have an
// unfinished restore, which is deleted.
func newDataDirectory(path string, size int64) (_ dataDirectory, err error) {
	var d dataDirectory
	made, err := safepath.MkdirAll(path, 0o755) // the server's user must be able to enter the folders above
	if err != nil {
		return d, err
	}
	defer func() { _ = made.Close() }()
	d.Root, err = safepath.OpenRoot(path)
	if err != nil {
		return d, err
	}
	d.lock, err = d.Open(".")
	if err == nil {
		err = d.prepare(size)
	}
	if err != nil {
		d.close()
	}
	return d, err
}

// Name returns the path for messages.
func (d dataDirectory) Name() string { return filepath.Clean(d.Root.Name()) }

// lockWait is how long the lock of a directory may outlive its holder. Each program that this process starts, such as
// a hook, shares the lock from its fork to its exec (flock(2)).
const lockWait = 3 * time.Second

// takeLock locks the directory. It returns an error if another restore has the lock for longer than lockWait.
func (d dataDirectory) takeLock() error {
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		late := time.Since(start) > lockWait
		err := unix.Flock(int(d.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) { // NFS may have no locks
			return nil
		}
		if late {
			return fmt.Errorf("another restore is writing to %s", d.Name())
		}
	}
}

func (d dataDirectory) prepare(size int64) error {
	if err := d.takeLock(); err != nil {
		return err
	}
	names, err := d.lock.Readdirnames(0)
	if err != nil {
		return err
	}
	_, err = d.Lstat(controlFile)
	if len(names) > 0 && (!slices.Contains(names, unfinished) || !errors.Is(err, fs.ErrNotExist)) {
		return fmt.Errorf("%s is not empty: a database needs a directory of its own", d.Name())
	}
	for _, name := range names {
		if name == unfinished {
			continue
		}
		if err := d.RemoveAll(name); err != nil {
			return err
		}
	}
	if err := d.checkSpace(size); err != nil {
		return err
	}
	// The server refuses to start if others can read the directory.
	return errors.Join(d.lock.Chmod(0o700), d.WriteFile(unfinished, nil, 0o600), d.lock.Sync())
}

// checkSpace returns an error if so many bytes can't fit. The live server may be on the same disk.
func (d dataDirectory) checkSpace(size int64) error {
	const zfs = 0x2FC12FC1
	var disk unix.Statfs_t
	if err := unix.Fstatfs(int(d.lock.Fd()), &disk); err != nil {
		return err
	}
	kind, free := uint32(disk.Type), disk.Bavail*uint64(disk.Bsize)
	compresses := kind == zfs || kind == unix.BTRFS_SUPER_MAGIC
	if !compresses && disk.Blocks > 0 && free < uint64(size) {
		return fmt.Errorf("%s has %d MB free, and the base backup needs %d MB without its log", d.Name(), free/1e6, size/1e6)
	}
	return nil
}

// finish writes all files to the disk, and then allows a server to start.
func (d dataDirectory) finish() error {
	if err := unix.Syncfs(int(d.lock.Fd())); err != nil {
		return err
	}
	return errors.Join(d.Rename(unfinished, controlFile), d.lock.Sync())
}

func (d dataDirectory) close() {
	_ = d.lock.Close()
	_ = d.Close()
}
