package machine

import (
	"encoding/xml"
	"errors"
	"slices"
	"strings"

	"libvirt.org/go/libvirtxml"
)

// Home is the definition that a host still has of a machine that returns to it. Unlike a stored one, it is trusted: only
// this host has written it. The zero value stands for none.
type Home struct {
	definition *libvirtxml.Domain
	skipped    []string
	runs       bool
}

// HomeOf returns the Home of the machine with a name. skipDisks are the disks that its recovery points leave out.
func HomeOf(h *Hypervisor, name string, skipDisks []string) (Home, error) {
	m, err := h.Machine(name)
	if errors.Is(err, ErrUnknown) {
		return Home{}, nil
	} else if err != nil {
		return Home{}, err
	}
	d, err := m.withSecrets()
	if err != nil {
		return Home{}, err
	}
	if o := OriginOf(d); o.Run != "" && !o.AtHome { // it has come from a store
		return Home{}, nil
	}
	state, err := m.State()
	return Home{d, skipDisks, state != ShutOff}, err
}

// Untried reports whether the parts of the Home may no longer work. They do if its machine has a process.
func (h Home) Untried() bool { return !h.runs }

// complete gives a portable definition the parts that belong to this host, which it has lost on its way. The processors,
// the memory, the stored disks and the networks stay as the recovery point has them. It reports whether this is its home.
func (h Home) complete(d *libvirtxml.Domain, at Place) bool {
	former := h.definition
	if former == nil || former.UUID != d.UUID {
		return false
	}
	d.OS.Kernel, d.OS.Initrd, d.OS.DTB, d.OS.ACPI = former.OS.Kernel, former.OS.Initrd, former.OS.DTB, former.OS.ACPI
	if d.OS.Kernel == "" || d.OS.Cmdline == "" {
		d.OS.Cmdline = former.OS.Cmdline
	}
	d.SecLabel, d.QEMUCommandline, d.QEMUOverride, d.LaunchSecurity = former.SecLabel, former.QEMUCommandline, former.QEMUOverride, former.LaunchSecurity
	d.SysInfo, d.Resource = former.SysInfo, former.Resource
	resized := at.CPUs != 0 || at.Memory != 0
	sameCPUs := !resized && d.VCPU != nil && former.VCPU.Value == d.VCPU.Value
	// The former tuning fits only the former number of processors and size of memory.
	if sameCPUs && former.Memory.Value == d.Memory.Value {
		d.VCPU, d.CPUTune, d.NUMATune, d.MemoryBacking = former.VCPU, former.CPUTune, former.NUMATune, former.MemoryBacking
	}
	h.completeDevices(d.Devices)
	h.completeDisks(d.Devices)
	h.completeInterfaces(d.Devices)
	h.freeAddresses(d.Devices)
	return true
}

func (h Home) completeDevices(v *libvirtxml.DomainDeviceList) {
	own := h.definition.Devices
	v.Hostdevs, v.Filesystems, v.Shmems, v.VSock, v.TPMs = own.Hostdevs, own.Filesystems, own.Shmems, own.VSock, own.TPMs
	v.Serials, v.Consoles, v.Parallels, v.Inputs, v.RNGs = own.Serials, own.Consoles, own.Parallels, own.Inputs, own.RNGs
	v.Graphics, v.Videos, v.Audios = own.Graphics, own.Videos, own.Audios
	v.RedirDevs, v.RedirFilters, v.Smartcards = own.RedirDevs, own.RedirFilters, own.Smartcards
	agent := only(v.Channels, isAgent)
	v.Channels = own.Channels
	if len(agent) > 0 && !slices.ContainsFunc(own.Channels, isAgent) { // it was added elsewhere
		agent[0].Address = nil
		v.Channels = append(v.Channels, agent[0])
	}
}

// completeDisks returns the skipped disks and the media of drives, as far as they still exist, and the encryption.
func (h Home) completeDisks(v *libvirtxml.DomainDeviceList) {
	for _, own := range h.definition.Devices.Disks {
		i := slices.IndexFunc(v.Disks, sameTarget(own))
		path := imageName(own.Source)
		exists := !strings.HasPrefix(path, "/") || !isMissing(path)
		switch {
		case i < 0 && exists && slices.Contains(h.skipped, own.Target.Dev):
			v.Disks = append(v.Disks, own)
		case i < 0:
		case isDrive(own) && isDrive(v.Disks[i]) && exists:
			v.Disks[i] = own
		case v.Disks[i].Encryption == nil && !isDrive(v.Disks[i]):
			v.Disks[i].Encryption = encryptionOf(own)
		}
	}
}

// completeInterfaces returns the interfaces of the kinds that no place gets, and the filters and ports of the others.
func (h Home) completeInterfaces(v *libvirtxml.DomainDeviceList) {
	for _, own := range h.definition.Devices.Interfaces {
		i := slices.IndexFunc(v.Interfaces, sameMAC(own))
		network, _ := networkOf(own)
		switch {
		case i < 0 && network == nil:
			v.Interfaces = append(v.Interfaces, own)
		case i < 0:
		case sameNetwork(own, v.Interfaces[i]):
			nic := &v.Interfaces[i]
			nic.FilterRef, nic.VirtualPort, nic.VLan, nic.Script = own.FilterRef, own.VirtualPort, own.VLan, own.Script
		}
	}
}

func sameMAC(a libvirtxml.DomainInterface) func(libvirtxml.DomainInterface) bool {
	return func(b libvirtxml.DomainInterface) bool {
		return a.MAC != nil && b.MAC != nil && a.MAC.Address == b.MAC.Address
	}
}

func sameNetwork(a, b libvirtxml.DomainInterface) bool {
	one, _ := networkOf(a)
	other, _ := networkOf(b)
	return one != nil && other != nil && *one == *other
}

// freeAddresses moves the disks and interfaces that were added elsewhere to the address of a device that has returned.
func (h Home) freeAddresses(v *libvirtxml.DomainDeviceList) {
	all, _ := xml.Marshal(v) // Marshal of the definition reports an error
	free := func(address **libvirtxml.DomainAddress) {
		if *address == nil || (*address).PCI == nil {
			return
		}
		var text strings.Builder
		_ = xml.NewEncoder(&text).EncodeElement(*address, xml.StartElement{Name: xml.Name{Local: "address"}})
		if strings.Count(string(all), text.String()) > 1 {
			*address = nil // libvirt chooses
		}
	}
	for i, disk := range v.Disks {
		if !slices.ContainsFunc(h.definition.Devices.Disks, sameTarget(disk)) {
			free(&v.Disks[i].Address)
		}
	}
	for i, nic := range v.Interfaces {
		if !slices.ContainsFunc(h.definition.Devices.Interfaces, sameMAC(nic)) {
			free(&v.Interfaces[i].Address)
		}
	}
}
