package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/policy/words"
)

// portable reads a stored definition, and returns the part that may come to a place. Dry runs, drills and runs all start
// from it. Its disks have no sources yet. It also returns the names of the elements that are not in allowed.
func portable(definition string, at Place, stored func(disk string) bool) (*libvirtxml.Domain, []string, error) {
	d, unlisted, err := parseAllowed(definition, at.Allow)
	if err != nil {
		return nil, nil, err
	}
	if v := d.OS.NVRam; v != nil { // its path may belong to another machine here
		v.NVRam, v.Source = "", nil
	}
	removeSources(d, stored)
	at.apply(d)
	return d, unlisted, nil
}

// adapt replaces the things in a definition that this host lacks, and describes the changes. It fails for those that have
// no replacement. wanted is the firmware of the stored definition, or nil.
func (h Host) adapt(d *libvirtxml.Domain, wanted *Firmware, at Place) (changes []string, err error) {
	if wanted != nil {
		f, found := h.firmwareFor(*wanted, at)
		if !found {
			return nil, errors.New(wanted.lack())
		}
		f.use(d)
		if f.Code != wanted.Code {
			changes = append(changes, wanted.replacedBy(f))
		}
	}
	eachResource(d, func(r Resource, giveUp func()) {
		if h.lacks(r, uint64(d.Memory.Value)<<10) {
			giveUp()
			changes = append(changes, r.lack())
		}
	})
	files := readFiles(d)
	for _, element := range slices.Sorted(maps.Keys(files)) {
		if isMissing(files[element]) {
			return nil, fmt.Errorf("the hypervisor has no %s, which the definition names in %s", files[element], element)
		}
	}
	return words.Unique(append(changes, replacePorts(d.Devices)...)), nil
}

func (f Firmware) lack() string {
	if !firmware.MatchString(f.Code) {
		return fmt.Sprintf("the firmware %s is outside of the usual folders, and the hypervisor has no equal build for its UEFI variables", f.Code)
	}
	return fmt.Sprintf("the hypervisor has neither the firmware %s nor an equal build for its UEFI variables", f.Code)
}

func (f Firmware) remedy() string {
	if !firmware.MatchString(f.Code) {
		return "copy that file to it from the source, and add " + codeElement + " to allow in its place"
	}
	return "copy that file to it from the source"
}

func (f Firmware) replacedBy(other Firmware) string {
	if !firmware.MatchString(f.Code) {
		return fmt.Sprintf("%s is outside of the usual folders, so its firmware is %s", f.Code, other.Code)
	}
	return fmt.Sprintf("the hypervisor has no %s, so its firmware is %s", f.Code, other.Code)
}

// hidden matches the paths that the sandbox of systemd hides from the node.
var hidden = regexp.MustCompile(`^/(dev|home|root|run/user|tmp|var/tmp)(/|$)`)

// isMissing reports whether a file is known not to exist. QEMU may be able to read folders that the node can't.
func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist) && !hidden.MatchString(path)
}

// readFiles returns the files of the host that a machine needs, and that only Place.Allow keeps, by their elements.
func readFiles(d *libvirtxml.Domain) map[string]string {
	files := map[string]string{"os/kernel": d.OS.Kernel, "os/initrd": d.OS.Initrd, "os/dtb": d.OS.DTB}
	if l := d.OS.Loader; l != nil && !firmware.MatchString(l.Path) {
		files[codeElement] = l.Path
	}
	for _, shared := range d.Devices.Filesystems {
		s := shared.Source
		if s == nil || s.Mount == nil {
			continue
		}
		if files["devices/filesystem"] == "" || isMissing(s.Mount.Dir) {
			files["devices/filesystem"] = s.Mount.Dir
		}
	}
	maps.DeleteFunc(files, func(_, path string) bool { return path == "" })
	return files
}

// replacePorts removes the logs, files and sockets of ports if QEMU could not create them, and describes the changes.
func replacePorts(v *libvirtxml.DomainDeviceList) (changes []string) {
	lacksFolder := func(path string) bool {
		missing := path != "" && isMissing(filepath.Dir(path))
		if missing {
			changes = append(changes, "the hypervisor has no folder "+filepath.Dir(path)+", so a port does without "+filepath.Base(path))
		}
		return missing
	}
	replace := func(s *libvirtxml.DomainChardevSource, log **libvirtxml.DomainChardevLog, channel bool) {
		if *log != nil && lacksFolder((*log).File) {
			*log = nil
		}
		switch {
		case s == nil:
		case s.UNIX != nil && channel && lacksFolder(s.UNIX.Path):
			s.UNIX.Path = "" // libvirt chooses
		case s.UNIX != nil && lacksFolder(s.UNIX.Path):
			*s = libvirtxml.DomainChardevSource{Pty: new(libvirtxml.DomainChardevSourcePty)}
		case s.File != nil && lacksFolder(s.File.Path):
			*s = libvirtxml.DomainChardevSource{Pty: new(libvirtxml.DomainChardevSourcePty)}
		}
	}
	for i := range v.Serials {
		replace(v.Serials[i].Source, &v.Serials[i].Log, false)
	}
	for i := range v.Consoles {
		replace(v.Consoles[i].Source, &v.Consoles[i].Log, false)
	}
	for i := range v.Channels {
		replace(v.Channels[i].Source, &v.Channels[i].Log, true)
	}
	return changes
}
