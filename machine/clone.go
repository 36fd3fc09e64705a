package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Clone is a copy of a stored machine that can run beside its original: it has another name and UUID, its links are down,
// and it shares no file of the host that it could write to.
type Clone struct {
	Name     string
	Place    Place
	Open     func(context.Context) (*Stored, error)
	Progress func(Copy) // is called while the disks are copied
}

// Define copies the disks into the pool, and then defines the machine. Its guest does not run. It returns
// Prepared.Changes. After an error, it deletes its volumes.
func (c Clone) Define(ctx context.Context, h *Hypervisor) (changes []string, err error) {
	if _, err := h.Machine(c.Name); !errors.Is(err, ErrUnknown) {
		return nil, cmp.Or(err, fmt.Errorf("the hypervisor has a machine %s already: expected another name", c.Name))
	}
	folder, err := os.MkdirTemp("", "pharos-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(folder)
	stored, err := c.Open(ctx)
	if err != nil {
		return nil, err
	}
	defer stored.Close()
	volumes, socket := c.Name+"."+time.Now().UTC().Format("20060102-150405"), filepath.Join(folder, "export", "socket")
	defer func() {
		if err != nil {
			err = errors.Join(err, EndTry(h, c.Name), DeleteVolumes(h, c.Place.Pool, volumes))
		}
	}()
	c.Place.Allow = only(c.Place.Allow, func(element string) bool { return strings.HasPrefix(element, "os/") })
	p, err := Prepare(h, stored, c.Place, Home{}, volumes, socket)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(os.Chmod(folder, 0o711), h.ShareFolder(filepath.Dir(socket))); err != nil {
		return nil, err
	}
	_ = MarkHoles(h, stored, p.Definition, c.Name) // otherwise the copy only takes longer
	if err := EndTry(h, c.Name); err != nil {
		return nil, err
	}
	if err := c.copyDisks(ctx, h, diskHolder(stored, p.Definition, c.Name), volumes, socket); err != nil {
		return nil, err
	}
	c.separate(p.Definition)
	return p.Changes, h.Define(p.Definition)
}

// copyDisks lets the QEMU of a paused machine copy the disks, and ends it.
func (c Clone) copyDisks(ctx context.Context, h *Hypervisor, holder *libvirtxml.Domain, volumes, socket string) error {
	var serving supervise.WaitGroup
	defer serving.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	export := NewExport(socket, c.Open)
	serving.Go(ctx, func() { export.Serve(ctx) })
	select {
	case <-export.Ready():
	case <-ctx.Done():
		return ctx.Err()
	}
	for i, disk := range holder.Devices.Disks { // the export knows them by these names
		holder.Devices.Disks[i].Target.Dev = disk.BackingStore.Source.Network.Name
	}
	if err := h.startPaused(holder); err != nil {
		return err
	}
	var reader string // it need not be on disk: this machine is never started without the command
	for supervise.Sleep(ctx, watchInterval) {
		state, err := export.Copy(h, c.Name, CopyOptions{Volumes: volumes, Start: true, Fenced: true, Reader: reader})
		reader = cmp.Or(state.Reader, reader)
		c.Progress(state)
		switch {
		case err != nil:
			return err
		case state.State == CopyLocal:
			return EndTry(h, c.Name)
		case state.State == CopyDamaged:
			return fmt.Errorf("disk %s is damaged in the recovery point: %s", state.Disk, state.Error)
		case state.State == CopyFull:
			return fmt.Errorf("pool %s is nearly full", c.Place.Pool)
		}
	}
	return ctx.Err()
}

// separate removes all by which a definition would still be its original, for libvirt, switches and platforms.
func (c Clone) separate(d *libvirtxml.Domain) {
	Rename(d, c.Name, "")
	d.Metadata = nil
	for i := range d.Devices.Disks {
		d.Devices.Disks[i].BackingStore = nil
	}
	for i := range d.Devices.Interfaces {
		nic := &d.Devices.Interfaces[i]
		nic.Link, nic.Target = &libvirtxml.DomainInterfaceLink{State: "down"}, nil
		if p := nic.VirtualPort; p != nil && p.Params != nil && p.Params.OpenVSwitch != nil {
			p.Params.OpenVSwitch.InterfaceID = ""
		}
	}
}
