// Package hypervisor runs libvirtd and virtual machines for tests. It needs root, but no KVM, service
// manager or cgroups: libvirtd runs as an ordinary user, and QEMU emulates the processor. It uses virsh
// and qemu-img, so it shares no code with Pharos. The TestMain of a package must call Main.
//
// integration/peers/guest builds the guest. It has BusyBox, the guest agent and a web server:
//
//	/health               answers "ok"
//	/cgi-bin/write?VALUE  appends a line to /data/writes, and answers "stored" when it is on the disk
//	/cgi-bin/read         answers with these lines
//	/cgi-bin/name         answers with the name in the guest's first definition
//
// The guest runs the script /start before its servers, and /stop at a shutdown, if they exist.
package hypervisor
