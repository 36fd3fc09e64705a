package restorer

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// system has the operations that tests interrupt.
type system struct {
	prepare  func(replication.Dataset, context.Context, replication.Choice, string, *meter.Progress) (replication.Prepared, error)
	try      func(replication.Dataset, context.Context, replication.Choice) error
	lookPath func(program string) (string, error)
	inspect  func(replication.Dataset, string) replication.Destination
	run      func(ctx context.Context, argv []string) (output string, err error)
	rename   func(from, to string) error
	sync     func(path string) error
	secret   func() string
}

func realSystem() system {
	run := func(ctx context.Context, argv []string) (string, error) { return bounded.Program{Argv: argv}.Run(ctx) }
	return system{replication.Dataset.Prepare, replication.Dataset.Try, exec.LookPath, replication.Dataset.InspectDestination, run, safepath.Rename, syncPath, newSecret}
}

func syncPath(path string) error {
	f, err := safepath.Open(path, os.O_RDONLY|unix.O_NONBLOCK, 0) // a pipe would block
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// exists reports whether a folder has an entry, which may be a link.
func exists(path string) (bool, error) {
	f, err := safepath.Open(path, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, f.Close()
}
