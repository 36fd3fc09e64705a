package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// device receives the only file of a recovery point. It is overwritten in place.
type device struct {
	to       io.WriterAt
	progress Progress
	damaged  bool

	mu  sync.Mutex // guards err
	err error
}

func (r *Repository) restoreDevice(ctx context.Context, p Point, o RestoreOptions, progress Progress) (Restored, error) {
	if !o.Overwrite {
		return Restored{}, fmt.Errorf("%s is %w", o.To, ErrDevice)
	}
	f, err := safepath.Open(o.To, os.O_RDWR|os.O_EXCL, 0)
	if errors.Is(err, unix.EBUSY) {
		return Restored{}, fmt.Errorf("%w: %s is mounted or in use", ErrUnfit, o.To)
	}
	if err != nil {
		return Restored{}, fmt.Errorf("%w: %w", ErrUnfit, err)
	}
	defer func() { _ = f.Close() }()
	if err := r.checkDevice(ctx, p, f, progress); err != nil {
		return Restored{}, err
	}
	progress.Found(p.Files, p.Size)
	d := &device{to: f, progress: progress}
	err = r.readPoint(ctx, p, ".", d)
	if err = cmp.Or(err, d.err, f.Sync()); err != nil {
		return Restored{}, err
	}
	if d.damaged {
		return Restored{Damaged: []string{o.To}}, nil
	}
	return Restored{Files: 1}, nil
}

// checkDevice returns ErrUnfit if the recovery point does not fit on a device, or if it is damaged and the device has data.
func (r *Repository) checkDevice(ctx context.Context, p Point, f *os.File, progress Progress) error {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if size < p.Size {
		return fmt.Errorf("%w: found %d bytes on %s, expected at least %d", ErrUnfit, size, f.Name(), p.Size)
	}
	begin := make([]byte, min(size, 1<<20)) // file systems and tables of partitions have a signature there
	if _, err := f.ReadAt(begin, 0); err != nil || isZero(begin) {
		return err
	}
	progress.Found(p.Files, p.Size)
	trial := &device{to: nowhere{}, progress: progress}
	if err = r.readPoint(ctx, p, ".", trial); err == nil && trial.damaged {
		err = fmt.Errorf("%w: %s is %w, and %s has data: restore the readable parts to a file or a new volume", ErrUnfit, p.name(), ErrDamaged, f.Name())
	}
	return err
}

// nowhere discards the blocks of a trial.
type nowhere struct{}

func (nowhere) WriteAt(data []byte, _ int64) (int, error) { return len(data), nil }

func (d *device) enter(file) bool         { return true }
func (d *device) start(file, layout) sink { return d }
func (d *device) skip(int64)              {} // a single file has no gaps
func (d *device) lose(file)               { d.damaged = true }
func (d *device) discard()                {}

func (d *device) write(offset int64, data []byte) {
	d.progress.Done(0, int64(len(data)))
	_, err := d.to.WriteAt(data, offset)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = cmp.Or(d.err, err)
}

func (d *device) finish(damaged bool) {
	d.progress.Done(1, 0)
	d.damaged = damaged
}
