package machine

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// definitionWith returns the definition for the next start, but with the disks of the running machine. An operator can
// attach and detach a disk in each of the two alone.
func (m Machine) definitionWith(live *libvirtxml.Domain, skip []string) ([]byte, error) {
	text, err := m.fullDefinition()
	var next libvirtxml.Domain
	if err == nil {
		err = next.Unmarshal(text)
	}
	if err != nil {
		return nil, err
	}
	present, planned := storedDisks(live, skip), storedDisks(&next, skip)
	changed := false
	for _, d := range planned {
		if !slices.ContainsFunc(present, sameTarget(d)) {
			next.Devices.Disks, changed = slices.DeleteFunc(next.Devices.Disks, sameTarget(d)), true
		}
	}
	for _, d := range present {
		if !slices.ContainsFunc(planned, sameTarget(d)) {
			d.Address, d.Alias, d.BackingStore = nil, nil, nil
			next.Devices.Disks, changed = append(next.Devices.Disks, d), true
		}
	}
	if changed {
		text, err = next.Marshal()
	}
	return []byte(text), err
}

func sameTarget(a libvirtxml.DomainDisk) func(libvirtxml.DomainDisk) bool {
	return func(b libvirtxml.DomainDisk) bool { return a.Target.Dev == b.Target.Dev }
}

// variablesPath returns the file with the UEFI variables of a machine, or "".
func variablesPath(d *libvirtxml.Domain) string {
	if d.OS == nil || d.OS.NVRam == nil {
		return ""
	}
	if s := d.OS.NVRam.Source; s != nil {
		return imageName(s)
	}
	return strings.TrimSpace(d.OS.NVRam.NVRam)
}

// readVariables returns nil for a machine without UEFI variables.
func readVariables(d *libvirtxml.Domain) ([]byte, error) {
	path := variablesPath(d)
	if path == "" {
		return nil, nil
	}
	f, err := safepath.Open(path, os.O_RDONLY, 0) // its folder belongs to the user of QEMU
	if err != nil {
		return nil, fmt.Errorf("read the UEFI variables: %w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(f)
	if err != nil {
		return nil, fmt.Errorf("read the UEFI variables: %w", err)
	}
	return data, nil
}

// hasAgent reports whether a guest agent is connected, according to the definition of the running machine.
func hasAgent(live *libvirtxml.Domain) bool {
	return slices.ContainsFunc(live.Devices.Channels, func(c libvirtxml.DomainChannel) bool {
		return isAgent(c) && c.Target.VirtIO.State == "connected"
	})
}

func isQcow2(d libvirtxml.DomainDisk) bool { return d.Driver != nil && d.Driver.Type == "qcow2" }

// layers returns the image of a disk, and its backing stores.
func layers(d libvirtxml.DomainDisk) []*libvirtxml.DomainDiskSource {
	all := []*libvirtxml.DomainDiskSource{d.Source}
	for b := d.BackingStore; b != nil && b.Source != nil; b = b.BackingStore {
		all = append(all, b.Source)
	}
	return all
}

// chainOf names the image of a disk and its backing stores. Another backing store changes its content, but not its bitmap.
func chainOf(d libvirtxml.DomainDisk) string {
	return strings.Join(words.Each(layers(d), imageName), "\n")
}

// endsWith reports whether a chain is a former one, or has only got external snapshots since.
func endsWith(chain, former string) bool { return strings.HasSuffix("\n"+chain, "\n"+former) }

// imageName identifies an image on its host.
func imageName(s *libvirtxml.DomainDiskSource) string {
	switch {
	case s == nil:
	case s.File != nil:
		return s.File.File
	case s.Block != nil:
		return s.Block.Dev
	case s.Volume != nil:
		return s.Volume.Pool + "/" + s.Volume.Volume
	case s.Network != nil:
		return s.Network.Protocol + ":" + s.Network.Name
	}
	return ""
}

// readsExport reports whether a disk still has a backing store that the node serves on a socket below a folder.
func readsExport(d *libvirtxml.Domain, folder string) bool {
	for _, disk := range d.Devices.Disks {
		for _, s := range layers(disk)[1:] {
			if s.Network != nil && len(s.Network.Hosts) > 0 && strings.HasPrefix(s.Network.Hosts[0].Socket, folder+"/") {
				return true
			}
		}
	}
	return false
}
