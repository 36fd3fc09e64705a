package restorer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/transfer"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// system has the operations that tests interrupt.
type system struct {
	prepare func(replication.Dataset, context.Context, replication.Choice, string, *transfer.Progress) (replication.Prepared, error)
	inspect func(replication.Dataset, string) replication.Destination
	run     func(ctx context.Context, argv []string) (output string, err error)
	rename  func(from, to string) error
	sync    func(path string) error
}

func realSystem() system {
	run := func(ctx context.Context, argv []string) (string, error) { return bounded.Program{Argv: argv}.Run(ctx) }
	return system{replication.Dataset.Prepare, replication.Dataset.InspectDestination, run, os.Rename, syncPath}
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func exists(path string) (bool, error) {
	_, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// maxLinks is the limit of Linux for symbolic links in a path.
const maxLinks = 40

// resolve follows a path that is a symbolic link, also to a target that is missing. Such a link usually leads to
// another volume, where the restored data belongs too.
func resolve(path string) (string, error) {
	for range maxLinks {
		target, err := os.Readlink(path)
		if err != nil {
			return path, nil // it is no link
		}
		dir, err := filepath.EvalSymlinks(filepath.Dir(path)) // the target may begin with ".."
		if err != nil {
			return "", err
		}
		if path = filepath.Clean(target); !filepath.IsAbs(target) {
			path = filepath.Join(dir, target)
		}
	}
	return "", fmt.Errorf("%s: too many symbolic links", path)
}

// removeAll removes a tree, also if it has restored folders that their owner may not change.
func removeAll(path string) error {
	if os.RemoveAll(path) == nil {
		return nil
	}
	if parent, err := os.OpenRoot(filepath.Dir(path)); err == nil { // no link may lead the changes elsewhere
		defer parent.Close()
		_ = fs.WalkDir(parent.FS(), filepath.Base(path), func(name string, e fs.DirEntry, _ error) error {
			if e != nil && e.IsDir() {
				_ = parent.Chmod(name, 0o700) // the removal reports the errors
			}
			return nil
		})
	}
	return os.RemoveAll(path)
}
