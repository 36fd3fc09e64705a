package machine

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"libvirt.org/go/libvirtxml"

	"github.com/scloudstack/pharos/policy/words"
)

const (
	deviceParts = " acpi alias address"
	portKinds   = "=pty =null =spicevmc =spiceport =qemu-vdagent"
)

// allowed has the children that an element may have, by its path. A definition is as powerful as root on its host, and
// the source host has written it. An element without an entry may have all children that libvirtxml has for it.
// NAME=KIND limits a child to a type or model. An entry with any @NAME lists all attributes but type and model.
// An entry for a path with its kinds wins over the entry for the path without them.
// Prepare replaces or removes the sources of disks and of nvram, passed-through devices, numatune and the pinning.
var allowed = map[string]string{
	"": "name uuid hwuuid genid title description metadata maxMemory memory currentMemory blkiotune memtune memoryBacking " +
		"vcpu vcpus iothreads iothreadids defaultiothread cputune numatune resource sysinfo=smbios os throttlegroups " +
		"features cpu clock on_poweroff on_reboot on_crash on_lockfailure pm perf keywrap devices",
	"blkiotune": "weight",
	"cputune": "shares period quota global_period global_quota emulator_period emulator_quota iothread_period iothread_quota " +
		"vcpupin emulatorpin iothreadpin",
	"resource":    "partition",
	"os":          "type firmware loader nvram varstore cmdline boot bootmenu bios smbios",
	"os/nvram":    "@template @format @templateFormat source",
	"os/varstore": "@template",
	"devices": "emulator disk controller hostdev video sound hub watchdog memballoon panic iommu nvram tpm rng redirfilter " +
		kinds("interface", "=network =bridge =direct =hostdev =vdpa") + kinds("input", "=mouse =keyboard =tablet") +
		kinds("serial", portKinds) + kinds("console", portKinds) + kinds("channel", portKinds+" =unix") +
		"graphics=vnc graphics=spice audio=none audio=spice redirdev=spicevmc smartcard=spicevmc memory=dimm memory=virtio-mem",
	"devices/disk": "driver auth source backingStore mirror encryption geometry blockio target iotune throttlefilters " +
		"readonly shareable transient serial wwn vendor product boot" + deviceParts,
	"devices/interface": "mac source boot vlan virtualport target model driver filterref tune link mtu bandwidth port " +
		"coalesce rom" + deviceParts,
	"devices/interface=direct/source":    "@dev @mode",
	"devices/interface/rom":              "@bar @enabled",
	"devices/serial":                     "source protocol target" + deviceParts,
	"devices/console":                    "source protocol target" + deviceParts,
	"devices/channel":                    "source protocol target=virtio" + deviceParts,
	"devices/channel=unix/source":        "@mode", // libvirt chooses the path
	"devices/channel=unix/target=virtio": "@name @state",
	"devices/smartcard=spicevmc":         "source protocol" + deviceParts,
	"devices/graphics=vnc":               "@port @autoport @websocket @keymap @sharePolicy @passwd @passwdValidTo @connected @powerControl @listen listen audio",
	"devices/graphics/listen":            "@address @network",
	"devices/graphics/gl":                "@enable",
	"devices/graphics=spice": "@port @tlsPort @autoport @keymap @defaultMode @passwd @passwdValidTo @connected @listen " +
		"listen channel image jpeg zlib playback streaming mouse clipboard filetransfer gl audio",
	"devices/video":                    "model driver" + deviceParts,
	"devices/video/model":              "acceleration resolution",
	"devices/video/model/acceleration": "@accel2d @accel3d",
	"devices/video/driver":             "@name @vgaconf @iommu @ats @packed @page_per_vq",
	"devices/memory":                   "driver uuid target" + deviceParts,
	"devices/rng":                      "driver rate backend=random backend=builtin" + deviceParts,
	"devices/tpm":                      "backend=emulator" + deviceParts,
	"devices/tpm/backend=emulator":     "active_pcr_banks profile",
}

func kinds(name, list string) string { return strings.ReplaceAll(list, "=", name+"=") + " " }

// firmware matches the files that distributions install. No part of the path can be "..".
var firmware = regexp.MustCompile(`^(/usr/share/(OVMF|AAVMF|ovmf|edk2|edk2-ovmf|qemu|qemu-efi-\w+|seabios)(/\w[\w.-]*)+)?$`)

// allowedValues has the values that some of the allowed elements and attributes may have, by their paths without kinds.
var allowedValues = map[string]*regexp.Regexp{
	"os/loader":                      firmware,
	"os/nvram/@template":             firmware,
	"os/varstore/@template":          firmware,
	"resource/partition":             regexp.MustCompile(`^/machine$`),
	"devices/emulator":               regexp.MustCompile(`^/usr/(bin|libexec)/(qemu-system-\w+|qemu-kvm|kvm)$`),
	"devices/interface/source/@mode": regexp.MustCompile(`^(bridge|vepa|private)$`), // passthrough takes the card from the host
	"devices/channel/target/@name":   regexp.MustCompile(`^\w[\w.-]*$`),             // it becomes a part of the socket's path
	"devices/graphics/@keymap":       regexp.MustCompile(`^[\w-]+$`),                // QEMU also takes a path
	"devices/video/driver/@name":     regexp.MustCompile(`^qemu$`),
	"devices/rng/backend":            regexp.MustCompile(`^(/dev/(u?random|hwrng))?$`),
}

var (
	// ElementName matches the form of the names in Place.Allow, such as os/kernel.
	ElementName = regexp.MustCompile(`^\w[\w:/=@-]{0,79}$`)
	kindInName  = regexp.MustCompile(`=[^/]*`)
	// essential matches the elements without which a guest lacks its boot files, its data or a network.
	essential = regexp.MustCompile(`^(os/|devices/filesystem|devices/interface=[^/]*$)`)
)

// element is any element of a definition.
type element struct {
	XMLName    xml.Name
	Type       string     `xml:"type,attr,omitempty"`
	Model      string     `xml:"model,attr,omitempty"`
	Attributes []xml.Attr `xml:",any,attr"`
	Text       string     `xml:",chardata"`
	Children   []*element `xml:",any"`
}

// filter removes the elements that are neither in allowed nor in allow.
type filter struct {
	allow    []string
	unlisted []string // the names of all that are not in allowed
}

// parseAllowed is parseDefinition without the elements that are neither in allowed nor in allow. It also returns the
// names of the elements that are not in allowed.
func parseAllowed(text string, allow []string) (*libvirtxml.Domain, []string, error) {
	d, err := parseDefinition(text)
	if err != nil {
		return nil, nil, err
	}
	f, metadata := filter{allow: allow}, d.Metadata
	// The first pass also names the elements that libvirtxml drops. The second pass checks the text that libvirt would
	// get, because libvirtxml merges repeated elements and ignores the namespaces of attributes.
	for range 2 {
		if d, err = f.apply(text); err == nil {
			text, err = d.Marshal()
		}
		if err != nil {
			return nil, nil, fmt.Errorf("filter the stored definition: %w", err)
		}
	}
	// Metadata stays a text. With a comment or CDATA, a change by SetOrigin could make a part of it an element.
	if metadata != nil && f.keeps("metadata", !strings.Contains(metadata.XML, "<!") && !strings.Contains(metadata.XML, "<?")) {
		d.Metadata = metadata
	}
	repair(d)
	return d, words.Unique(f.unlisted), nil
}

func (f *filter) apply(text string) (*libvirtxml.Domain, error) {
	var root element
	if err := xml.Unmarshal([]byte(text), &root); err != nil {
		return nil, err
	}
	root.Children = only(root.Children, func(e *element) bool { return e.XMLName.Local != "metadata" })
	f.prune(&root, "")
	pruned, err := xml.Marshal(root)
	if err != nil {
		return nil, err
	}
	return parseDefinition(string(pruned))
}

// prune removes attributes and descendants of the element with a path.
func (f *filter) prune(e *element, at string) {
	rule := cmp.Or(allowed[at], allowed[kindInName.ReplaceAllString(at, "")])
	if rule == "" {
		return
	}
	passes := func(name, value string) bool {
		full := strings.TrimPrefix(at+"/"+name, "/")
		form := allowedValues[kindInName.ReplaceAllString(full, "")]
		return f.keeps(full, slices.Contains(strings.Fields(rule), name) && (form == nil || form.MatchString(value)))
	}
	if strings.Contains(rule, "@") {
		e.Attributes = only(e.Attributes, func(a xml.Attr) bool { return passes("@"+a.Name.Local, a.Value) })
	}
	e.Children = only(e.Children, func(child *element) bool {
		name := child.XMLName.Local
		if space := child.XMLName.Space; space != "" { // such as http://libvirt.org/schemas/domain/qemu/1.0
			name = path.Base(path.Dir(space)) + ":" + name
		} else if strings.Contains(" "+rule, " "+name+"=") {
			name += "=" + cmp.Or(child.Type, child.Model)
		}
		kept := passes(name, strings.TrimSpace(child.Text))
		f.prune(child, strings.TrimPrefix(at+"/"+name, "/")) // also if it is removed: one dry run names all
		isPort := at == "devices" && (child.XMLName.Local == "serial" || child.XMLName.Local == "console")
		if !kept && isPort {
			child.Type, kept = "pty", true // a guest may need its port
			child.Children = only(child.Children, func(e *element) bool { return e.XMLName.Local != "source" })
		}
		return kept
	})
}

// keeps reports whether an element stays, and records its name unless it is listed.
func (f *filter) keeps(name string, listed bool) bool {
	if !listed && ElementName.MatchString(name) {
		f.unlisted = append(f.unlisted, name)
	}
	return listed || slices.Contains(f.allow, name)
}

// repair removes the remains of removed elements, which libvirt would reject. It also makes the firmware read-only.
func repair(d *libvirtxml.Domain) {
	v := d.Devices
	v.Channels = only(v.Channels, func(c libvirtxml.DomainChannel) bool { return c.Target != nil })
	v.TPMs = only(v.TPMs, func(t libvirtxml.DomainTPM) bool { return t.Backend != nil })
	for i, rng := range v.RNGs {
		v.RNGs[i].Backend = cmp.Or(rng.Backend, builtinRandom())
	}
	if d.OS.Kernel == "" {
		d.OS.Initrd, d.OS.Cmdline = "", ""
	}
	protectFirmware(d)
}
