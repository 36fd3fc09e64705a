package machine

import (
	"fmt"

	"libvirt.org/go/libvirtxml"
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
	marker := libvirtxml.Domain{
		Type: d.Type, Name: name, Memory: &libvirtxml.DomainMemory{Value: 32, Unit: "MiB"}, OS: &libvirtxml.DomainOS{Type: d.OS.Type},
		Devices: &libvirtxml.DomainDeviceList{Emulator: d.Devices.Emulator},
	}
	var commands []string
	var total int64
	for _, disk := range d.Devices.Disks {
		if s.Disks[disk.Target.Dev] == nil {
			continue
		}
		n := len(marker.Devices.Disks)
		alias := fmt.Sprintf("ua-%d", n)
		marker.Devices.Disks = append(marker.Devices.Disks, libvirtxml.DomainDisk{
			Driver: &libvirtxml.DomainDiskDriver{Name: "qemu", Type: "qcow2"}, Source: disk.Source, Alias: &libvirtxml.DomainAlias{Name: alias},
			Target: &libvirtxml.DomainDiskTarget{Dev: fmt.Sprintf("vd%c%c", 'a'+n/26, 'a'+n%26), Bus: "virtio"},
		})
		device := "-d " + alias + "/virtio-backend " // only the device has the permission to write
		for _, hole := range s.Holes(disk.Target.Dev) {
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
	definition, err := marker.Marshal()
	if err == nil {
		err = Machine{rpc: h.rpc}.startPaused(definition)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	m, err := h.Machine(name)
	for i := 0; i < len(commands) && err == nil; i++ {
		err = m.imageCommand(commands[i])
	}
	return err
}
