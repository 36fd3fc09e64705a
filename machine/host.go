package machine

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/policy/words"
)

// Needs are the demands of a stored machine on a host.
type Needs struct {
	UUID     string   `json:"uuid"`
	Type     string   `json:"type"`  // kvm or qemu
	Arch     string   `json:"arch"`  // x86_64
	Model    string   `json:"model"` // the machine type, such as pc-q35-7.2
	Memory   uint64   `json:"memory_bytes"`
	Networks []string `json:"networks,omitempty"` // of libvirt
	Bridges  []string `json:"bridges,omitempty"`  // and other network devices of the host
	Devices  int      `json:"devices,omitempty"`  // that are passed through
	Skipped  []string `json:"skipped,omitempty"`  // disks without an image
	TPM      bool     `json:"tpm,omitempty"`
	// Media are the CD-ROM and floppy drives that have a medium. Recovery points lack it.
	Media []string `json:"media,omitzero"`
	// Renumbered are the stored disks that follow a skipped disk in the guest.
	Renumbered []string `json:"renumbered,omitzero"`
	// Interfaces counts the network interfaces that are not passed through.
	Interfaces int `json:"interfaces,omitempty"`
	// Unlisted names the elements that stay only at a place that allows them. Prepare does not rely on it.
	Unlisted []string `json:"unlisted,omitempty"`
	// Files are those of the host that some of these elements name, by element. Only Prepare can look for them.
	Files     map[string]string `json:"files,omitempty"`
	Firmware  *Firmware         `json:"firmware,omitempty"` // nil unless the definition names a UEFI
	Resources []Resource        `json:"resources,omitempty"`

	// These stored disks become ordinary images of the machine alone.
	Shared    []string `json:"shared,omitzero"`    // other machines can write them
	LUNs      []string `json:"luns,omitzero"`      // they pass SCSI commands through
	Transient []string `json:"transient,omitzero"` // their changes are discarded at each shutdown
}

// NeedsOf returns the needs of a stored definition. stored reports whether the recovery point has a disk, and
// variables is the size of its UEFI variables in bytes.
func NeedsOf(definition string, stored func(disk string) bool, variables int) (*Needs, error) {
	d, err := parseDefinition(definition)
	if err != nil {
		return nil, err
	}
	kept, unlisted, err := portable(definition, Place{}, stored)
	if err != nil {
		return nil, err
	}
	const maxUnlisted = 50 // Needs are in the record of a run
	n := &Needs{
		UUID: d.UUID, Type: d.Type, Arch: d.OS.Type.Arch, Model: d.OS.Type.Machine, Memory: uint64(d.Memory.Value) << 10, // libvirt writes KiB
		Devices: len(d.Devices.Hostdevs), TPM: len(d.Devices.TPMs) > 0, Unlisted: unlisted[:min(len(unlisted), maxUnlisted)],
	}
	n.Files, n.Firmware = readFiles(d), firmwareOf(d, variables)
	n.Renumbered = renumbered(d, stored)
	eachResource(kept, func(r Resource, _ func()) { n.Resources = words.Unique(append(n.Resources, r)) })
	n.Interfaces = len(slices.DeleteFunc(slices.Clone(d.Devices.Interfaces), isPassedThrough))
	for _, nic := range d.Devices.Interfaces {
		switch name, device := networkOf(nic); {
		case isPassedThrough(nic):
			n.Devices++
		case device:
			n.Bridges = words.Unique(append(n.Bridges, *name))
		case name != nil:
			n.Networks = words.Unique(append(n.Networks, *name))
		}
	}
	for _, disk := range d.Devices.Disks {
		switch {
		case stored(disk.Target.Dev):
			n.noteStored(disk)
		case !isDrive(disk):
			n.Skipped = append(n.Skipped, disk.Target.Dev)
		case imageName(disk.Source) != "":
			n.Media = append(n.Media, disk.Target.Dev)
		}
	}
	return n, nil
}

// noteStored notes the properties of a stored disk that removeSources takes away.
func (n *Needs) noteStored(disk libvirtxml.DomainDisk) {
	if isMarkedShared(disk) {
		n.Shared = append(n.Shared, disk.Target.Dev)
	}
	if disk.Device == "lun" {
		n.LUNs = append(n.LUNs, disk.Target.Dev)
	}
	if disk.Transient != nil {
		n.Transient = append(n.Transient, disk.Target.Dev)
	}
}

// removed returns the elements of the definition that a place does not allow.
func (n Needs) removed(at Place) []string {
	return only(n.Unlisted, func(name string) bool {
		replaced := n.Firmware != nil && (name == codeElement || name == templateElement) // see firmwareFor
		return !replaced && !slices.Contains(at.Allow, name)
	})
}

// CopyWarnings returns the risks of any machine whose disks the host copies from an Export.
func (h Host) CopyWarnings() []string {
	const crashing = 7_002 // if it lists its block nodes at the end of a pull (ADR 54)
	if h.QEMU/1000 != crashing {
		return nil
	}
	return []string{"QEMU 7.2 can crash if a tool calls domstats or domblkinfo just as the copy of a disk ends: pause such monitoring until its disks are local"}
}

// Warnings returns the parts of the machine that it will lack at a place of the host, or that are replaced there.
func (h Host) Warnings(n Needs, at Place) (all []string) {
	unlessAtHome := ""
	if slices.ContainsFunc(h.Machines, func(m Identity) bool { return m.UUID == n.UUID }) {
		unlessAtHome = " (unless its present definition there has that)"
	}
	if removed := n.removed(at); len(removed) > 0 {
		all = append(all, "its definition loses "+words.And(removed)+unlessAtHome+", which can give access to the host: see the key allow of its place")
	}
	if len(n.Skipped) > 0 {
		all = append(all, "the machine starts without "+words.And(n.Skipped)+unlessAtHome+", which the recovery point does not have")
	}
	if len(n.Renumbered) > 0 {
		all = append(all, RenumberedText(n.Renumbered)+": "+RenumberedRemedy)
	}
	if len(n.Media) > 0 {
		all = append(all, "the machine finds no medium in "+words.And(n.Media)+unlessAtHome+
			": if the guest needs it, as for cloud-init, attach that image as a read-only disk")
	}
	if len(n.LUNs) > 0 {
		all = append(all, "SCSI commands for "+words.And(n.LUNs)+" no longer reach a device, and the guest finds an image with another ID")
	}
	if len(n.Transient) > 0 {
		all = append(all, "writes to "+words.And(n.Transient)+" are no longer discarded at a shutdown")
	}
	if n.TPM {
		all = append(all, "the state of its TPM is not stored: keep the recovery keys of encrypted disks at hand")
	}
	if n.Firmware != nil {
		if f, found := h.firmwareFor(*n.Firmware, at); found && f.Code != n.Firmware.Code {
			all = append(all, n.Firmware.replacedBy(f))
		}
	}
	for _, r := range h.lacking(n, at) {
		if r.remedy(at) == "" {
			all = append(all, r.lack())
		}
	}
	var files []string
	for _, element := range at.Allow {
		if path := n.Files[element]; path != "" {
			files = append(files, path)
		}
	}
	if len(files) > 0 {
		all = append(all, "it needs "+words.And(files)+" on the hypervisor, which only a drill or the step sync checks")
	}
	return all
}

// lacking returns the resources that the host lacks for a machine.
func (h Host) lacking(n Needs, at Place) []Resource {
	return only(n.Resources, func(r Resource) bool { return h.lacks(r, cmp.Or(at.Memory, n.Memory)) })
}

// Host has the facts about a hypervisor that decide whether it can start a machine.
type Host struct {
	Error    string          `json:"error,omitempty"` // why the facts are not known
	Memory   uint64          `json:"memory_bytes"`    // available
	Pools    map[string]Pool `json:"pools,omitempty"` // the active ones
	Networks []string        `json:"networks,omitempty"`
	Bridges  []string        `json:"bridges,omitempty"` // and other network devices
	Archs    map[string]Arch `json:"archs,omitempty"`
	Machines []Identity      `json:"machines,omitempty"`
	QEMU     uint64          `json:"qemu,omitzero"` // its version, as in Hypervisor.version; 0 if it is not known

	Resources     []Resource `json:"resources"`                   // nil if the host was not inspected, like the fields below
	HugeMemory    uint64     `json:"huge_memory_bytes,omitempty"` // free
	Firmware      []Firmware `json:"firmware,omitempty"`
	FirmwareFiles []string   `json:"firmware_files,omitempty"`
}

// Pool is a storage pool.
type Pool struct {
	Type string `json:"type"`
	Free uint64 `json:"free_bytes"`
}

// Arch has the values of Needs.Type and Needs.Model that a host supports for an architecture.
type Arch struct {
	Types  []string `json:"types"`
	Models []string `json:"models"`
}

// Identity names a machine of a host.
type Identity struct {
	Name    string `json:"name"`
	UUID    string `json:"uuid"`
	Active  bool   `json:"active,omitempty"` // not shut off
	Running bool   `json:"running,omitempty"`
}

// Inspect returns the facts about this host. It measures the free space only in some pools, because others may hang on the
// file server of a lost site.
func Inspect(h *Hypervisor, measured ...string) (Host, error) {
	host := Host{Archs: map[string]Arch{}}
	var machinesErr error
	host.Memory, _ = h.availableMemory() // 0 stops no rescue
	host.QEMU, _ = h.qemuVersion()       // it serves only a warning
	host.Machines, machinesErr = h.identities()
	host.Networks, _ = h.networks() // a daemon without that driver has none
	devices, devicesErr := net.Interfaces()
	for _, d := range devices {
		if !strings.HasPrefix(d.Name, "vnet") && !strings.HasPrefix(d.Name, "macvtap") { // those of guests
			host.Bridges = append(host.Bridges, d.Name)
		}
	}
	caps, err := h.hostCapabilities()
	if err != nil {
		return host, err
	}
	for _, g := range caps.Guests {
		var a Arch
		models := g.Arch.Machines
		for _, d := range g.Arch.Domains {
			a.Types, models = append(a.Types, d.Type), append(models, d.Machines...)
		}
		for _, m := range models {
			a.Models = append(a.Models, m.Name)
		}
		host.Archs[g.Arch.Name] = a
	}
	var poolsErr error
	host.Pools, poolsErr = Pools(h, measured...)
	host.inspectResources(h)
	return host, errors.Join(machinesErr, devicesErr, poolsErr)
}

func (h *Host) inspectResources(from *Hypervisor) {
	h.HugeMemory, h.Firmware, h.FirmwareFiles = freeHugeMemory(), installedFirmware(), firmwareFiles()
	h.Resources = resourcesOf(from)
}

// Pools returns the active storage pools by their names. See Inspect for measured.
func Pools(h *Hypervisor, measured ...string) (map[string]Pool, error) {
	all := map[string]Pool{}
	pools, err := h.pools()
	for _, p := range pools {
		pool := Pool{Type: p.Type}
		if p.Available != nil {
			pool.Free = p.Available.Value // it can be months old
		}
		var disk unix.Statfs_t
		if slices.Contains(measured, p.Name) && p.Target != nil && unix.Statfs(p.Target.Path, &disk) == nil {
			pool.Free = disk.Bavail * uint64(disk.Bsize)
		}
		all[p.Name] = pool
	}
	return all, err
}

// filePools are the types of pools that can have qcow2 files.
var filePools = []string{"dir", "fs", "netfs"}

// Obstacles returns the reasons, other than memory and space, why a machine can't be started at a place of the host. They are
// vital if the start would fail.
func (h Host) Obstacles(name string, n Needs, at Place) (all []words.Obstacle) {
	add := func(found, vital bool, cause, next string) {
		if found {
			all = append(all, words.NewObstacle(cause, next).VitalIf(vital))
		}
	}
	add(h.Error != "", true, "the node can't use its hypervisor ("+h.Error+")", "start libvirt there")
	if all != nil {
		return all
	}
	pool, active := h.Pools[at.Pool]
	add(!active, true, "the hypervisor has no active pool "+at.Pool, "see virsh pool-list --all")
	add(active && !slices.Contains(filePools, pool.Type), true,
		fmt.Sprintf("pool %s has the type %s, expected %s", at.Pool, pool.Type, words.Or(filePools)), "name another pool in its place")
	missing := func(kind string, wanted, present []string) {
		for _, source := range wanted {
			here := cmp.Or(at.Networks[source], source)
			add(!slices.Contains(present, here), true, "the hypervisor has no "+kind+" "+here, "create it, or add networks: {"+source+": NAME} to its place")
		}
	}
	missing("active network", n.Networks, h.Networks)
	missing("bridge", n.Bridges, h.Bridges)
	arch := h.Archs[n.Arch]
	runs := slices.Contains(arch.Types, n.Type)
	add(!runs, true, fmt.Sprintf("the hypervisor can't run %s machines with %s", n.Arch, n.Type), "see virt-host-validate qemu")
	add(runs && !slices.Contains(arch.Models, n.Model), true, "the hypervisor has no machine type "+n.Model, "install the QEMU of the source there")
	add(n.Devices > 0, false, "the machine has "+words.Count(n.Devices, "passed-through device")+", which it would lose", "remove that from the machine")
	add(len(n.Shared) > 0, false, "the machine shares "+words.And(n.Shared)+" with other machines, but would get a copy of its own", SharedRemedy)
	lost := only(n.removed(at), essential.MatchString)
	add(len(lost) > 0, false, "the machine may not work without "+words.And(lost), "remove that from the machine, or add it to allow in its place")
	if f := n.Firmware; f != nil {
		_, found := h.firmwareFor(*f, at)
		add(!found, true, f.lack(), f.remedy())
	}
	for _, r := range h.lacking(n, at) {
		add(r.remedy(at) != "", false, r.lack(), r.remedy(at))
	}
	for _, m := range h.Machines {
		add(m.Name == name && m.UUID != n.UUID && m.Active, true, "another machine with the name "+name+" runs there", "shut it down")
		add(m.Name != name && m.UUID == n.UUID, true, "the machine "+m.Name+" there has the same UUID", "run virsh domrename "+m.Name+" "+name)
	}
	return all
}
