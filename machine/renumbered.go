package machine

import (
	"cmp"
	"slices"
	"strings"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/policy/words"
)

// RenumberedRemedy is the next step for a machine with renumbered disks.
const RenumberedRemedy = "make sure that the guest mounts, swaps and formats by UUID or label, never by a name such as /dev/vdb"

// RenumberedText describes the disks that follow a skipped disk.
func RenumberedText(disks []string) string {
	return "without the skipped disks, the guest can find " + words.And(disks) + " under other names"
}

// renumbered returns the stored disks that follow a skipped disk. A target is only libvirt's name for a disk: the guest
// numbers the disks of each driver in the order in which it finds them, and leaves no gaps.
func renumbered(d *libvirtxml.Domain, stored func(disk string) bool) (targets []string) {
	disks := storedDisks(d, nil)
	for _, disk := range disks {
		leavesGap := func(other libvirtxml.DomainDisk) bool { return !stored(other.Target.Dev) && precedes(other, disk) }
		if stored(disk.Target.Dev) && slices.ContainsFunc(disks, leavesGap) {
			targets = append(targets, disk.Target.Dev)
		}
	}
	return targets
}

// precedes reports whether two disks have the same driver in a Linux guest, and that finds a before b.
func precedes(a, b libvirtxml.DomainDisk) bool {
	if isVirtio(a) != isVirtio(b) { // all other buses share the names of SCSI
		return false
	}
	if first, second := pciPosition(a), pciPosition(b); first != nil && second != nil {
		return slices.Compare(first, second) < 0
	}
	// vdz precedes vdaa.
	return cmp.Or(cmp.Compare(len(a.Target.Dev), len(b.Target.Dev)), cmp.Compare(a.Target.Dev, b.Target.Dev)) < 0
}

func isVirtio(disk libvirtxml.DomainDisk) bool { return strings.HasPrefix(disk.Target.Dev, "vd") }

// pciPosition returns the bus, the slot and the function of a disk; nil if it has no PCI address.
func pciPosition(disk libvirtxml.DomainDisk) []uint {
	if disk.Address == nil || disk.Address.PCI == nil {
		return nil
	}
	a := disk.Address.PCI
	return words.Each([]*uint{a.Bus, a.Slot, a.Function}, func(number *uint) uint { return *cmp.Or(number, new(uint)) })
}
