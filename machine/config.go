package machine

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
)

// Place describes how a machine is defined at another hypervisor.
type Place struct {
	Pool     string            `json:"pool"`                   // libvirt's storage pool for the disks
	Networks map[string]string `json:"networks,omitempty"`     // the bridges and networks here, by their names at the source; others keep their names
	CPUs     int               `json:"cpus,omitempty"`         // 0: as at the source
	Memory   uint64            `json:"memory_bytes,omitempty"` // bytes; 0: as at the source
	Allow    []string          `json:"allow,omitempty"`        // elements of the definition that stay, from Needs.Unlisted
}

// Equal reports whether two places have the same settings.
func (at Place) Equal(o Place) bool {
	sameResources := at.Pool == o.Pool && at.CPUs == o.CPUs && at.Memory == o.Memory
	return sameResources && maps.Equal(at.Networks, o.Networks) && slices.Equal(at.Allow, o.Allow)
}

// URI is the address of a libvirt daemon on this host: qemu:///system or qemu:///session, optionally with the parameter
// socket (https://libvirt.org/uri.html).
type URI string

// Validate returns an error that names the expected form, unless u has it.
func (u URI) Validate() error {
	_, _, err := u.parse()
	return err
}

// parse returns the name by which the daemon knows its driver, and the sockets on which it may listen.
func (u URI) parse() (name string, sockets []string, err error) {
	p, err := url.Parse(string(u))
	isQEMU := err == nil && (p.Scheme == "qemu" || p.Scheme == "qemu+unix")
	local := isQEMU && p.Host == ""
	knownDaemon := local && (p.Path == "/system" || p.Path == "/session")
	if !knownDaemon {
		return "", nil, fmt.Errorf("found %q, expected the libvirt on the node's own host: qemu:///system or qemu:///session", u)
	}
	name = "qemu://" + p.Path
	if socket := p.Query().Get("socket"); socket != "" {
		return name, []string{socket}, nil
	}
	dir := "/run"
	if p.Path == "/session" {
		cache, _ := os.UserCacheDir() // the connection then fails, and names the socket
		dir = cmp.Or(os.Getenv("XDG_RUNTIME_DIR"), cache)
	}
	return name, []string{filepath.Join(dir, "libvirt/libvirt-sock"), filepath.Join(dir, "libvirt/virtqemud-sock")}, nil
}
