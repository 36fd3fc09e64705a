package restorer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	exportSuffix = ".export"
	followEvery  = 500 * time.Millisecond
	searchEvery  = 10 * time.Second // for a machine that uses the volumes
	// bootTime is the time for which a guest that is not ready has the store for itself.
	bootTime = time.Minute
	// rebootDelay is the time in which the node learns from its peers that a machine was replaced, and turns its autostart off.
	rebootDelay = 30 * time.Second
)

// exportRecord is the stored state of an export. It outlasts the journal of its run: it exists until the disks are copied,
// or their volumes are deleted.
type exportRecord struct {
	Run      string             `json:"run"`
	Choice   replication.Choice `json:"choice"`
	Machine  machineJournal     `json:"machine"`
	Volumes  string             `json:"volumes"`         // the prefix
	HostBoot string             `json:"host_boot"`       // the boot of the host in which it was last served
	Reader   string             `json:"reader,omitzero"` // see machine.CopyOptions
}

// export serves a recovery point to the machine of one run, resumes its guest and copies its disks.
type export struct {
	exportRecord
	p      *place
	id     string
	server *machine.Export

	// r.mu guards these fields.
	status  Export
	stop    context.CancelFunc // nil until it runs
	stopped chan struct{}
	copying bool // it counts for replication.MaxRestores

	running, searched time.Time // since when the machine runs; when it was last searched
}

// exportID is short, because it is the name of a socket.
func (p *place) exportID(j journal) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s/%s/%s/%d", p.name, j.Run, j.Choice.Store, j.Choice.Serial))
	return fmt.Sprintf("%x", sum[:6])
}

func (r *Restorer) socketOf(id string) string { return filepath.Join(r.sockets, id) }
func (r *Restorer) recordOf(id string) string { return filepath.Join(r.folder, id+exportSuffix) }

// hostBoot returns a text that changes with each boot of the host.
func hostBoot() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, no machine is started after a reboot
	return strings.TrimSpace(string(id))
}

// addExport stores and starts the export of the journal, unless it exists.
func (p *place) addExport(h *machine.Hypervisor) error {
	j := p.journal
	id, record := p.exportID(j), exportRecord{Run: j.Run, Choice: j.Choice, Machine: *j.Machine, Volumes: j.volumes(), HostBoot: hostBoot()}
	if err := h.ShareFolder(p.r.sockets); err != nil {
		return err
	}
	if err := p.r.write(p.r.recordOf(id), record); err != nil {
		return err
	}
	p.locked(func() { p.attach(id, record) })
	return nil
}

// attach adds an export, which serveExports starts. The caller holds r.mu.
func (p *place) attach(id string, record exportRecord) {
	if p.exports[id] != nil {
		return
	}
	var d replication.Dataset // the last known, if a reload removes it
	open := func(ctx context.Context) (*machine.Stored, error) {
		p.locked(func() {
			if now, err := p.r.cfg.Find(p.name); err == nil {
				d = now
			}
		})
		if d.Name == "" {
			return nil, fmt.Errorf("dataset %s has left the configuration: add it again", p.name)
		}
		return d.OpenChoice(ctx, record.Choice)
	}
	p.exports[id] = &export{
		exportRecord: record, p: p, id: id, server: machine.NewExport(p.r.socketOf(id), open), stopped: make(chan struct{}),
		status: Export{Run: record.Run, Choice: record.Choice, Machine: record.Machine.Name, Volumes: record.Volumes, Since: time.Now()},
	}
	signal(p.exported)
}

// loadExport reads a record at the start of the node. The caller holds r.mu.
func (r *Restorer) loadExport(id string) {
	var record exportRecord
	if err := readJSON(r.recordOf(id), &record); err != nil {
		r.log.Error("a machine may lack its recovery point, because a record can't be read", "error", err)
		return
	}
	r.add(record.Choice.Dataset)
	r.places[record.Choice.Dataset].attach(id, record)
}

// removeExport ends an export that no machine has used.
func (p *place) removeExport(id string) error {
	var x *export
	var stop context.CancelFunc
	p.locked(func() {
		if x = p.exports[id]; x != nil {
			stop = x.stop
		}
		delete(p.exports, id)
	})
	if stop != nil {
		stop()
		<-x.stopped
	}
	if err := os.Remove(p.r.recordOf(id)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// awaitExport waits until QEMU can connect to an export, if that still exists.
func (p *place) awaitExport(ctx context.Context, id string) error {
	var x *export
	p.locked(func() { x = p.exports[id] })
	if x == nil {
		return nil
	}
	select {
	case <-x.server.Ready():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(searchEvery):
	}
	var reason string
	p.locked(func() { reason = x.status.Error })
	return fmt.Errorf("can't read from %s: %s", x.Choice.Store, reason)
}

// serveExports runs the exports of the place until ctx ends.
func (p *place) serveExports(ctx context.Context) {
	var all supervise.WaitGroup
	defer all.Wait()
	defer p.locked(func() { clear(p.exports) }) // after a panic, the next Run loads them again
	for ok := true; ok; ok = supervise.SleepOrWake(ctx, supervise.Forever, p.exported) {
		p.locked(func() {
			for _, x := range p.exports {
				if x.stop == nil {
					var own context.Context
					own, x.stop = context.WithCancel(ctx)
					all.Go(ctx, func() { x.run(own) })
				}
			}
		})
	}
}

// run serves and follows until the export is no longer needed, or ctx ends.
func (x *export) run(ctx context.Context) {
	defer close(x.stopped)
	var serving supervise.WaitGroup
	defer serving.Wait()
	defer x.stop()
	serving.Go(ctx, func() { x.server.Serve(ctx) })
	for done := false; !done; {
		err := withLibvirt(ctx, x.Machine.URI, func(ctx context.Context, h *machine.Hypervisor) (err error) {
			for end := time.Now().Add(libvirtTimeout / 2); time.Now().Before(end); {
				if done, err = x.step(h); done || err != nil || !supervise.Sleep(ctx, followEvery) {
					break
				}
			}
			return err
		})
		if ctx.Err() != nil {
			return
		} else if err != nil {
			x.update(func(s *Export) { s.Fault = shorten(err) })
			supervise.Sleep(ctx, firstRetry)
		}
	}
	// A record that returns after a loss of power would make a complete copy seem unflushed.
	if err := errors.Join(os.Remove(x.p.r.recordOf(x.id)), x.p.r.sync(x.p.r.folder)); err != nil {
		x.p.log.Warn("the record of an export is left", "error", err)
	}
	x.p.locked(func() { delete(x.p.exports, x.id) })
	x.p.log.Info("no machine reads from the recovery point any more", "run", x.Run)
	x.p.r.changed()
}

// pending reports whether the machine of the export is still to be defined. The caller holds r.mu.
func (x *export) pending() bool { return x.p.journal.Run == x.Run && x.p.journal.Phase != Installed }

// step does the next work for the machine, and reports whether the export is no longer needed.
func (x *export) step(h *machine.Hypervisor) (done bool, err error) {
	var pending, fenced, known bool
	var name string
	x.p.locked(func() {
		pending, name = x.pending(), x.status.Machine
		fenced, known = x.p.r.fenced[x.p.name]
	})
	if pending {
		x.update(func(s *Export) { s.Since = time.Now() })
		return false, nil
	}
	if uses, err := machine.Uses(h, cmp.Or(name, x.Machine.Name), x.Volumes); err != nil {
		return false, err
	} else if !uses {
		return x.search(h, name != "")
	}
	name = cmp.Or(name, x.Machine.Name)
	if err := x.startAfterReboot(h, name); err != nil {
		return false, err
	}
	copying := x.takeTurn()
	c, err := x.server.Copy(h, name, machine.CopyOptions{Volumes: x.Volumes, Start: copying, Fenced: fenced || !known, HostBoot: hostBoot(), Reader: x.Reader})
	if err == nil {
		err = x.noteReader(c.Reader)
	}
	if err != nil {
		return false, err
	}
	if c.State == machine.CopyShutOff {
		x.running = time.Time{}
	} else if x.running.IsZero() {
		x.running = time.Now()
	}
	c.Paused, c.Error = c.Paused && !fenced, shorten(errors.New(c.Error)) // the fencer reports that pause
	x.update(func(s *Export) {
		waiting := c.State == machine.CopyReading && !c.Paused && !copying
		progressed := c.DoneBytes > s.DoneBytes && !c.Paused
		if waiting || progressed || c.Paused != s.Paused {
			s.Since = time.Now()
		}
		s.Machine, s.Copy, s.Fault = name, c, ""
	})
	return c.State == machine.CopyLocal, nil
}

// noteReader stores the QEMU process that reads from the export. Its copy begins only after that.
func (x *export) noteReader(reader string) error {
	if reader == "" || reader == x.Reader {
		return nil
	}
	record := x.exportRecord
	record.Reader = reader
	if err := x.p.r.write(x.p.r.recordOf(x.id), record); err != nil {
		return err
	}
	x.Reader = reader
	return nil
}

// search finds the machine that has the volumes now, and reports whether they are deleted.
func (x *export) search(h *machine.Hypervisor, now bool) (deleted bool, err error) {
	if !now && time.Since(x.searched) < searchEvery {
		return false, nil
	}
	x.searched = time.Now()
	name, err := machine.UserOf(h, x.Volumes)
	if err != nil {
		return false, err
	}
	x.update(func(s *Export) { s.Machine, s.Copy, s.Fault = name, machine.Copy{}, "" })
	volumes, err := machine.Volumes(h, x.Machine.Place.Pool, x.Volumes)
	return err == nil && name == "" && len(volumes) == 0, err
}

// startAfterReboot starts a machine with autostart, which libvirt could not start before the export existed.
func (x *export) startAfterReboot(h *machine.Hypervisor, name string) error {
	boot := hostBoot()
	if x.HostBoot == boot || time.Since(x.p.r.started) < rebootDelay {
		return nil
	}
	select {
	case <-x.server.Ready():
	default:
		return nil
	}
	m, err := h.Machine(name)
	if err != nil {
		return err
	}
	auto, err := m.Autostart()
	if auto {
		err = startUnlessActive(m)
	}
	if err != nil {
		return fmt.Errorf("start %s after the reboot of its host: %w", name, err)
	}
	x.HostBoot = boot
	return x.p.r.write(x.p.r.recordOf(x.id), x.exportRecord)
}

// takeTurn reports whether the disks may be copied now. Damaged disks are tried so seldom that they need no turn.
func (x *export) takeTurn() bool {
	x.p.r.mu.Lock()
	defer x.p.r.mu.Unlock()
	j := x.p.journal
	notReady := j.Run == x.Run && j.Boot.Ready.IsZero()
	booting := notReady && (x.running.IsZero() || time.Since(x.running) < bootTime)
	others := 0
	for _, p := range x.p.r.places {
		if p.turn != nil && p.turn.active { // a run waits for that restore, so it never waits for a copy
			others++
		}
		for _, o := range p.exports {
			if o != x && o.copying {
				others++
			}
		}
	}
	x.copying = !booting && x.status.State == machine.CopyReading && others < replication.MaxRestores
	return x.copying || x.status.State == machine.CopyDamaged
}

// update changes the status, and tells the other nodes of all but progress.
func (x *export) update(change func(*Export)) {
	var before, after Export
	x.p.locked(func() {
		before = x.status
		change(&x.status)
		after = x.status
		x.copying = x.copying && after.State == machine.CopyReading
	})
	if before.State != after.State || before.Paused != after.Paused || before.Fault != after.Fault {
		x.p.log.Info("copy of a machine", "run", x.Run, "machine", after.Machine, "state", after.State, "paused", after.Paused, "error", cmp.Or(after.Fault, after.Error))
		x.p.r.changed()
	}
}

// exportStatus returns the exports of the machines that were defined, that of the last run last. The caller holds r.mu.
func (p *place) exportStatus() (all []Export) {
	for _, id := range slices.Sorted(maps.Keys(p.exports)) {
		if x := p.exports[id]; !x.pending() {
			all = append(all, x.status)
		}
	}
	if i := slices.IndexFunc(all, func(e Export) bool { return e.Run == p.journal.Run }); i >= 0 {
		all[i], all[len(all)-1] = all[len(all)-1], all[i]
	}
	return all
}
