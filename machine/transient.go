package machine

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"

	"libvirt.org/go/libvirtxml"
)

// Cable is a UDP connection on the host that carries the Ethernet frames of a network interface.
type Cable struct {
	Sandbox, Machine netip.AddrPort
}

// agentChannel is the name of the port of the guest agent.
const agentChannel = "org.qemu.guest_agent.0"

// Transient is the copy of a machine for a drill. It has a name and a UUID of its own, and can't reach production.
type Transient struct {
	Changes []string // see Prepared
	// Omitted names the parts in which it differs further from the machine of a real run, beside its networks.
	Omitted []string

	definition *libvirtxml.Domain
	real       string // the definition of a real run, for Try; "" if that could harm the host
}

// PrepareTransient is Prepare for a Transient. The name is also the prefix of its volumes. It needs a cable for each of
// Needs.Interfaces.
func PrepareTransient(h *Hypervisor, s *Stored, at Place, name, socket string, cables []Cable) (Transient, error) {
	p, err := Prepare(h, s, at, Home{}, name, socket)
	if err != nil {
		return Transient{}, err
	}
	d := p.Definition
	if n := len(d.Devices.Interfaces); n > len(cables) { // Prepare may have removed some
		return Transient{}, fmt.Errorf("found %d network interfaces, expected at most %d", n, len(cables))
	}
	original, unlisted, err := parseAllowed(s.Definition, nil)
	if err != nil {
		return Transient{}, err
	}
	t := Transient{Changes: p.Changes, Omitted: omittedParts(d, original.Devices), definition: d}
	if !slices.ContainsFunc(unlisted, at.allowsBeyondPorts) {
		t.real, err = withoutPorts(*d)
	} else {
		t.Omitted = append(t.Omitted, "own definition")
	}
	Rename(d, name, "")
	isolate(d, cables)
	return t, err
}

// harmless matches the elements that a paused copy only reads, and those that withoutPorts replaces.
var harmless = regexp.MustCompile(`^(os/|devices/(serial|console|channel)=)`)

func (at Place) allowsBeyondPorts(element string) bool {
	return slices.Contains(at.Allow, element) && !harmless.MatchString(element)
}

// withoutPorts returns a definition without the files and sockets of its ports, which its original may be using.
func withoutPorts(d libvirtxml.Domain) (string, error) {
	devices := *d.Devices
	devices.Serials, devices.Consoles, devices.Channels = nil, nil, nil
	isolateConsoles(d.Devices, &devices)
	d.Devices, d.MemoryBacking = &devices, nil // huge pages are reserved for real machines
	return d.Marshal()
}

// Start boots the machine. libvirt ends it when the connection is closed. First it tries the definition of a real run, so
// that no drill passes only because of its own changes.
func (t Transient) Start(h *Hypervisor) error {
	if t.real != "" {
		if err := Try(h, t.real, t.definition.Name); err != nil {
			return fmt.Errorf("it would not start in a real run: %w", err)
		}
	}
	return h.createTransient(t.definition)
}

// omittedParts returns Transient.Omitted: the parts of a definition that isolate removes or replaces, and the
// passed-through devices of its original.
func omittedParts(d *libvirtxml.Domain, original *libvirtxml.DomainDeviceList) (parts []string) {
	note := func(part string, present bool) {
		if present {
			parts = append(parts, part)
		}
	}
	v := d.Devices
	usesPath := func(s *libvirtxml.DomainChardevSource, log *libvirtxml.DomainChardevLog) bool {
		return log != nil || s != nil && s.Pty == nil
	}
	note("host devices and shared folders", usesHost(d) || len(original.Hostdevs) > 0 || slices.ContainsFunc(original.Interfaces, isPassedThrough))
	note("serial ports", slices.ContainsFunc(v.Serials, func(s libvirtxml.DomainSerial) bool { return usesPath(s.Source, s.Log) }))
	note("channels", slices.ContainsFunc(v.Channels, func(c libvirtxml.DomainChannel) bool { return !isAgent(c) }))
	note("remote display", len(v.Graphics) > 0)
	note("sound", len(v.Sounds) > 0)
	note("memory backing", d.MemoryBacking != nil)
	note("limits on processors", d.CPUTune != nil)
	note("security labels", len(d.SecLabel) > 0)
	return parts
}

// RemoveTransient ends a Transient if it is running, and deletes its volumes. It leaves a persistent machine alone.
func RemoveTransient(h *Hypervisor, name, pool string) error {
	m, err := h.Machine(name)
	if err == nil {
		var persistent bool
		if persistent, err = m.Persistent(); persistent {
			return fmt.Errorf("the machine %s was made persistent: run virsh undefine %[1]s", name)
		} else if err == nil {
			err = m.Destroy()
		}
	}
	if err != nil {
		if _, again := h.Machine(name); !errors.Is(again, ErrUnknown) { // libvirt may have ended it meanwhile
			return fmt.Errorf("end the machine %s: %w", name, err)
		}
	}
	return DeleteVolumes(h, pool, name)
}

// isolate changes a definition from Prepare so that its guest can reach only its volumes and the cables, one for each
// network interface. It shares no writable file and no port with its original. Only the listed kinds of devices stay, so
// a kind that libvirt adds later is removed.
func isolate(d *libvirtxml.Domain, cables []Cable) {
	old := d.Devices
	d.Devices = &libvirtxml.DomainDeviceList{
		Disks: old.Disks, Controllers: old.Controllers, Hubs: old.Hubs, Videos: old.Videos,
		Watchdogs: old.Watchdogs, MemBalloon: old.MemBalloon, Panics: old.Panics, IOMMU: old.IOMMU, IOMMUs: old.IOMMUs,
		Inputs:     only(old.Inputs, func(i libvirtxml.DomainInput) bool { return i.Type != "passthrough" && i.Type != "evdev" }),
		TPMs:       only(old.TPMs, emulated),
		Memorydevs: only(old.Memorydevs, plainMemory),
	}
	for i, nic := range old.Interfaces {
		d.Devices.Interfaces = append(d.Devices.Interfaces, cables[i].replace(nic))
	}
	for _, rng := range old.RNGs {
		rng.Backend = builtinRandom()
		d.Devices.RNGs = append(d.Devices.RNGs, rng)
	}
	isolateConsoles(old, d.Devices)
	isolateFirmware(d)
	if len(old.Graphics) > 0 { // without a socket; virt-viewer --attach gets it through libvirt
		d.Devices.Graphics = []libvirtxml.DomainGraphic{{VNC: &libvirtxml.DomainGraphicVNC{Listeners: []libvirtxml.DomainGraphicListener{{}}}}}
	}
	for i := range d.Devices.Videos {
		d.Devices.Videos[i].Model.Accel, d.Devices.Videos[i].Driver = nil, nil // they use a GPU of the host
	}
	for i := range d.Devices.TPMs {
		d.Devices.TPMs[i].Backend = &libvirtxml.DomainTPMBackend{Emulator: &libvirtxml.DomainTPMBackendEmulator{Version: d.Devices.TPMs[i].Backend.Emulator.Version}}
	}
	d.QEMUCommandline, d.QEMUOverride = nil, nil // they can add any device
	d.Metadata, d.SecLabel, d.Resource, d.CPUTune = nil, nil, nil, nil
	d.MemoryBacking = nil // huge pages are reserved for real machines
}

// isolateFirmware keeps the firmware and a kernel of the host, read-only, and removes other files.
func isolateFirmware(d *libvirtxml.Domain) {
	protectFirmware(d)
	d.OS.VarStore, d.OS.ACPI = nil, nil
	for _, info := range d.SysInfo {
		if c := info.FWCfg; c != nil {
			c.Entry = only(c.Entry, func(e libvirtxml.DomainSysInfoEntry) bool { return e.File == "" })
		}
	}
}

func protectFirmware(d *libvirtxml.Domain) {
	if l := d.OS.Loader; l != nil && l.Path != "" {
		l.Readonly = "yes"
	}
}

func builtinRandom() *libvirtxml.DomainRNGBackend {
	return &libvirtxml.DomainRNGBackend{BuiltIn: &libvirtxml.DomainRNGBackendBuiltIn{}}
}

func only[T any](list []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(v T) bool { return !keep(v) })
}

func emulated(t libvirtxml.DomainTPM) bool { return t.Backend != nil && t.Backend.Emulator != nil }

// plainMemory reports whether a memory device has no file or device of the host behind it.
func plainMemory(m libvirtxml.DomainMemorydev) bool {
	return m.Model == "dimm" || m.Model == "virtio-mem"
}

// replace returns an interface that looks the same to the guest, and is connected to the cable. libvirt rejects
// the other settings, such as queues and MTU, for this type.
func (c Cable) replace(nic libvirtxml.DomainInterface) libvirtxml.DomainInterface {
	udp := &libvirtxml.DomainInterfaceSourceUDP{
		Address: c.Sandbox.Addr().String(), Port: uint(c.Sandbox.Port()),
		Local: &libvirtxml.DomainInterfaceSourceLocal{Address: c.Machine.Addr().String(), Port: uint(c.Machine.Port())},
	}
	return libvirtxml.DomainInterface{
		Source: &libvirtxml.DomainInterfaceSource{UDP: udp},
		MAC:    nic.MAC, Model: nic.Model, Address: nic.Address, ACPI: nic.ACPI, Boot: nic.Boot, ROM: nic.ROM, Link: nic.Link,
	}
}

// isolateConsoles keeps the serial ports and consoles, for virsh console, and the channel of the guest agent. libvirt
// chooses their paths.
func isolateConsoles(from, to *libvirtxml.DomainDeviceList) {
	pty := &libvirtxml.DomainChardevSource{Pty: &libvirtxml.DomainChardevSourcePty{}}
	for _, s := range from.Serials {
		to.Serials = append(to.Serials, libvirtxml.DomainSerial{Source: pty, Target: s.Target, Address: s.Address})
	}
	for _, c := range from.Consoles {
		to.Consoles = append(to.Consoles, libvirtxml.DomainConsole{Source: pty, Target: c.Target, Address: c.Address})
	}
	for _, c := range from.Channels {
		if isAgent(c) {
			socket := &libvirtxml.DomainChardevSource{UNIX: &libvirtxml.DomainChardevSourceUNIX{Mode: "bind"}}
			to.Channels = append(to.Channels, libvirtxml.DomainChannel{Source: socket, Target: c.Target, Address: c.Address})
		}
	}
}

func isAgent(c libvirtxml.DomainChannel) bool {
	return c.Target != nil && c.Target.VirtIO != nil && c.Target.VirtIO.Name == agentChannel
}

// usesHost reports whether a definition has devices, folders or files of its host, which isolate removes.
func usesHost(d *libvirtxml.Domain) bool {
	v := d.Devices
	devices := len(v.Hostdevs) + len(v.Filesystems) + len(v.Shmems) + len(v.Smartcards)
	files := slices.ContainsFunc(d.SysInfo, func(info libvirtxml.DomainSysInfo) bool {
		return info.FWCfg != nil && slices.ContainsFunc(info.FWCfg.Entry, func(e libvirtxml.DomainSysInfoEntry) bool { return e.File != "" })
	})
	hostTPM := len(only(v.TPMs, emulated)) < len(v.TPMs)
	hostMemory := len(only(v.Memorydevs, plainMemory)) < len(v.Memorydevs)
	hostResources := devices > 0 || files || d.OS.ACPI != nil
	hostBackends := hostTPM || hostMemory
	hostAccess := v.VSock != nil || d.QEMUCommandline != nil
	return hostResources || hostBackends || hostAccess
}
