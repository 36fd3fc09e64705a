package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/machine/nbd"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Reason says why a guest was not frozen, or why a disk is read in full. Recovery points store it.
type Reason string

// The reasons why a guest was not frozen.
const (
	NoAgent      Reason = "no_agent"
	AgentSilent  Reason = "agent_silent"
	AgentRefused Reason = "agent_refused"
	ThawedEarly  Reason = "thawed_early" // or the guest agent did not confirm the thaw
	NotRunning   Reason = "not_running"  // the guest is paused, or its memory is saved
	PoweredOff   Reason = "powered_off"  // the machine has crashed, or was destroyed
)

// The reasons why a disk is read in full.
const (
	NoBitmaps     Reason = "no_bitmaps" // the image can't have any
	BitmapMissing Reason = "bitmap_missing"
	BitmapBroken  Reason = "bitmap_broken"
	OtherImage    Reason = "other_image"
)

// Source is a machine from which recovery points are made for one target.
type Source struct {
	URI       URI
	Name      string
	SkipDisks []string
	// NoCheckpoints leaves no bitmaps in the images, and deletes those of the series. Each disk is then read in full.
	NoCheckpoints bool
	// Series is part of the names of the checkpoints. Each target has its own.
	Series string
	// Folder has the sockets and scratch files. It is in the node's data folder, which QEMU must be able to search.
	Folder string
	Log    *slog.Logger
	// Queued is called while Read waits for another backup of the machine.
	Queued func()
}

// Base is the state of a machine in a recovery point.
type Base struct {
	Checkpoint string            // "" if no disk can have a bitmap
	Images     map[string]string // by device: the image and its backing stores, one in each line
}

// Snapshot is the state of a machine at one instant.
type Snapshot struct {
	Time       time.Time
	Definition []byte
	Variables  []byte // of UEFI; nil if there are none
	Disks      []SnapshotDisk
	Freeze     Freeze
	Base       Base // for the next snapshot

	source  Source
	machine Machine
}

// SnapshotDisk is a disk in a Snapshot.
type SnapshotDisk struct {
	Device string
	*nbd.Client
	Reason Reason // why it has no bitmap of the changes since the base; "" if it has
}

const (
	cleanUpTime   = 20 * time.Second
	watchInterval = 250 * time.Millisecond // of the free space
	exportBitmap  = "pharos-changes"
)

// Restoring reports whether the machine still reads from a recovery point. A backup job would block the copy of its disks.
func (s Source) Restoring(ctx context.Context) (restoring bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, cleanUpTime)
	defer cancel()
	err = withMachine(ctx, s.URI, s.Name, func(m Machine) error {
		d, err := m.Live()
		restoring = err == nil && readsExport(d, filepath.Dir(s.Folder))
		return err
	})
	return restoring, err
}

// AgentStartTime is the time that a guest may need from its start to that of its guest agent.
const AgentStartTime = 2 * time.Minute

// LacksAgent reports whether the machine runs with the channel of a guest agent, but none is connected, as during its boot.
// libvirt (9.0 to at least 11.3) misses an agent that connects during a backup job, and can't use it until it starts again.
func (s Source) LacksAgent(ctx context.Context) (lacks bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, cleanUpTime)
	defer cancel()
	err = withMachine(ctx, s.URI, s.Name, func(m Machine) error {
		if state, err := m.State(); err != nil || state != Running {
			return err
		}
		live, err := m.Live()
		lacks = err == nil && slices.ContainsFunc(live.Devices.Channels, isAgent) && !hasAgent(live)
		return err
	})
	return lacks, err
}

// Read passes a snapshot to store. If that returns nil, the checkpoint of the snapshot replaces that of base.
func (s Source) Read(ctx context.Context, base Base, store func(context.Context, *Snapshot) error) error {
	lock, err := s.workspace().lock(ctx, s.Queued)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	_ = s.thawLeft(ctx) // the freeze then fails too
	if err := s.undoLeft(ctx); err != nil {
		return err
	}
	// libvirt completes a call of a closed connection later, which could start a job after the cleanup.
	lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(cleanUpTime, cancel) })()
	h, err := Connect(lasting, s.URI)
	if err != nil {
		return err
	}
	b := &backup{Source: s, hypervisor: h, keep: base.Checkpoint}
	defer b.cleanUp(lasting)
	return b.read(ctx, base, store)
}

// backup is one call of Source.Read.
type backup struct {
	Source
	hypervisor  *Hypervisor
	machine     Machine
	started     bool // the machine was shut off
	checkpoints checkpoints
	keep        string // the checkpoint of the latest recovery point
}

func (b *backup) read(ctx context.Context, base Base, store func(context.Context, *Snapshot) error) error {
	live, cause, err := b.activate()
	if err != nil {
		return err
	}
	snapshot := &Snapshot{source: b.Source, machine: b.machine, Freeze: Freeze{Cause: cause}}
	snapshot.Definition, err = b.machine.definitionWith(live, b.SkipDisks)
	if err != nil {
		return err
	}
	tracked, err := b.chooseDisks(snapshot, storedDisks(live, b.SkipDisks), base)
	if err != nil {
		return err
	}
	begin := func() (err error) {
		snapshot.Time = time.Now()
		snapshot.Variables, err = readVariables(live)
		if err != nil {
			return err
		}
		if err = b.machine.beginBackup(b.jobXML(snapshot.Disks, base), checkpointXML(snapshot.Base.Checkpoint, tracked...)); err != nil {
			return fmt.Errorf("start the backup job: %w%s", err, b.hypervisor.confinementHint(b.Folder))
		}
		return nil
	}
	if b.started || cause != "" {
		err = begin()
	} else {
		snapshot.Freeze, err = b.whileFrozen(ctx, begin)
	}
	if err == nil {
		err = b.serve(ctx, snapshot, store)
	}
	if err == nil {
		b.keep = snapshot.Base.Checkpoint
	}
	return err
}

// activate gives the machine a process if it has none. It returns the definition of the process, and the reason why a
// guest that was not shut down can't be frozen.
func (b *backup) activate() (live *libvirtxml.Domain, cause Reason, err error) {
	b.machine, err = b.hypervisor.Machine(b.Name)
	if err != nil {
		return nil, "", err
	}
	presence, err := b.machine.presence()
	state, err2 := b.machine.State()
	saved, err3 := b.machine.Saved()
	if err = cmp.Or(err, err2, err3); err != nil {
		return nil, "", err
	}
	if presence == Moving {
		return nil, "", errors.New("it is migrating")
	}
	if err = b.machine.checkUnshared(b.SkipDisks); err != nil {
		return nil, "", err
	}
	if err = b.workspace().create(b.hypervisor); err != nil {
		return nil, "", err
	}
	if err = b.workspace().checkSpace(); err != nil {
		return nil, "", err
	}
	if state == ShutOff {
		if cause, err = b.workspace().offCause(b.machine, saved); err == nil {
			err = b.machine.startForBackup(b.SkipDisks)
		}
		b.started = err == nil
	} else if busy, _ := b.machine.hasJob(); busy { // the start of ours would wait with a frozen guest
		err = fmt.Errorf("it has a job of another program, such as a backup or a migration: see 'virsh domjobinfo %s'", b.Name)
	} else {
		_ = os.Remove(b.workspace().offNote()) // it seldom exists
	}
	if err == nil {
		live, err = b.machine.Live()
	}
	switch {
	case err != nil, b.started && !saved:
	case state != Running:
		cause = NotRunning
	case !hasAgent(live):
		cause = NoAgent
	}
	return live, cause, err
}

// chooseDisks sets the disks and the base of a snapshot. It returns the devices that get a bitmap.
func (b *backup) chooseDisks(s *Snapshot, disks []libvirtxml.DomainDisk, base Base) (tracked []string, err error) {
	if len(disks) == 0 {
		return nil, errors.New("it has no disk besides CD-ROMs and skip_disks")
	}
	b.checkpoints = checkpoints{machine: b.machine, series: b.Series}
	for _, d := range disks {
		if isQcow2(d) {
			b.checkpoints.devices = append(b.checkpoints.devices, d.Target.Dev)
		}
	}
	if b.NoCheckpoints {
		base.Checkpoint, b.keep = "", ""
	}
	if err := b.checkpoints.keepOnly(base.Checkpoint); err != nil {
		return nil, err
	}
	faults, err := b.checkpoints.examine(base.Checkpoint)
	if err != nil {
		return nil, fmt.Errorf("examine the checkpoint %s: %w", base.Checkpoint, err)
	}
	s.Base.Images = map[string]string{}
	for _, d := range disks {
		device := d.Target.Dev
		reason := faults[device]
		switch {
		case b.NoCheckpoints, !slices.Contains(b.checkpoints.devices, device):
			reason = NoBitmaps
		case reason != "" && !b.checkpoints.canTrack(device): // a new bitmap would fail too
			reason = NoBitmaps
		case reason == "" && !endsWith(chainOf(d), base.Images[device]): // the bitmaps of all disks have the same name
			reason = OtherImage
		}
		if reason != NoBitmaps {
			tracked, s.Base.Images[device] = append(tracked, device), chainOf(d)
		}
		s.Disks = append(s.Disks, SnapshotDisk{Device: device, Reason: reason})
	}
	if len(tracked) > 0 {
		s.Base.Checkpoint = b.checkpoints.newName()
	}
	return tracked, nil
}

// bitmap returns the name of the exported bitmap, or "".
func (d SnapshotDisk) bitmap() string {
	if d.Reason != "" {
		return ""
	}
	return exportBitmap
}

// jobXML describes a job in pull mode (https://libvirt.org/formatbackup.html).
func (b *backup) jobXML(disks []SnapshotDisk, base Base) string {
	w := b.workspace()
	pull := &libvirtxml.DomainBackupPull{
		Server: &libvirtxml.DomainBackupPullServer{UNIX: &libvirtxml.DomainBackupPullServerUNIX{Socket: w.socket()}},
		Disks:  new(libvirtxml.DomainBackupPullDisks),
	}
	for _, d := range disks {
		disk := libvirtxml.DomainBackupPullDisk{
			Name: d.Device, Backup: "yes", BackupMode: "full",
			Scratch: &libvirtxml.DomainDiskSource{File: &libvirtxml.DomainDiskSourceFile{File: w.scratch(d.Device)}},
		}
		disk.ExportBitmap = d.bitmap()
		if disk.ExportBitmap != "" {
			disk.BackupMode, disk.Incremental = "incremental", base.Checkpoint
		}
		pull.Disks.Disks = append(pull.Disks.Disks, disk)
	}
	text, _ := (&libvirtxml.DomainBackup{Pull: pull}).Marshal() // it has only plain fields
	return text
}

// serve connects the disks of a snapshot to the job, and calls store. It interrupts that if the job endangers the guest.
func (b *backup) serve(ctx context.Context, s *Snapshot, store func(context.Context, *Snapshot) error) (err error) {
	var watcher supervise.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(ctx, func() {
		for supervise.Sleep(ctx, watchInterval) {
			if err := b.workspace().checkSpace(); err != nil {
				cancel(err)
			} else if b.started && b.machine.checkPaused() != nil {
				cancel(errResumed)
			}
		}
	})
	for i := range s.Disks {
		d := &s.Disks[i]
		d.Client, err = nbd.Dial(ctx, b.workspace().socket(), d.Device, d.bitmap())
		if err != nil {
			return fmt.Errorf("disk %s: %w", d.Device, err)
		}
		defer func() { _ = d.Close() }()
	}
	if err = store(ctx, s); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// Confirm returns an error unless the job is still running. Without it, the disks would not have kept their state.
func (s *Snapshot) Confirm() error {
	own, err := s.source.workspace().hasJob(s.machine)
	if err == nil && !own {
		err = errors.New("the backup job was ended before all disks were read")
	}
	return err
}

// cleanUp ends the job, deletes the checkpoint that is no longer needed, and ends a process that the backup has started.
// After an error, UndoInterrupted and the next backup do the rest.
func (b *backup) cleanUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, cleanUpTime)
	defer cancel()
	defer b.hypervisor.Close()
	_ = b.thawLeft(ctx) // UndoInterrupted repeats it
	// The first connection has ended if libvirt was restarted.
	err := withMachine(ctx, b.URI, b.Name, func(m Machine) error {
		err := b.workspace().endJob(ctx, m)
		if state, _ := m.State(); err == nil && state != ShutOff && b.checkpoints.series != "" {
			b.checkpoints.machine = m
			err = b.checkpoints.keepOnly(b.keep)
		}
		if !b.started {
			return err
		}
		resumed := m.checkPaused() != nil
		if _, lost := b.machine.State(); lost == nil {
			b.hypervisor.Close() // unlike a command, this can't end a process that another program has just started
			m.awaitRelease(ctx)
		}
		if err = cmp.Or(err, m.ReleaseFromBackup()); resumed {
			return cmp.Or(m.Start(), err)
		}
		return err
	})
	if err = cmp.Or(err, b.undoLeft(ctx)); err != nil && !errors.Is(err, ErrUnknown) {
		b.Log.Warn("can't clean up after the backup of a machine", "machine", b.Name, "error", err)
	}
}
