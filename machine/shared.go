package machine

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/policy/words"
)

// SharedRemedy is the next step for a machine with a disk that other machines can write.
const SharedRemedy = "add it to skip_disks and back up its data from a guest, or give it to only one machine"

// SharedDisk is a disk that other machines can write too. The freeze of one guest does not stop
// them, and its backup job crashes libvirt 9. After a move, each would write to its own copy.
type SharedDisk struct {
	Device  string
	Writers []string // the other machines; nil if this host has none
}

func (s SharedDisk) String() string {
	if len(s.Writers) == 0 {
		return "other machines can write " + s.Device + ", which is marked as shared"
	}
	return words.And(s.Writers) + " can write " + s.Device + " too"
}

// isMarkedShared reports whether the definition of a disk allows several writers, which may be on other hosts.
func isMarkedShared(disk libvirtxml.DomainDisk) bool {
	hasReservations := disk.Source != nil && disk.Source.Reservations != nil
	return disk.ReadOnly == nil && (disk.Shareable != nil || hasReservations)
}

// checkUnshared returns an error if a recovery point of the machine would have a SharedDisk.
func (m Machine) checkUnshared(skip []string) error {
	live, err := m.Live()
	if err != nil {
		return err
	}
	shared, err := m.sharedDisks(storedDisks(live, skip))
	if err != nil || len(shared) == 0 {
		return err
	}
	return fmt.Errorf("a shared disk can't be backed up: %s: %s", shared[0], SharedRemedy)
}

// sharedDisks returns those of some disks of the machine that other machines can write.
func (m Machine) sharedDisks(disks []libvirtxml.DomainDisk) (shared []SharedDisk, err error) {
	writers, err := m.otherWriters()
	if err != nil {
		return nil, err
	}
	for _, disk := range disks {
		names := writers[m.imageID(disk.Source)]
		if len(names) > 0 || isMarkedShared(disk) {
			shared = append(shared, SharedDisk{disk.Target.Dev, names})
		}
	}
	return shared, nil
}

// otherWriters returns the names of the host's other machines, by the imageID of each disk that they can write.
func (m Machine) otherWriters() (map[string][]string, error) {
	all, err := m.machinesOfHost()
	if err != nil {
		return nil, fmt.Errorf("list the machines: %w", err)
	}
	writers := map[string][]string{}
	for _, other := range all {
		name := other.Name()
		// A restore defines these for a moment with the disks of the machine.
		ownCopy := strings.HasPrefix(name, m.Name()+".before-") || strings.HasPrefix(name, m.Name()+".try-")
		if name == m.Name() || ownCopy {
			continue
		}
		for _, disk := range other.writableDisks() {
			if id := m.imageID(disk.Source); id != "" && !slices.Contains(writers[id], name) {
				writers[id] = append(writers[id], name)
				slices.Sort(writers[id])
			}
		}
	}
	return writers, nil
}

// writableDisks returns the disks whose images the machine can change, now or after its next start.
func (m Machine) writableDisks() (disks []libvirtxml.DomainDisk) {
	for _, describe := range []func() (*libvirtxml.Domain, error){m.Live, m.Definition} {
		// The machine may be gone by now, which must not stop the backups of others.
		if d, err := describe(); err == nil && d.Devices != nil {
			disks = append(disks, d.Devices.Disks...)
		}
	}
	return only(disks, func(d libvirtxml.DomainDisk) bool { return d.ReadOnly == nil && d.Transient == nil })
}

// imageID is imageName in a form that is equal in two definitions, or "" if there is no image. It follows no links, because
// the file server of another machine may hang.
func (m Machine) imageID(s *libvirtxml.DomainDiskSource) string {
	name := imageName(s)
	switch {
	case name == "":
		return ""
	case s.Network != nil: // each server has its own names
		return fmt.Sprint(name, s.Network.Hosts)
	case s.Volume != nil:
		if path, err := m.volumePath(s.Volume.Pool, s.Volume.Volume); err == nil {
			name = path
		}
	}
	return filepath.Clean(name)
}
