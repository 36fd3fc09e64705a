package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/scloudstack/pharos/safeguard/bounded"
)

// Write replaces a file. The data is on disk when it returns.
func Write(path string, data []byte, perm fs.FileMode) error {
	err := Fill(path, perm, func(f *os.File) error {
		if _, err := f.Write(data); err != nil {
			return err
		}
		return f.Sync()
	})
	if err == nil {
		err = SyncFolder(filepath.Dir(path))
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
	temp := path + ".new"
	f, err := bounded.Open(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, perm)
	if err != nil {
		return err
	}
	if err = errors.Join(write(f), f.Close()); err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		_ = os.Remove(temp) // the next attempt truncates it otherwise
	}
	return err
}

// SyncFolder makes a rename in the folder durable.
func SyncFolder(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}
