package machine

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"libvirt.org/go/libvirtxml"
)

const (
	diskSuffix      = ".qcow2"
	variablesSuffix = ".nvram"
)

// Prepared is the result of Prepare.
type Prepared struct {
	Definition *libvirtxml.Domain
	Changes    []string // describe the things that the host lacks, and their replacements
	AtHome     bool     // it has the parts of its Home

	generation *libvirtxml.DomainGenID // of the recovery point; nil if the machine has none
}

// KeepGeneration gives the machine the generation ID of its recovery point, which must have all writes of the guest.
func (p Prepared) KeepGeneration() { p.Definition.GenID = p.generation }

// Prepare creates the empty volumes PREFIX.DISK.qcow2 and the UEFI variables PREFIX.nvram in the pool of a place. It returns
// the definition of a machine that reads the rest of its disks from the Export at socket. Earlier volumes with that prefix
// are replaced, unless a machine uses them. The definition has only allowed elements, and those of home: no other function
// may give a stored definition to libvirt.
func Prepare(h *Hypervisor, s *Stored, at Place, home Home, prefix, socket string) (p Prepared, err error) {
	if len(socket) > longestSocket {
		return p, fmt.Errorf("found the socket %s, expected at most %d characters: use a shorter data folder", socket, longestSocket)
	}
	if p, err = adapted(h, s, at, home); err != nil {
		return p, err
	}
	if err := DeleteVolumes(h, at.Pool, prefix); err != nil {
		return p, err
	}
	return p, createVolumes(h, s, p.Definition, at.Pool, prefix, socket)
}

// adapted returns the result of Prepare without its volumes.
func adapted(h *Hypervisor, s *Stored, at Place, home Home) (p Prepared, err error) {
	stored, err := parseDefinition(s.Definition)
	if err != nil {
		return p, err
	}
	p.Definition, _, err = portable(s.Definition, at, s.has)
	if err != nil {
		return p, err
	}
	if namesFile(s.Variables) {
		return p, errors.New("the stored UEFI variables are a qcow2 image that names another file: use an earlier recovery point")
	}
	// Only a new ID tells a guest that it has gone back in time. Otherwise a domain controller reuses the numbers of changes.
	if p.Definition.GenID != nil {
		p.generation, p.Definition.GenID = p.Definition.GenID, new(libvirtxml.DomainGenID) // libvirt chooses
	}
	p.AtHome = home.complete(p.Definition, at)
	var host Host
	host.inspectResources(h)
	p.Changes, err = host.adapt(p.Definition, firmwareOf(stored, len(s.Variables)), at)
	return p, err
}

// Validate returns an error if libvirt rejects the definition that Prepare would make without a Home. It defines that under
// another name for a moment, and creates no volumes.
func Validate(h *Hypervisor, s *Stored, at Place, name, socket string) error {
	p, err := adapted(h, s, at, Home{})
	if err != nil {
		return err
	}
	d, absent := p.Definition, filepath.Join(filepath.Dir(socket), name)
	for i, disk := range d.Devices.Disks {
		if s.has(disk.Target.Dev) {
			attach(&d.Devices.Disks[i], absent+"."+disk.Target.Dev+diskSuffix, socket)
		}
	}
	if s.Variables != nil {
		d.OS.NVRam = cmp.Or(d.OS.NVRam, new(libvirtxml.DomainNVRam))
		d.OS.NVRam.NVRam = absent + variablesSuffix
	}
	Rename(d, name, "")
	d.Metadata = nil
	if err := undefine(h, name); err != nil { // a crash may have left it
		return err
	}
	if err := h.Define(d); err != nil {
		return fmt.Errorf("libvirt rejects its definition: %w", err)
	}
	return undefine(h, name)
}

func undefine(h *Hypervisor, name string) error {
	m, err := h.Machine(name)
	if errors.Is(err, ErrUnknown) {
		return nil
	} else if err != nil {
		return err
	}
	return m.Undefine()
}

func (s *Stored) has(disk string) bool { return s.Disks[disk] != nil }

// createVolumes creates those of a definition, and enters them there.
func createVolumes(h *Hypervisor, s *Stored, d *libvirtxml.Domain, pool, prefix, socket string) (err error) {
	for i, disk := range d.Devices.Disks {
		if !s.has(disk.Target.Dev) {
			continue
		}
		v := newVolume(prefix+"."+disk.Target.Dev+diskSuffix, "qcow2", s.Disks[disk.Target.Dev].Size())
		v.Target.Compat = "1.1" // libvirt's default format, 0.10, has no bitmaps for backups
		if e := disk.Encryption; e != nil {
			key := &libvirtxml.StorageEncryptionSecret{Type: "passphrase", UUID: h.secretUUID(e.Secrets[0])}
			v.Target.Encryption = &libvirtxml.StorageEncryption{Format: e.Format, Secret: key}
		}
		path, err := h.createVolume(pool, v, nil)
		if err != nil {
			return fmt.Errorf("create %s in pool %s: %w", v.Name, pool, err)
		}
		attach(&d.Devices.Disks[i], path, socket)
	}
	if s.Variables != nil {
		v := newVolume(prefix+variablesSuffix, "raw", int64(len(s.Variables)))
		d.OS.NVRam = cmp.Or(d.OS.NVRam, new(libvirtxml.DomainNVRam))
		d.OS.NVRam.NVRam, err = h.createVolume(pool, v, s.Variables)
		if err != nil {
			return fmt.Errorf("create %s in pool %s: %w", v.Name, pool, err)
		}
	}
	return nil
}

// namesFile reports whether an image is in the format qcow2, and has a backing file or an external data file. QEMU would
// open that file of the host. The offsets are from docs/interop/qcow2 of QEMU.
func namesFile(image []byte) bool {
	header := make([]byte, 80)
	copy(header, image)
	backing, external := binary.BigEndian.Uint64(header[8:]) != 0, header[7] >= 3 && header[79]&4 != 0
	return string(header[:4]) == "QFI\xfb" && (backing || external)
}

func newVolume(name, format string, size int64) libvirtxml.StorageVolume {
	return libvirtxml.StorageVolume{
		Name: name, Capacity: &libvirtxml.StorageVolumeSize{Value: uint64(size)}, Allocation: new(libvirtxml.StorageVolumeSize),
		Target: &libvirtxml.StorageVolumeTarget{Format: &libvirtxml.StorageVolumeTargetFormat{Type: format}},
	}
}

// isVolume reports whether a name or a path is that of a volume from Prepare with this prefix.
func isVolume(path, prefix string) bool {
	rest, has := strings.CutPrefix(filepath.Base(path), prefix+".")
	disk, isDisk := strings.CutSuffix(rest, diskSuffix)
	ownDisk := isDisk && !strings.Contains(disk, ".")
	isVariables := "."+rest == variablesSuffix
	return has && (ownDisk || isVariables)
}

// Volumes returns the names of the volumes from Prepare with this prefix.
func Volumes(h *Hypervisor, pool, prefix string) ([]string, error) {
	names, err := h.volumes(pool)
	if err != nil {
		return nil, fmt.Errorf("list pool %s: %w", pool, err)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !isVolume(name, prefix) }), nil
}

// ErrInUse is the error about volumes that belong to a machine.
var ErrInUse = errors.New("a machine uses the volumes")

// DeleteVolumes deletes the volumes from Prepare with this prefix, or returns ErrInUse. libvirt would delete them under a
// running guest.
func DeleteVolumes(h *Hypervisor, pool, prefix string) error {
	names, err := Volumes(h, pool, prefix)
	if err != nil || len(names) == 0 {
		return err
	}
	if user, err := UserOf(h, prefix); err != nil {
		return err
	} else if user != "" {
		return fmt.Errorf("%w %s.*: %s", ErrInUse, prefix, user)
	}
	for _, name := range names {
		if err := h.deleteVolume(pool, name); err != nil {
			return fmt.Errorf("delete %s in pool %s: %w", name, pool, err)
		}
	}
	return nil
}

// UserOf returns the name of the machine that has volumes from Prepare with this prefix, or "".
func UserOf(h *Hypervisor, prefix string) (string, error) {
	names, err := h.Names()
	if err != nil {
		return "", err
	}
	for _, name := range names {
		if uses, err := Uses(h, name, prefix); uses || err != nil {
			return name, err
		}
	}
	return "", nil
}

// Uses reports whether there is a machine with this name that has volumes from Prepare with this prefix.
func Uses(h *Hypervisor, name, prefix string) (bool, error) {
	m, err := h.Machine(name)
	if errors.Is(err, ErrUnknown) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	d, err := m.Definition()
	if err != nil {
		return false, err
	}
	return len(disksWith(d, func(s *libvirtxml.DomainDiskSource) bool { return s.File != nil && isVolume(s.File.File, prefix) })) > 0, nil
}

// disksWith returns the targets of the disks whose image, or one of its backing stores, matches.
func disksWith(d *libvirtxml.Domain, matches func(*libvirtxml.DomainDiskSource) bool) (targets []string) {
	for _, disk := range d.Devices.Disks {
		for layer := (&libvirtxml.DomainDiskBackingStore{Source: disk.Source, BackingStore: disk.BackingStore}); layer != nil; layer = layer.BackingStore {
			if layer.Source != nil && matches(layer.Source) {
				targets = append(targets, disk.Target.Dev)
				break
			}
		}
	}
	return targets
}
