package machine

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/safeguard/bounded"
)

// Firmware is a build of UEFI. Distributions install the same builds under different names.
type Firmware struct {
	Code     string `json:"code"`               // path
	Template string `json:"template,omitempty"` // path of the variables for a new machine
	Arch     string `json:"arch"`
	Secure   bool   `json:"secure,omitempty"` // it needs SMM, for Secure Boot
	// Variables is the size of the variables in bytes, which only a build with that size can read. It is 0 if any size will do.
	Variables int64 `json:"variables_bytes,omitempty"`
}

// firmwareOf returns the UEFI that a definition names, or nil.
func firmwareOf(d *libvirtxml.Domain, variables int) *Firmware {
	l := d.OS.Loader
	if l == nil || l.Type != "pflash" || l.Path == "" { // libvirt then chooses
		return nil
	}
	f := &Firmware{Code: l.Path, Arch: d.OS.Type.Arch, Secure: l.Secure == "yes", Variables: int64(variables)}
	if v := d.OS.NVRam; v != nil && variables == 0 {
		f.Template = v.Template
	}
	return f
}

// The elements that name the files of a Firmware.
const codeElement, templateElement = "os/loader", "os/nvram/@template"

// firmwareFor returns the same firmware if the host has its files and a place may use them, or else an equal build.
func (h Host) firmwareFor(f Firmware, at Place) (_ Firmware, found bool) {
	has := func(element, path string) bool {
		if !firmware.MatchString(path) { // it could be any file of the host
			return slices.Contains(at.Allow, element) // see Needs.Files
		}
		return h.Resources == nil || slices.Contains(h.FirmwareFiles, path) // a host that was not inspected may have it
	}
	if has(codeElement, f.Code) && (f.Template == "" || has(templateElement, f.Template)) {
		return f, true
	}
	i := slices.IndexFunc(h.Firmware, func(o Firmware) bool {
		variablesFit := f.Variables == 0 || o.Variables == f.Variables
		return o.Arch == f.Arch && o.Secure == f.Secure && variablesFit
	})
	if i < 0 {
		return f, false
	}
	return h.Firmware[i], true
}

// use puts the firmware into a definition.
func (f Firmware) use(d *libvirtxml.Domain) {
	if d.OS.Loader == nil { // its path was not allowed
		d.OS.Loader = &libvirtxml.DomainLoader{Type: "pflash", Readonly: "yes"}
	}
	if f.Secure {
		d.OS.Loader.Secure = "yes"
	}
	d.OS.Firmware, d.OS.FirmwareInfo, d.OS.Loader.Path = "", nil, f.Code // libvirt 9.0 rejects both together
	if v := d.OS.NVRam; v != nil {
		v.Template = f.Template
	}
}

// firmwareFiles returns the files of this host that can be a Firmware.
func firmwareFiles() (all []string) {
	const smallest = 64 << 10                   // bytes; QEMU's folder also has keymaps and small ROMs
	folders, _ := filepath.Glob("/usr/share/*") // the patterns are valid
	for _, folder := range only(folders, func(folder string) bool { return firmware.MatchString(folder + "/file") }) {
		for _, pattern := range []string{"/*", "/*/*", "/*/*/*"} {
			paths, _ := filepath.Glob(folder + pattern)
			all = append(all, only(paths, func(path string) bool {
				info, err := os.Stat(path)
				return err == nil && info.Mode().IsRegular() && info.Size() >= smallest
			})...)
		}
	}
	return all
}

// descriptor is a file with which a distribution describes a firmware: docs/interop/firmware.json of QEMU.
type descriptor struct {
	Mapping struct {
		Executable struct{ Filename, Format string }
		Template   struct{ Filename string } `json:"nvram-template"`
	}
	Targets  []struct{ Architecture string }
	Features []string
}

// installedFirmware returns the builds of this host, in the order in which libvirt prefers them.
func installedFirmware() (all []Firmware) {
	paths, _ := filepath.Glob("/usr/share/qemu/firmware/*.json") // the pattern is valid
	for _, path := range paths {
		var d descriptor
		text, err := bounded.ReadFile(path, 64<<10)
		if err != nil || json.Unmarshal(text, &d) != nil {
			continue
		}
		usable := d.Mapping.Executable.Format == "raw" && len(d.Targets) > 0
		if !usable {
			continue
		}
		if variables, err := os.Stat(d.Mapping.Template.Filename); err == nil {
			all = append(all, Firmware{
				Code: d.Mapping.Executable.Filename, Template: d.Mapping.Template.Filename, Arch: d.Targets[0].Architecture,
				Secure: slices.Contains(d.Features, "requires-smm"), Variables: variables.Size(),
			})
		}
	}
	return all
}
