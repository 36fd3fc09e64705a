package drill

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/scloudstack/pharos/drill/sandbox"
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// The virtual machines of a drill run on the hypervisor of its node, outside of the sandbox. They read their disks from
// the recovery points, and their network interfaces lead only to the bridge of the sandbox.

// place returns the settings for the machine of a dataset: those of its place on the node of the drill, or else at the target.
func (p *Plan) place(d replication.Dataset) machine.Place {
	at, _ := d.PlaceAt(string(cmp.Or(p.Places[d.Name], p.To)))
	return at.Machine
}

// OnBridge reports whether the sandbox reaches a machine with this address.
func (p *Plan) OnBridge(a netip.Addr) bool {
	return slices.ContainsFunc(p.Gateways, func(g netip.Prefix) bool { return g.Contains(a) }) &&
		!slices.ContainsFunc(p.Gateways, func(g netip.Prefix) bool { return g.Addr() == a })
}

// machines returns the restores that are virtual machines.
func (x *execution) machines() []*restore {
	return slices.DeleteFunc(slices.Clone(x.restores), func(r *restore) bool { return r.guest == nil })
}

// newGuest returns nil unless the dataset is a machine.
func (x *execution) newGuest(r *restore) *guest {
	if r.dataset.Machine() == nil {
		return nil
	}
	name := r.dataset.Name + replication.DrillMark + x.run.ID
	return &guest{
		name: name, place: x.plan.place(r.dataset), libvirt: x.cfg.Libvirt, socket: x.cfg.socket(name), ready: make(chan struct{}), log: x.log,
		open: func(ctx context.Context) (*machine.Stored, error) { return r.dataset.OpenChoice(ctx, r.choice) },
	}
}

// socket returns the path of the export for a machine. The name itself could exceed the 108 bytes of an address.
func (c Config) socket(name string) string {
	sum := sha256.Sum256([]byte(name))
	return filepath.Join(c.Sockets, fmt.Sprintf("drill-%x", sum[:6]))
}

// checkMachines returns the reasons why the machines would not start, and records their names. So the step clean finds
// them after a crash.
func (x *execution) checkMachines(ctx context.Context) (obstacles []string) {
	machines := x.machines()
	if len(machines) == 0 {
		return nil
	}
	var host machine.Host
	err := withHypervisor(ctx, x.cfg.Libvirt, func(h *machine.Hypervisor) (err error) {
		pools := words.Each(machines, func(r *restore) string { return r.guest.place.Pool })
		if host, err = machine.Inspect(h, pools...); err != nil {
			return err
		}
		return h.ShareFolder(x.cfg.Sockets)
	})
	if err != nil {
		return []string{fmt.Sprintf("%s can't use its hypervisor: %v", x.cfg.Node, err)}
	}
	var memory uint64
	for _, r := range machines {
		if r.choice.Machine == nil {
			return []string{r.dataset.Name + ": its recovery point is not that of a machine"}
		}
		needs, g := *r.choice.Machine, r.guest
		needs.UUID, needs.Networks, needs.Bridges = "", nil, nil
		for _, o := range host.Obstacles(g.name, needs, g.place) {
			if o.Vital() {
				obstacles = append(obstacles, r.dataset.Name+": "+o.Cause())
			}
		}
		if err := poolShortage(host.Pools, g.place.Pool); err != nil {
			obstacles = words.Unique(append(obstacles, err.Error()))
		}
		memory += cmp.Or(g.place.Memory, needs.Memory)
	}
	if spare := host.Memory / 10 * 9; memory > spare { // the rest is for QEMU itself, and for real machines
		obstacles = append(obstacles, fmt.Sprintf("the machines need %s of memory, but %s can spare only %s",
			words.Bytes(float64(memory)), x.cfg.Node, words.Bytes(float64(spare))))
	}
	if len(obstacles) == 0 {
		x.run.Drill.Machines = words.Each(machines, func(r *restore) plan.DrillMachine {
			return plan.DrillMachine{Name: r.guest.name, Pool: r.guest.place.Pool}
		})
	}
	return obstacles
}

// connectMachines adds the cables of the machines to a sandbox, and the programs of their checks.
func (x *execution) connectMachines(c *sandbox.Config) {
	for _, r := range x.machines() {
		c.Cables += r.choice.Machine.Interfaces
		if t := r.dataset.Machine().Ready; t != nil && t.Check.Exec != nil {
			c.Show = append(c.Show, t.Check.Exec.Argv[0])
		}
	}
}

// omitForMachines notes the things that differ from the machines of a real run.
func (x *execution) omitForMachines() {
	machines := x.machines()
	x.omitIf(len(machines) > 0, "the networks of the machines at %s", x.plan.To)
	x.omitIf(len(machines) > 0, "the copy of their disks (only the blocks that the guests read are checked)")
	var elsewhere []string
	for _, r := range machines {
		if at, there := r.dataset.PlaceAt(string(x.plan.To)); there && at.Node != string(x.cfg.Node) {
			elsewhere = append(elsewhere, at.Node)
		}
		for _, part := range r.guest.transient.Omitted {
			x.omitIf(true, "the %s of %s", part, r.dataset.Name)
		}
	}
	x.omitIf(len(elsewhere) > 0, "the hypervisor of %s", words.And(words.Unique(elsewhere)))
}

// prepareMachine creates the volumes of a machine. It copies no data.
func (x *execution) prepareMachine(ctx context.Context, r *restore) (replication.Prepared, error) {
	ctx, cancel := supervise.WithStallLimit(ctx, x.plan.Timeout)
	defer cancel()
	err := r.guest.prepare(ctx)
	needs := *r.choice.Machine
	needs.Files, needs.Resources = nil, nil // they are checked now
	warnings := append(machine.Host{}.Warnings(needs, r.guest.place), r.guest.transient.Changes...)
	return replication.Prepared{Size: r.choice.Size, Warnings: warnings}, err
}

// assignCables gives each machine its part of the sandbox's cables.
func (x *execution) assignCables() {
	cables := words.Each(x.box.Cables(), func(c sandbox.Cable) machine.Cable { return machine.Cable(c) })
	for _, r := range x.machines() {
		n := r.choice.Machine.Interfaces
		r.guest.cables, cables = cables[:n], cables[n:]
	}
}

// startMachines boots each machine when those in its key after are ready, and returns the evidence when all are ready.
func (x *execution) startMachines(ctx context.Context) ([]string, error) {
	machines := x.machines()
	evidence := make([]string, len(machines))
	all, ctx := supervise.WithContext(ctx)
	for i, r := range machines {
		all.Go(func() error {
			var after []string
			for _, first := range machines {
				if slices.Contains(r.dataset.Machine().After, first.dataset.Name) {
					select {
					case <-first.guest.ready:
						after = append(after, first.dataset.Name)
					case <-ctx.Done():
						return nil // the other machine has the error
					}
				}
			}
			began := time.Now()
			if err := r.guest.boot(ctx); err != nil {
				return fmt.Errorf("%s does not start: %w", r.dataset.Name, err)
			}
			if err := x.awaitReady(ctx, r, true); err != nil {
				return err
			}
			evidence[i] = fmt.Sprintf("%s was ready in %s%s", r.dataset.Name, words.Lag(time.Since(began)), words.Prefix(", after ", words.And(after)))
			close(r.guest.ready)
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	return evidence, nil
}

// awaitReady repeats the check of a machine until it passes, or ctx ends, or waiting is useless. Unless
// patient, it checks once.
func (x *execution) awaitReady(ctx context.Context, r *restore, patient bool) error {
	var last error
	for {
		err := x.checkReady(ctx, r)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil || last == nil { // an interrupted check says nothing about the machine
			last = err
		}
		if _, is := errors.AsType[hopeless](err); is || !patient {
			return fmt.Errorf("%s is not ready: %w", r.dataset.Name, last)
		} else if !supervise.Sleep(ctx, checkPause) {
			return fmt.Errorf("%s is not ready: %w: %w", r.dataset.Name, last, context.Cause(ctx))
		}
	}
}

// checkReady runs the check of a machine once. It runs in the sandbox, because the original has the same address.
func (x *execution) checkReady(ctx context.Context, r *restore) error {
	target := r.dataset.Machine().Ready
	if err := r.guest.check(ctx, target == nil); err != nil || target == nil {
		return err
	}
	request, err := newHealthRequest([]Service{{ID: policy.ServiceID(target.Address.String()), Checks: []probe.Target{*target}}})
	var failed []string
	if err == nil {
		err = x.box.Call(ctx, callHealth, request, &failed)
	}
	if err == nil && len(failed) > 0 {
		return errors.New(failed[0])
	}
	return err
}

// verifyMachines returns a text for each machine that is no longer ready.
func (x *execution) verifyMachines(ctx context.Context, patient bool) (failed []string) {
	ctx, cancel := context.WithTimeoutCause(ctx, x.plan.Timeout, x.timedOut())
	defer cancel()
	for _, r := range x.machines() {
		if err := x.awaitReady(ctx, r, patient && failed == nil); err != nil {
			if failed = append(failed, err.Error()); ctx.Err() != nil {
				break // the others can't be checked any more
			}
		}
	}
	return failed
}

// removeMachines returns nil when no machine of the record is left, and none of their volumes and sockets.
func (x *execution) removeMachines(ctx context.Context) error {
	if len(x.run.Drill.Machines) == 0 {
		return nil
	}
	if x.cfg.Libvirt == "" {
		return fmt.Errorf("the machines of the drill can't be removed: add nodes.%s.libvirt again", x.cfg.Node)
	}
	const limit = time.Minute
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	return withHypervisor(ctx, x.cfg.Libvirt, func(h *machine.Hypervisor) (all error) {
		for _, m := range x.run.Drill.Machines {
			if err := os.Remove(x.cfg.socket(m.Name)); !errors.Is(err, fs.ErrNotExist) {
				all = errors.Join(all, err)
			}
			all = errors.Join(all, machine.RemoveTransient(h, m.Name, m.Pool))
		}
		return all
	})
}

func withHypervisor(ctx context.Context, uri machine.URI, use func(*machine.Hypervisor) error) error {
	h, err := machine.Connect(ctx, uri)
	if err != nil {
		return err
	}
	defer h.Close()
	if err := use(h); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}
