package machine

import (
	"fmt"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/policy/words"
)

const (
	// fewestHoles is in bytes. Reading fewer holes is faster than starting QEMU to mark them.
	fewestHoles = 1 << 30
	// longestWrite is in bytes. qemu-io rejects 2 GiB.
	longestWrite = 1 << 30
)

// MarkHoles makes zero clusters of the holes in the volumes of a definition from Prepare, so that their copy skips them
// (ADR 54). No guest may have used the volumes. Only QEMU can open them, so a machine that never runs is started under a
// name; the caller must end it with EndTry. After an error the volumes are still right, but their copy takes longer.
func MarkHoles(h *Hypervisor, s *Stored, d *libvirtxml.Domain, name string) error {
	marker := diskHolder(s, d, name)
	var commands []string
	var total int64
	for i, target := range storedTargets(s, d) {
		marker.Devices.Disks[i].BackingStore = nil
		alias := marker.Devices.Disks[i].Alias.Name
		device := "-d " + alias + "/virtio-backend " // only the device has the permission to write
		for _, hole := range s.Holes(target) {
			for at, end := hole[0], hole[0]+hole[1]; at < end; at += longestWrite {
				commands = append(commands, fmt.Sprintf(`%s"write -q -z %d %d"`, device, at, min(longestWrite, end-at)))
			}
			total += hole[1]
		}
		commands = append(commands, device+"flush")
	}
	if total < fewestHoles {
		return nil
	}
	if err := h.startPaused(marker); err != nil {
		return err
	}
	m, err := h.Machine(name)
	for i := 0; i < len(commands) && err == nil; i++ {
		err = m.imageCommand(commands[i])
	}
	return err
}

func storedTargets(s *Stored, d *libvirtxml.Domain) []string {
	return only(words.Each(d.Devices.Disks, func(disk libvirtxml.DomainDisk) string { return disk.Target.Dev }), s.has)
}

// diskHolder returns a machine that has nothing but the volumes of a definition from Prepare, in their order.
func diskHolder(s *Stored, d *libvirtxml.Domain, name string) *libvirtxml.Domain {
	devices := &libvirtxml.DomainDeviceList{Emulator: d.Devices.Emulator}
	for n, disk := range only(d.Devices.Disks, func(disk libvirtxml.DomainDisk) bool { return s.has(disk.Target.Dev) }) {
		devices.Disks = append(devices.Disks, libvirtxml.DomainDisk{
			Driver: &libvirtxml.DomainDiskDriver{Name: "qemu", Type: "qcow2"}, Source: disk.Source, BackingStore: disk.BackingStore,
			Alias:  &libvirtxml.DomainAlias{Name: fmt.Sprintf("ua-%d", n)},
			Target: &libvirtxml.DomainDiskTarget{Dev: fmt.Sprintf("vd%c%c", 'a'+n/26, 'a'+n%26), Bus: "virtio"},
		})
	}
	return &libvirtxml.Domain{
		Type: d.Type, Name: name, Memory: &libvirtxml.DomainMemory{Value: 32, Unit: "MiB"}, OS: &libvirtxml.DomainOS{Type: d.OS.Type}, Devices: devices,
	}
}

// startPaused starts a transient machine whose guest does not run. It ends with the connection.
func (h *Hypervisor) startPaused(d *libvirtxml.Domain) error {
	definition, err := d.Marshal()
	if err == nil {
		err = Machine{rpc: h.rpc}.startPaused(definition)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", d.Name, err)
	}
	return nil
}
