package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// Write replaces a file. The data is on disk when it returns.
func Write(path string, data []byte, perm fs.FileMode) error {
	folder, err := safepath.Open(filepath.Dir(path), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	defer folder.Close()
	err = replace(folder, path, perm, func(f *os.File) error {
		if _, err := f.Write(data); err != nil {
			return err
		}
		return f.Sync()
	})
	if err == nil {
		err = folder.Sync()
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// WriteUnsynced replaces a file without waiting for the disk. The data outlives a crash of the
// process, but the file can be incomplete after a loss of power.
func WriteUnsynced(path string, data []byte, perm fs.FileMode) error {
	return Fill(path, perm, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
}

// Fill is WriteUnsynced for the content that a function writes. If that fails, the old file stays.
func Fill(path string, perm fs.FileMode, write func(*os.File) error) error {
	folder, err := safepath.OpenFolder(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer folder.Close()
	return replace(folder, path, perm, write)
}

// replace replaces the file at a path, whose folder is open.
func replace(folder *os.File, path string, perm fs.FileMode, write func(*os.File) error) error {
	const suffix = ".new"
	at, name := int(folder.Fd()), filepath.Base(path)
	// A leftover may be a link, or have another owner or mode. If it stays, the next call fails.
	_ = unix.Unlinkat(at, name+suffix, 0)
	fd, err := unix.Openat(at, name+suffix, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, uint32(perm.Perm()))
	if err != nil {
		return &fs.PathError{Op: "open", Path: path + suffix, Err: err}
	}
	defer func() { _ = unix.Unlinkat(at, name+suffix, 0) }() // it exists only after an error
	f := os.NewFile(uintptr(fd), path+suffix)
	if err := errors.Join(write(f), f.Close()); err != nil {
		return err
	}
	if err := unix.Renameat(at, name+suffix, at, name); err != nil {
		return &os.LinkError{Op: "rename", Old: path + suffix, New: path, Err: err}
	}
	return nil
}

// SyncFolder makes a rename in the folder durable.
func SyncFolder(dir string) error {
	f, err := safepath.Open(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}
