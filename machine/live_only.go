package machine

import (
	"slices"

	"libvirt.org/go/libvirtxml"
)

// LiveOnlyRemedy is the next step for a machine with LiveOnly devices.
const LiveOnlyRemedy = "add each device to the definition with virsh edit, or detach it"

// LiveOnly returns the disks and network interfaces that the running machine has, but its definition lacks, as after
// virsh attach-disk without --config. A shutdown removes them. It names disks by target, and interfaces by MAC address.
func (m Machine) LiveOnly(skipDisks []string) (devices []string, err error) {
	live, err := m.Live()
	if err != nil {
		return nil, err
	}
	next, err := m.Definition()
	if err != nil {
		return nil, err
	}
	defined := storedDisks(next, skipDisks)
	for _, disk := range storedDisks(live, skipDisks) {
		discarded := disk.Transient != nil // its image is a temporary overlay
		if !discarded && !slices.ContainsFunc(defined, sameImage(disk)) {
			devices = append(devices, disk.Target.Dev)
		}
	}
	for _, nic := range live.Devices.Interfaces {
		if nic.MAC != nil && !slices.ContainsFunc(next.Devices.Interfaces, sameMAC(nic)) {
			devices = append(devices, nic.MAC.Address)
		}
	}
	return devices, nil
}

func sameImage(a libvirtxml.DomainDisk) func(libvirtxml.DomainDisk) bool {
	return func(b libvirtxml.DomainDisk) bool { return imageName(a.Source) == imageName(b.Source) }
}
