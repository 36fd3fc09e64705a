package machine

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"libvirt.org/go/libvirtxml"
)

// CopyState is the state of a machine that was defined above an Export.
type CopyState string

// The states of a copy.
const (
	CopyLocal       CopyState = "local" // the machine does not read from the export
	CopyReading     CopyState = "reading"
	CopyShutOff     CopyState = "shut-off" // only QEMU can copy
	CopyUnavailable CopyState = "store-unavailable"
	CopyDamaged     CopyState = "damaged"
	CopyFull        CopyState = "pool-full"
	// CopyUnflushed is the state of a machine that was started without the export, although its last copied blocks may
	// not have reached the disk.
	CopyUnflushed CopyState = "unflushed"
)

// Copy describes how a machine depends on an Export.
type Copy struct {
	State  CopyState `json:"state"`
	Paused bool      `json:"paused,omitempty"` // by an I/O error, which the guest does not see
	// Bytes is the size of the disks, with their holes; 0 until the recovery point is open.
	DoneBytes int64  `json:"done_bytes"`
	Bytes     int64  `json:"bytes"`
	Error     string `json:"error,omitempty"`
	// Disk is damaged. Intact is the latest earlier recovery point without that damage; zero if none was found.
	Disk   string    `json:"disk,omitempty"`
	Intact time.Time `json:"intact,omitzero"`
	// Reader identifies the QEMU process while it reads from the export; else it is "".
	Reader string `json:"-"`
}

// copier is the history of the copy.
type copier struct {
	done    map[string]int64     // by disk; a repeated job begins at 0, but skips the copied blocks
	pulled  map[string]time.Time // by disk: the start of its last job
	flushed map[string]bool
	// unflushed reports that the machine was in CopyUnflushed, so even a clean shutdown leaves its disks incomplete.
	unflushed bool
}

// Resume continues the guest of a machine that was paused because the export had failed. It must be called again and again:
// after a restart of the export, the first attempt only makes QEMU connect (ADR 54).
func (e *Export) Resume(h *Hypervisor, name string) (Copy, error) {
	return e.Copy(h, name, CopyOptions{})
}

// CopyOptions are the settings of Export.Copy.
type CopyOptions struct {
	Volumes  string // the prefix that Prepare got; "": the disks are never copied
	Start    bool   // start jobs, also again: a job that has failed leaves no trace
	Fenced   bool   // the guest must stay paused
	HostBoot string // changes with each boot of the host
	Reader   string // the last Copy.Reader that is stored on disk; "" if there is none
}

// serves returns the disks of a definition that read from the export.
func (e *Export) serves(d *libvirtxml.Domain) []string {
	return disksWith(d, func(s *libvirtxml.DomainDiskSource) bool {
		return s.Network != nil && len(s.Network.Hosts) == 1 && s.Network.Hosts[0].Socket == e.socket
	})
}

// Copy is Resume, and also copies the disks. It must be called until the state is CopyLocal.
func (e *Export) Copy(h *Hypervisor, name string, o CopyOptions) (Copy, error) {
	m, err := h.Machine(name)
	if err != nil {
		return Copy{}, err
	}
	live, err := m.Live()
	if err != nil {
		return Copy{}, err
	}
	state, err := m.State() // after Live: the export can't pause a guest whose disks are local
	if err != nil {
		return Copy{}, err
	}
	remote := e.serves(live)
	c, resumable := e.condition(remote)
	c.Paused = state == Stalled
	if c.Paused && resumable && !o.Fenced {
		e.locked(func() { e.interrupted = false })
		err = m.Resume()
	}
	var process string // "" unless the machine is active
	if state != ShutOff && live.ID != nil {
		process = fmt.Sprint(o.HostBoot, "/", *live.ID)
	}
	switch {
	case err != nil, o.Volumes == "":
	case process == "":
		remote, err = e.attachAgain(m, o.Volumes, remote)
	case len(remote) == 0 && o.Reader != "" && o.Reader != process: // the process that has copied was not seen to flush
		c.State, e.unflushed = CopyUnflushed, true
	default:
		if len(remote) > 0 {
			c.Reader = process
		}
		if err = e.complete(m, live, remote); err == nil {
			err = e.advance(m, live, remote, &c, o.Start && o.Reader == process)
		}
	}
	e.count(&c, remote)
	switch {
	case c.State != CopyReading:
	case process == "" && len(remote) > 0:
		c.State = CopyShutOff
	case err == nil && len(remote) == 0 && !c.Paused:
		c.State = CopyLocal
	}
	return c, err
}

// attachAgain gives the disks their backing stores back if the machine has crashed before they were flushed, and returns the
// disks that have one. That is always right: a copy only adds the blocks that the backing store has.
func (e *Export) attachAgain(m Machine, volumes string, remote []string) ([]string, error) {
	if clean, err := m.endedCleanly(); clean && !e.unflushed || err != nil {
		return remote, err
	}
	d, err := m.withSecrets()
	if err != nil {
		return remote, err
	}
	attached := len(e.serves(d))
	for i, disk := range d.Devices.Disks {
		if isVolume(fileOf(disk), volumes) {
			d.Devices.Disks[i].BackingStore = backingStore(disk.Target.Dev, e.socket)
		}
	}
	if len(e.serves(d)) > attached {
		err = (&Hypervisor{rpc: m.rpc}).Define(d)
	}
	e.unflushed = e.unflushed && err != nil
	return e.serves(d), err
}

// condition returns the state of the export for some disks, and whether a paused guest may continue.
func (e *Export) condition(remote []string) (c Copy, resumable bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	maps.DeleteFunc(e.damage, func(disk string, _ fault) bool { return !slices.Contains(remote, disk) }) // the guest has overwritten it
	switch {
	case len(remote) == 0:
	case e.outage != nil || e.closed != nil:
		return Copy{State: CopyUnavailable, Error: cmp.Or(e.closed, e.outage).Error()}, false
	case e.sizes == nil:
		return Copy{State: CopyUnavailable, Error: "the recovery point is not open yet"}, false
	case len(e.damage) > 0:
		f := e.damage[slices.Min(slices.Collect(maps.Keys(e.damage)))]
		if !f.searched { // the block may only have moved
			return Copy{State: CopyUnavailable, Error: f.err.Error()}, false
		}
		// The copy may have found the damage. Only if the guest pauses without another cause, it needs that block.
		return Copy{State: CopyDamaged, Error: f.err.Error(), Disk: f.disk, Intact: f.intact}, e.interrupted
	}
	return Copy{State: CopyReading}, true
}

// advance notes the progress of the jobs, and may start the next. It ends them before they fill the pool, which would pause
// all guests in it.
func (e *Export) advance(m Machine, live *libvirtxml.Domain, remote []string, c *Copy, start bool) error {
	full := slices.ContainsFunc(live.Devices.Disks, func(d libvirtxml.DomainDisk) bool {
		return slices.Contains(remote, d.Target.Dev) && nearlyFull(filepath.Dir(fileOf(d)))
	})
	if full && c.State == CopyReading {
		c.State = CopyFull
	}
	var idle []string
	for _, disk := range remote {
		found, done, err := m.blockJob(disk)
		if found && full {
			err = m.abortBlockJob(disk)
		}
		if err != nil {
			return err
		}
		e.done[disk] = max(e.done[disk], done)
		if !found {
			idle = append(idle, disk)
		}
	}
	next := len(idle) > 0 && len(idle) == len(remote) // one job at a time: two that end together can crash QEMU (ADR 54)
	canCopy := !full && (c.State == CopyReading || c.State == CopyDamaged)
	if !next || !start || !canCopy {
		return nil
	}
	disk := slices.MinFunc(idle, func(a, b string) int { return e.pulled[a].Compare(e.pulled[b]) }) // a damaged disk must not block others
	if c.State == CopyDamaged && time.Since(e.pulled[disk]) < damageEvery {
		return nil
	}
	e.pulled[disk] = time.Now()
	if err := m.pull(disk); err != nil {
		return fmt.Errorf("copy %s: %w", disk, err)
	}
	return nil
}

func nearlyFull(folder string) bool {
	_, low, _ := freeSpace(folder) // QEMU pauses the guest if that is wrong
	return low
}

// complete makes the copies of disks last. QEMU ends a job with the tables of the image only in its memory, so a crash would
// turn copied blocks into zeros. And libvirt does not update a definition that was replaced during the job.
func (e *Export) complete(m Machine, live *libvirtxml.Domain, remote []string) error {
	for _, disk := range live.Devices.Disks {
		name := disk.Target.Dev
		if slices.Contains(remote, name) {
			delete(e.flushed, name)
			continue
		}
		if e.flushed[name] {
			continue
		}
		isQcow2Disk := fileOf(disk) != "" && !isDrive(disk) && isQcow2(disk)
		if !isQcow2Disk {
			continue
		}
		if err := m.flush(disk.Source.Index); err != nil {
			return fmt.Errorf("flush %s: %w", name, err)
		}
		e.flushed[name] = true
	}
	if len(remote) > 0 {
		return nil
	}
	next, err := m.withSecrets()
	if err != nil {
		return err
	}
	stale := e.serves(next)
	if len(stale) == 0 {
		return nil
	}
	for i, disk := range next.Devices.Disks {
		if !slices.Contains(stale, disk.Target.Dev) {
			continue
		}
		if !slices.ContainsFunc(live.Devices.Disks, func(d libvirtxml.DomainDisk) bool { return fileOf(d) != "" && fileOf(d) == fileOf(disk) }) {
			return fmt.Errorf("%s is not attached, so it can't be copied: restart the machine", disk.Target.Dev)
		}
		next.Devices.Disks[i].BackingStore = nil
	}
	return (&Hypervisor{rpc: m.rpc}).Define(next)
}

func fileOf(disk libvirtxml.DomainDisk) string {
	if disk.Source == nil || disk.Source.File == nil {
		return ""
	}
	return disk.Source.File.File
}

// count sets the progress of c.
func (e *Export) count(c *Copy, remote []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for disk, size := range e.sizes {
		c.Bytes += size
		if slices.Contains(remote, disk) {
			size = min(size, e.done[disk])
		}
		c.DoneBytes += size
	}
}
