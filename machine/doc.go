// Package machine reads and starts the virtual machines of a libvirt hypervisor (version 9 and later) on this host.
//
// Disks are passed as readers and NBD exports, so the package imports neither store nor backup.
// Only libvirt.go uses go-libvirt.
package machine
