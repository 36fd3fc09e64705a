// Package machines tests the backups, moves and drills of virtual machines with libvirtd and QEMU.
package machines
