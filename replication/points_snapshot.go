package replication

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// snapshotMark returns the name of the file that has content while a snapshot exists.
func snapshotMark(folder, dataset string) string {
	return filepath.Join(folder, "snapshots", dataset)
}

// commandTimeout limits the time without progress of Pre, which may dump a database, and the whole time of Post.
const commandTimeout = 10 * time.Minute

// withSnapshot calls use between the commands Pre and Post. Post always runs, also after errors and for a snapshot that
// a killed node left behind. Jobs of the same dataset wait for each other.
func (p *Points) withSnapshot(ctx context.Context, mark string, use func() error) error {
	if p.Pre == nil && p.Post == nil {
		return use()
	}
	f, err := lockFile(ctx, mark)
	if err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	defer func() { _ = f.Close() }()
	// It fails if a former process was killed before it had made the snapshot. If the snapshot exists, pre fails.
	_ = p.removeSnapshot(ctx, f)
	if _, err := f.WriteString("exists\n"); err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	err = command(ctx, "pre", p.Pre)
	if err == nil {
		err = use()
	}
	return errors.Join(err, p.removeSnapshot(context.WithoutCancel(ctx), f))
}

// removeSnapshot runs Post if the marked snapshot exists.
func (p *Points) removeSnapshot(ctx context.Context, mark *os.File) error {
	if info, err := mark.Stat(); err != nil || info.Size() == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout) // the end of the job waits for it
	defer cancel()
	if err := command(ctx, "post", p.Post); err != nil {
		return err
	}
	return mark.Truncate(0)
}

// removeLeftSnapshot removes the snapshot of a former process of this node.
func (p *Points) removeLeftSnapshot(ctx context.Context, mark string) error {
	if _, err := os.Stat(mark); p.Post == nil || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	f, err := lockFile(ctx, mark)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	return p.removeSnapshot(ctx, f)
}

func command(ctx context.Context, name string, argv []string) error {
	if argv == nil {
		return nil
	}
	ctx, cancel := supervise.WithStallLimit(ctx, commandTimeout)
	defer cancel()
	if output, err := (bounded.Program{Argv: argv}).Run(ctx); err != nil {
		return fmt.Errorf("%s command %s: %w: %s", name, argv[0], err, output)
	}
	return nil
}

// lockFile creates and locks a file. Closing it unlocks it.
func lockFile(ctx context.Context, path string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	for {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if errors.Is(err, unix.EWOULDBLOCK) {
			if supervise.Sleep(ctx, time.Second) {
				continue
			}
			err = ctx.Err()
		}
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		return f, nil
	}
}
