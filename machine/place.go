package machine

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	"libvirt.org/go/libvirtxml"
)

// parseDefinition reads the definition in a recovery point, and rejects it unless it has all that libvirt always writes.
func parseDefinition(text string) (*libvirtxml.Domain, error) {
	d := new(libvirtxml.Domain)
	err := d.Unmarshal(text)
	hasOS := d.OS != nil && d.OS.Type != nil
	hasHardware := d.Memory != nil && d.Devices != nil
	lacksTarget := func(disk libvirtxml.DomainDisk) bool { return disk.Target == nil }
	complete := hasOS && hasHardware && !slices.ContainsFunc(d.Devices.Disks, lacksTarget)
	if err == nil && !complete {
		err = errors.New("expected os, memory, devices and the target of each disk")
	}
	if err != nil {
		return nil, fmt.Errorf("read the stored definition: %w", err)
	}
	return d, nil
}

func isDrive(disk libvirtxml.DomainDisk) bool {
	return disk.Device == "cdrom" || disk.Device == "floppy"
}

// removeSources removes the images of all disks. Drives become empty. Other disks are removed unless they are stored.
// Needs names the properties that a stored disk loses.
func removeSources(d *libvirtxml.Domain, stored func(disk string) bool) {
	var disks []libvirtxml.DomainDisk
	for _, disk := range d.Devices.Disks {
		encryption := encryptionOf(disk)
		disk.Source, disk.BackingStore, disk.Auth, disk.Encryption, disk.Mirror = nil, nil, nil, nil, nil
		if stored(disk.Target.Dev) {
			disk.Device, disk.RawIO, disk.SGIO, disk.Shareable, disk.Transient, disk.Encryption = "disk", "", "", nil, nil, encryption
		} else if !isDrive(disk) {
			continue
		}
		disks = append(disks, disk)
	}
	d.Devices.Disks = disks
}

// encryptionOf returns the encryption for a new image of a disk, or nil if its present image has none. libvirt has two
// places for it, and several formats.
func encryptionOf(disk libvirtxml.DomainDisk) *libvirtxml.DomainDiskEncryption {
	e := disk.Encryption
	for _, image := range layers(disk) { // the image of a snapshot can be in clear text
		if image != nil {
			e = cmp.Or(e, image.Encryption)
		}
	}
	if e == nil || len(e.Secrets) == 0 {
		return nil
	}
	return &libvirtxml.DomainDiskEncryption{Format: "luks", Secrets: e.Secrets[:1]}
}

// attach gives a disk its volume, above the export at socket.
func attach(disk *libvirtxml.DomainDisk, volume, socket string) {
	disk.Driver = cmp.Or(disk.Driver, new(libvirtxml.DomainDiskDriver))
	disk.Driver.Name, disk.Driver.Type, disk.Driver.ErrorPolicy, disk.Driver.RErrorPolicy = "qemu", "qcow2", "stop", "stop"
	disk.Source = &libvirtxml.DomainDiskSource{File: &libvirtxml.DomainDiskSourceFile{File: volume}, Encryption: disk.Encryption}
	disk.Encryption, disk.BackingStore = nil, backingStore(disk.Target.Dev, socket)
}

func backingStore(disk, socket string) *libvirtxml.DomainDiskBackingStore {
	return &libvirtxml.DomainDiskBackingStore{
		Format: &libvirtxml.DomainDiskFormat{Type: "raw"}, BackingStore: new(libvirtxml.DomainDiskBackingStore),
		Source: &libvirtxml.DomainDiskSource{Network: &libvirtxml.DomainDiskSourceNetwork{
			Protocol: "nbd", Name: disk, Hosts: []libvirtxml.DomainDiskSourceHost{{Transport: "unix", Socket: socket}},
		}},
	}
}

// apply changes a definition for the place, and removes the settings that fit only the hardware of the source.
func (at Place) apply(d *libvirtxml.Domain) {
	d.ID, d.Devices.Hostdevs, d.NUMATune = nil, nil, nil
	d.Devices.Interfaces = slices.DeleteFunc(d.Devices.Interfaces, isPassedThrough)
	for _, nic := range d.Devices.Interfaces {
		if name, _ := networkOf(nic); name != nil {
			*name = cmp.Or(at.Networks[*name], *name)
		}
	}
	if _, err := os.Stat(d.Devices.Emulator); err != nil { // distributions differ; libvirt then chooses
		d.Devices.Emulator = ""
	}
	for i, rng := range d.Devices.RNGs {
		if b := rng.Backend; b != nil && b.Random != nil && b.Random.Device == "/dev/hwrng" { // few hosts let QEMU read it
			d.Devices.RNGs[i].Backend = builtinRandom()
		}
	}
	if t := d.CPUTune; t != nil {
		t.VCPUPin, t.EmulatorPin, t.IOThreadPin = nil, nil, nil
	}
	if d.VCPU != nil {
		d.VCPU.CPUSet = ""
	}
	for _, g := range d.Devices.Graphics {
		if v := g.VNC; v != nil && v.Socket == "" {
			v.Port, v.AutoPort = 0, "yes"
			listenHere(&v.Listen, v.Listeners)
		}
		s := g.Spice
		if s == nil {
			continue
		}
		usesPort := s.Port > 0 || s.TLSPort > 0 || s.AutoPort == "yes"
		if usesPort {
			s.Port, s.TLSPort, s.AutoPort = 0, 0, "yes"
			listenHere(&s.Listen, s.Listeners)
		}
	}
	at.resize(d)
}

// listenHere moves a console from an address of the source's host to the loopback address.
func listenHere(first *string, all []libvirtxml.DomainGraphicListener) {
	addresses := []*string{first}
	for _, l := range all {
		if l.Address != nil {
			addresses = append(addresses, &l.Address.Address)
		}
	}
	for _, address := range addresses {
		if *address == "" {
			continue
		}
		if l, err := net.Listen("tcp", net.JoinHostPort(*address, "0")); err != nil {
			*address = "127.0.0.1"
		} else {
			l.Close()
		}
	}
}

// resize sets the processors and the memory. The topology of the guest would contradict them.
func (at Place) resize(d *libvirtxml.Domain) {
	if at.CPUs == 0 && at.Memory == 0 {
		return
	}
	d.MaximumMemory, d.Devices.Memorydevs = nil, nil // they need NUMA cells
	if d.CPU != nil {
		d.CPU.Numa = nil
	}
	if b := d.MemoryBacking; b != nil && b.MemoryHugePages != nil {
		b.MemoryHugePages.Hugepages = nil // they name cells
	}
	if at.Memory > 0 {
		d.Memory.Value, d.Memory.Unit, d.CurrentMemory, d.MemoryTune = uint(at.Memory>>10), "KiB", nil, nil
	}
	if at.CPUs > 0 {
		d.VCPU, d.VCPUs, d.CPUTune = &libvirtxml.DomainVCPU{Value: uint(at.CPUs)}, nil, nil
		if d.CPU != nil && d.CPU.Topology != nil { // without any, each processor is a socket, and Windows uses only a few
			d.CPU.Topology = &libvirtxml.DomainCPUTopology{Sockets: 1, Cores: at.CPUs, Threads: 1}
		}
	}
}

func isPassedThrough(nic libvirtxml.DomainInterface) bool {
	return nic.Source != nil && (nic.Source.Hostdev != nil || nic.Source.VDPA != nil)
}

// networkOf returns the field with the name of libvirt's network, or else of the host's device, to which an interface is
// connected; nil if it has neither.
func networkOf(nic libvirtxml.DomainInterface) (name *string, device bool) {
	switch s := nic.Source; {
	case s == nil:
	case s.Network != nil:
		return &s.Network.Network, false
	case s.Bridge != nil:
		return &s.Bridge.Bridge, true
	case s.Direct != nil:
		return &s.Direct.Dev, true
	}
	return nil, false
}

// Rename gives a definition another name and UUID. An empty uuid stands for a new one.
func Rename(d *libvirtxml.Domain, name, uuid string) {
	if uuid == "" {
		var u [16]byte
		_, _ = rand.Read(u[:])                      // it never fails
		u[6], u[8] = u[6]&0x0f|0x40, u[8]&0x3f|0x80 // RFC 9562, version 4
		uuid = uuidText(u)
	}
	for _, info := range d.SysInfo { // libvirt rejects a second UUID
		if info.SMBIOS != nil && info.SMBIOS.System != nil {
			system := info.SMBIOS.System
			system.Entry = slices.DeleteFunc(system.Entry, func(e libvirtxml.DomainSysInfoEntry) bool { return e.Name == "uuid" })
		}
	}
	d.Name, d.UUID = name, uuid
}

func uuidText(u [16]byte) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:])
}
