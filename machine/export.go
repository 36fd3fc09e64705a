package machine

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"sync"
	"time"

	"github.com/scloudstack/pharos/machine/nbd"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Stored is an open recovery point of a machine.
type Stored struct {
	Definition string
	Variables  []byte                // of UEFI; nil if it has none
	Disks      map[string]nbd.Export // by their targets, such as vda
	// Holes returns the offsets and lengths of large ranges of a disk that have only zeros.
	Holes func(disk string) [][2]int64
	// Damaged reports whether an error of a disk is about a lost block, and not about an unavailable store.
	Damaged func(error) bool
	// Intact returns the time of the latest earlier recovery point in which a range of a disk can be read, or zero.
	Intact func(ctx context.Context, disk string, offset, length int64) time.Time
	Close  func()
}

const (
	// readTimeout ends a read before the guest gives up: Linux waits 30 s for a SCSI disk. QEMU then pauses the guest.
	readTimeout = 10 * time.Second
	// retryTimeout is longer, so that a slow store gets a block into the cache.
	retryTimeout = time.Minute
	retryEvery   = time.Second
	damageEvery  = 30 * time.Second // between attempts to read a damaged block, which a backup may have stored again
)

// Export serves the disks of a recovery point, read-only, to the QEMU of this host.
type Export struct {
	socket string
	open   func(context.Context) (*Stored, error)
	ready  chan struct{}
	copier // only Resume and Copy use it

	using  sync.RWMutex // held during reads, so that stored is not closed under them
	stored *Stored

	mu     sync.Mutex
	sizes  map[string]int64
	closed error            // why there is no socket, or nil
	outage error            // why the store is unavailable, or nil
	failed *fault           // the read that has shown the outage, or nil
	damage map[string]fault // by disk
	// interrupted reports that the guest may be paused by another cause than damage.
	interrupted bool
}

// fault is a read that has failed.
type fault struct {
	disk           string
	offset, length int64
	err            error
	searched       bool      // for intact
	intact         time.Time // see Stored.Intact
}

// NewExport returns an export of the recovery point that open returns. The folder of the socket must keep other users out.
func NewExport(socket string, open func(context.Context) (*Stored, error)) *Export {
	return &Export{
		socket: socket, open: open, ready: make(chan struct{}), damage: map[string]fault{},
		done: map[string]int64{}, pulled: map[string]time.Time{}, flushed: map[string]bool{},
	}
}

// Ready is closed when the socket accepts connections.
func (e *Export) Ready() <-chan struct{} { return e.ready }

// Serve serves until ctx ends. It outlasts all failures, which Resume and Copy report. It can be called once.
func (e *Export) Serve(ctx context.Context) {
	for e.reopen(ctx) != nil {
		if !supervise.Sleep(ctx, retryEvery) {
			return
		}
	}
	defer func() { e.stored.Close() }()
	disks, sizes := map[string]nbd.Export{}, map[string]int64{}
	for name, d := range e.stored.Disks {
		disks[name], sizes[name] = exportedDisk{e, name, d.Size()}, d.Size()
	}
	e.locked(func() { e.sizes, e.outage = sizes, nil })
	var retrying supervise.WaitGroup
	defer retrying.Wait()
	retrying.Go(ctx, func() { e.retry(ctx) })
	announce := sync.OnceFunc(func() { close(e.ready) })
	for ok := true; ok; ok = supervise.Sleep(ctx, retryEvery) {
		l, err := listenForQEMU(e.socket)
		e.locked(func() { e.closed, e.interrupted = err, true })
		if err == nil {
			announce()
			_ = nbd.Serve(ctx, l, disks) // the next listener has the error, if it lasts
		}
	}
}

// ShareFolder creates a folder for the sockets of exports. Only this user and QEMU can enter it.
func (h *Hypervisor) ShareFolder(folder string) error { return h.shareFolder(folder, 0o710) }

func listenForQEMU(socket string) (net.Listener, error) {
	_ = os.Remove(socket) // of a process that was killed
	l, err := net.Listen("unix", socket)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(socket, 0o666); err != nil { // the folder admits only QEMU
		l.Close()
		return nil, err
	}
	return l, nil
}

func (e *Export) locked(f func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f()
}

// reopen replaces the open recovery point. The maintenance of its store may have moved the blocks.
func (e *Export) reopen(ctx context.Context) error {
	next, err := e.open(ctx)
	if err != nil {
		e.locked(func() { e.outage, e.interrupted = err, true })
		return err
	}
	e.using.Lock()
	last := e.stored
	e.stored = next
	e.using.Unlock()
	if last != nil {
		last.Close()
	}
	return nil
}

// retry repeats the failed reads until ctx ends. Only their success shows that the guest can continue.
func (e *Export) retry(ctx context.Context) {
	var damageTried time.Time
	for supervise.Sleep(ctx, retryEvery) {
		var outage bool
		var failed *fault
		var damage map[string]fault
		e.locked(func() { outage, failed, damage = e.outage != nil, e.failed, maps.Clone(e.damage) })
		due := len(damage) > 0 && time.Since(damageTried) > damageEvery
		if !outage && !due || e.reopen(ctx) != nil {
			continue
		}
		if failed == nil || e.repeat(ctx, *failed) {
			e.locked(func() { e.outage, e.failed = nil, nil })
		}
		if due {
			damageTried = time.Now()
			for _, f := range damage {
				e.retryDamage(ctx, f)
			}
		}
	}
}

// repeat reports whether the store answers a read, be it with damage.
func (e *Export) repeat(ctx context.Context, f fault) bool {
	err := e.use(ctx, retryTimeout, f, readRange(f))
	return err == nil || e.stored.Damaged(err)
}

func readRange(f fault) func(context.Context, nbd.Export) error {
	return func(ctx context.Context, d nbd.Export) error { return d.Read(ctx, make([]byte, f.length), f.offset) }
}

// retryDamage forgets damage that can be read again, or else finds the recovery point to use instead.
func (e *Export) retryDamage(ctx context.Context, f fault) {
	switch err := e.use(ctx, retryTimeout, f, readRange(f)); {
	case err == nil:
		e.locked(func() { delete(e.damage, f.disk) })
	case e.stored.Damaged(err):
		if !f.searched {
			f.intact = e.stored.Intact(ctx, f.disk, f.offset, f.length)
		}
		f.searched = true
		e.locked(func() { e.damage[f.disk] = f })
	}
}

// use calls read for the range in f, and notes its failure.
func (e *Export) use(ctx context.Context, timeout time.Duration, f fault, read func(context.Context, nbd.Export) error) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	e.using.RLock()
	defer e.using.RUnlock()
	f.err = read(limited, e.stored.Disks[f.disk])
	if f.err == nil || ctx.Err() != nil {
		return f.err
	}
	if limited.Err() != nil {
		f.err = fmt.Errorf("no answer within %s", timeout)
	}
	e.locked(func() {
		if !e.stored.Damaged(f.err) {
			e.outage, e.failed, e.interrupted = f.err, &f, true
		} else if _, known := e.damage[f.disk]; !known {
			e.damage[f.disk] = f
		}
	})
	return f.err
}

// exportedDisk is a disk of the recovery point that is open at the moment.
type exportedDisk struct {
	e    *Export
	name string
	size int64
}

func (d exportedDisk) Size() int64 { return d.size }

func (d exportedDisk) Read(ctx context.Context, p []byte, offset int64) error {
	return d.e.use(ctx, readTimeout, fault{disk: d.name, offset: offset, length: int64(len(p))}, func(ctx context.Context, from nbd.Export) error {
		return from.Read(ctx, p, offset)
	})
}
