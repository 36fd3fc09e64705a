// Package machine reads and starts the virtual machines of a libvirt hypervisor (version 9 and later) on this host.
//
// It knows no stores and no recovery points: it passes disks as readers and NBD exports. Only libvirt.go speaks
// libvirt's protocol.
package machine
