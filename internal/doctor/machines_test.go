package doctor

import (
	"testing"
)

func TestUnreachableLibvirtFails(t *testing.T) {
	t.Parallel()
	in := newFolder(t).load(`
sites: {east: {metro: east}}
nodes: {a: {site: east, address: 127.0.0.1, roles: [replicate], libvirt: "qemu:///system?socket=$DIR/libvirt-sock"}}`)
	expect(t, in, "machines", row{"libvirt", Failed, "can't reach libvirt: ...", "start libvirt, and add the user of the node to the group libvirt"})
}
