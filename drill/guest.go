package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	watchInterval = time.Second
	// poolReserve is the space, in bytes, that guests leave free. Real machines in a full pool would pause.
	poolReserve = 1e9
)

// guest is the transient copy of a virtual machine. Its goroutines serve and resume it from boot until close.
type guest struct {
	name    string // in libvirt, and the prefix of its volumes
	place   machine.Place
	libvirt machine.URI
	socket  string // of its export
	open    func(context.Context) (*machine.Stored, error)
	cables  []machine.Cable
	ready   chan struct{} // closed when its check has passed
	log     *slog.Logger

	transient machine.Transient  // from prepare
	stop      context.CancelFunc // nil before boot
	running   supervise.WaitGroup

	mu    sync.Mutex // guards the fields below
	copy  machine.Copy
	ended error // why watch has ended the machine, or nil
}

// prepare creates the empty volumes.
func (g *guest) prepare(ctx context.Context) error {
	stored, err := g.open(ctx)
	if err != nil {
		return err
	}
	defer stored.Close()
	return withHypervisor(ctx, g.libvirt, func(h *machine.Hypervisor) (err error) {
		g.transient, err = machine.PrepareTransient(h, stored, g.place, g.name, g.socket, g.cables)
		return err
	})
}

// boot starts the machine. It runs until close, or until the node ends.
func (g *guest) boot(ctx context.Context) error {
	life, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	g.stop = func() { stop(nil) }
	defer context.AfterFunc(ctx, func() { stop(context.Cause(ctx)) })()
	export := machine.NewExport(g.socket, g.open)
	g.running.Go(life, func() { export.Serve(life) })
	select {
	case <-export.Ready():
	case <-life.Done():
		return fmt.Errorf("open its recovery point: %w", context.Cause(life))
	}
	h, err := machine.Connect(life, g.libvirt) // libvirt ends the machine with this connection
	if err == nil {
		err = g.transient.Start(h)
	}
	if err != nil {
		return cmp.Or(context.Cause(life), err)
	}
	g.running.Go(life, func() {
		for supervise.Sleep(life, watchInterval) {
			_ = withHypervisor(life, g.libvirt, func(h *machine.Hypervisor) error { return g.watch(h, export) }) // check finds the error too
		}
	})
	return nil
}

// watch continues a guest that was paused while its store was unavailable, and ends one before it fills its pool.
func (g *guest) watch(h *machine.Hypervisor, export *machine.Export) error {
	c, err := export.Resume(h, g.name)
	if err != nil {
		return err
	}
	pools, err := machine.Pools(h, g.place.Pool)
	full := poolShortage(pools, g.place.Pool)
	g.mu.Lock()
	g.copy, g.ended = c, cmp.Or(g.ended, full)
	g.mu.Unlock()
	if full != nil {
		g.log.Warn("a machine of the drill is ended", "machine", g.name, "error", full)
		return machine.RemoveTransient(h, g.name, g.place.Pool)
	}
	return err
}

// poolShortage returns an error if a pool has less free space than the reserve.
func poolShortage(pools map[string]machine.Pool, name string) error {
	if pool, active := pools[name]; active && pool.Free < poolReserve {
		return fmt.Errorf("pool %s has only %s free, and drills leave %s", name, words.Bytes(float64(pool.Free)), words.Bytes(poolReserve))
	}
	return nil
}

// hopeless is the reason why a machine will not become ready.
type hopeless struct{ error }

// check returns an error unless the machine is running. With agent, its guest agent must answer too.
func (g *guest) check(ctx context.Context, agent bool) error {
	g.mu.Lock()
	c, ended := g.copy, g.ended
	g.mu.Unlock()
	switch {
	case ended != nil:
		return hopeless{ended}
	case c.State == machine.CopyDamaged:
		return hopeless{fmt.Errorf("its disk %s is damaged in the recovery point: %s", c.Disk, c.Error)}
	case c.State == machine.CopyUnavailable:
		return fmt.Errorf("its store is unavailable: %s", c.Error)
	}
	return withHypervisor(ctx, g.libvirt, func(h *machine.Hypervisor) error {
		var state machine.State
		m, err := h.Machine(g.name)
		if err == nil {
			state, err = m.State()
		}
		switch {
		case errors.Is(err, machine.ErrUnknown) || state == machine.Crashed:
			return hopeless{fmt.Errorf("it has shut down or crashed: see libvirt's log of %s", g.name)}
		case err == nil && state != machine.Running:
			return fmt.Errorf("it is %s", state)
		case err == nil && agent:
			return machine.AgentAnswers(h, g.name)
		}
		return err
	})
}

// close ends the export, and lets libvirt end the machine.
func (g *guest) close() {
	if g.stop != nil {
		g.stop()
	}
	g.running.Wait()
}
