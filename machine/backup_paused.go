package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// backupNamespace marks the process of a machine that is shut off for its guest, and was started only to be read.
const backupNamespace = "https://github.com/scloudstack/pharos/backup"

// startForBackup starts a machine paused, because only its process can read its disks and bitmaps. That process gets
// no networks and nothing else of the host that may be missing or in use. A saved state stays as it is.
func (m Machine) startForBackup(skip []string) error {
	d, err := m.Definition()
	if err != nil {
		return err
	}
	d.Metadata = &libvirtxml.DomainMetadata{XML: `<pharos:backup xmlns:pharos="` + backupNamespace + `"/>`}
	d.Title, d.MemoryBacking = "shut off, and paused only for a backup of Pharos", nil
	devices := d.Devices
	devices.Disks = storedDisks(d, skip)
	devices.Interfaces, devices.Hostdevs, devices.Filesystems, devices.Graphics, devices.Videos = nil, nil, nil, nil, nil
	devices.Serials, devices.Consoles, devices.Channels, devices.RedirDevs, devices.Smartcards = nil, nil, nil, nil, nil
	devices.TPMs, devices.Audios, devices.Sounds = nil, nil, nil
	text, err := d.Marshal()
	if err == nil {
		err = m.startPaused(text)
	}
	if err != nil {
		return fmt.Errorf("it is shut off, and can't be started paused: %w", err)
	}
	return nil
}

// offCause returns the reason why the guest of a machine that is shut off was not shut down, or "". The end of a
// process for a backup replaces libvirt's reason, so a file keeps the result for the next backup.
func (w workspace) offCause(m Machine, saved bool) (cause Reason, err error) {
	shutDown, crashed, destroyed, err := m.lastEnd()
	if err != nil {
		return "", err
	}
	switch former, unread := os.ReadFile(w.offNote()); {
	case saved:
		cause = NotRunning
	case shutDown:
	case crashed, destroyed && unread != nil:
		cause = PoweredOff
	default:
		cause = Reason(former)
	}
	return cause, os.WriteFile(w.offNote(), []byte(cause), 0o600)
}

// SavedBeforeBackup reports whether a backup has found the memory of a machine saved, and its guest has not ended since.
// libvirt forgets a 'virsh save' during that backup. folder is that of Source. The guest must be shut off.
func (m Machine) SavedBeforeBackup(folder string) (bool, error) {
	note, _ := os.ReadFile(workspaceOf(folder, m.domain.Name).offNote()) // it seldom exists
	if Reason(note) != NotRunning {
		return false, nil
	}
	if m.StartedForBackup() { // that backup has just renewed the note
		return true, nil
	}
	shutDown, crashed, _, err := m.lastEnd()
	return !shutDown && !crashed, err
}

// StartedForBackup reports whether a machine has a process only because a backup reads it. Its guest is shut off.
func (m Machine) StartedForBackup() bool { return m.hasLiveMetadata(backupNamespace) }

// ReleaseFromBackup ends the process of a machine if it is StartedForBackup. That backup fails, and is repeated.
func (m Machine) ReleaseFromBackup() error {
	if !m.StartedForBackup() {
		return nil
	}
	if err := m.terminate(); err != nil && m.StartedForBackup() {
		return err
	}
	return nil
}

var errResumed = errors.New("it was resumed while it was paused for the backup, and starts now")

// checkPaused returns errResumed if the guest runs in a process that was started for a backup.
func (m Machine) checkPaused() error {
	if state, _ := m.State(); state == Running && m.StartedForBackup() {
		return errResumed
	}
	return nil
}

// awaitRelease returns when libvirt has ended the process that a closed connection had started for a backup.
func (m Machine) awaitRelease(ctx context.Context) {
	for m.StartedForBackup() && supervise.Sleep(ctx, 20*time.Millisecond) {
	}
}

// storedDisks returns the disks of a definition that a recovery point has.
func storedDisks(d *libvirtxml.Domain, skip []string) []libvirtxml.DomainDisk {
	return slices.DeleteFunc(slices.Clone(d.Devices.Disks), func(disk libvirtxml.DomainDisk) bool {
		return disk.Device == "cdrom" || disk.Device == "floppy" || slices.Contains(skip, disk.Target.Dev)
	})
}
