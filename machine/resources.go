package machine

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"libvirt.org/go/libvirtxml"
)

// Resource is something that a definition expects of its host, and without which the machine can still start. It is a
// kind, or a kind and a name with a space between them: "secret 6a1b2c3d-…".
type Resource string

// The kinds of resources.
const (
	spice      = "SPICE"
	qxl        = "QXL"
	tpm        = "swtpm"
	hugePages  = "hugepages"
	openSwitch = "openvswitch"
	nwFilter   = "nwfilter"
	secret     = "secret"
)

// anySecret stands for the secrets of a host that can't list them.
const anySecret Resource = secret

// Unencrypted is the name in Place.Allow that accepts a disk in clear text if the host lacks its secret.
const Unencrypted = "unencrypted"

// fallback describes a machine on a host that lacks a resource.
type fallback struct {
	effect string
	// remedy is empty if the guest does not depend on the resource. Otherwise its lack stops a planned run.
	remedy string
}

var fallbacks = map[string]fallback{
	spice:      {effect: "its console is VNC"},
	qxl:        {effect: "its display is VGA"},
	hugePages:  {effect: "it gets ordinary memory"},
	tpm:        {"it has no TPM", "install swtpm there"},
	openSwitch: {"its ports lose their VLANs and their IDs", "install Open vSwitch there"},
	nwFilter:   {"its network traffic is not filtered", "define it with virsh nwfilter-define"},
	secret:     {"a disk that was encrypted is written in clear text", "define it with virsh secret-define and secret-set-value, or add " + Unencrypted + " to allow in its place"},
}

func named(kind, name string) Resource { return Resource(kind + " " + name) }

func (r Resource) kind() string {
	kind, _, _ := strings.Cut(string(r), " ")
	return kind
}

// lack describes the machine on a host without the resource.
func (r Resource) lack() string {
	return "the hypervisor has no " + string(r) + ", so " + cmp.Or(fallbacks[r.kind()].effect, "it may not start")
}

// remedy returns the step that gives a place the resource, or "" if the machine may do without.
func (r Resource) remedy(at Place) string {
	if r.kind() == secret && slices.Contains(at.Allow, Unencrypted) {
		return ""
	}
	return fallbacks[r.kind()].remedy
}

// eachResource calls visit for each resource in a definition. giveUp changes the definition so that it does without.
func eachResource(d *libvirtxml.Domain, visit func(r Resource, giveUp func())) {
	v := d.Devices
	if slices.ContainsFunc(v.Graphics, isSpice) {
		visit(spice, func() { replaceSpice(v) })
	}
	for i, video := range v.Videos {
		if video.Model.Type == "qxl" {
			visit(qxl, func() { v.Videos[i].Model = libvirtxml.DomainVideoModel{Type: "vga", Primary: video.Model.Primary} })
		}
	}
	if slices.ContainsFunc(v.TPMs, emulated) {
		visit(tpm, func() { v.TPMs = slices.DeleteFunc(v.TPMs, emulated) })
	}
	if b := d.MemoryBacking; b != nil && b.MemoryHugePages != nil {
		visit(hugePages, func() { b.MemoryHugePages = nil })
	}
	for i := range v.Interfaces {
		nic := &v.Interfaces[i]
		if nic.FilterRef != nil {
			visit(named(nwFilter, nic.FilterRef.Filter), func() { nic.FilterRef = nil })
		}
		if p := nic.VirtualPort; p != nil && p.Params != nil && p.Params.OpenVSwitch != nil {
			visit(openSwitch, func() { nic.VirtualPort, nic.VLan = nil, nil })
		}
	}
	for i, disk := range v.Disks {
		if e := disk.Encryption; e != nil && len(e.Secrets) > 0 && imageName(disk.Source) == "" { // others stay where they are
			visit(named(secret, cmp.Or(e.Secrets[0].UUID, e.Secrets[0].Usage)), func() { v.Disks[i].Encryption = nil })
		}
	}
}

func isSpice(g libvirtxml.DomainGraphic) bool { return g.Spice != nil }

// replaceSpice removes SPICE and the devices that need it. VNC on the loopback address takes its place.
func replaceSpice(v *libvirtxml.DomainDeviceList) {
	v.Graphics = slices.DeleteFunc(v.Graphics, isSpice)
	if len(v.Graphics) == 0 {
		v.Graphics = []libvirtxml.DomainGraphic{{VNC: &libvirtxml.DomainGraphicVNC{AutoPort: "yes", Listen: "127.0.0.1"}}}
	}
	v.Channels = only(v.Channels, func(c libvirtxml.DomainChannel) bool {
		return c.Source == nil || c.Source.SpiceVMC == nil && c.Source.SpicePort == nil
	})
	v.RedirDevs, v.RedirFilters, v.Smartcards = nil, nil, nil
	for i, a := range v.Audios {
		if a.SPICE != nil {
			v.Audios[i] = libvirtxml.DomainAudio{ID: a.ID, None: new(libvirtxml.DomainAudioNone)}
		}
	}
}

// resourcesOf returns those of this host. A failure of libvirt must neither stop a rescue nor decrypt a disk, so the
// resources then count as present. Only filters count as absent: many hosts have no driver for them.
func resourcesOf(h *Hypervisor) []Resource {
	all := []Resource{}
	add := func(r Resource, present bool) {
		if present {
			all = append(all, r)
		}
	}
	supports := func(d *libvirtxml.DomainCapsDevice, value string) bool {
		return d != nil && slices.ContainsFunc(d.Enums, func(e libvirtxml.DomainCapsEnum) bool { return slices.Contains(e.Values, value) })
	}
	c, err := h.machineCapabilities()
	unknown := err != nil || c.Devices == nil
	add(spice, unknown || supports(c.Devices.Graphics, "spice"))
	add(qxl, unknown || supports(c.Devices.Video, "qxl"))
	add(tpm, unknown || supports(c.Devices.TPM, "emulator"))
	add(openSwitch, !isMissing("/sys/class/net/ovs-system"))
	for _, name := range h.filters() {
		all = append(all, named(nwFilter, name))
	}
	secrets, err := h.secrets()
	add(anySecret, err != nil)
	for _, name := range secrets {
		all = append(all, named(secret, name))
	}
	return all
}

// lacks reports whether a host is known to lack a resource for a machine with so many bytes of memory.
func (h Host) lacks(r Resource, memory uint64) bool {
	switch {
	case h.Resources == nil: // only a secret is unlikely to exist on an unknown host
		return r.kind() == secret
	case r == hugePages:
		return h.HugeMemory < memory
	case r.kind() == secret && slices.Contains(h.Resources, anySecret):
		return false
	}
	return !slices.Contains(h.Resources, r)
}

// freeHugeMemory returns the bytes in free huge pages of the default size.
func freeHugeMemory() uint64 {
	info, _ := os.ReadFile("/proc/meminfo") // without it, there are none
	value := func(name string) (n uint64) {
		_, rest, _ := strings.Cut(string(info), name+":")
		_, _ = fmt.Sscan(rest, &n)
		return n
	}
	return value("HugePages_Free") * value("Hugepagesize") << 10
}
