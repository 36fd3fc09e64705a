<!-- OpenNebula on SUSE, with the UEFI of that distribution. -->
<domain type='qemu'>
  <name>opennebula-suse</name>
  <uuid>UUID</uuid>
  <memory unit='KiB'>131072</memory>
  <vcpu placement='static'>1</vcpu>
  <os>
    <type arch='x86_64' machine='q35'>hvm</type>
    <loader readonly='yes' type='pflash'>/usr/share/qemu/ovmf-x86_64-4m-code.bin</loader>
    <nvram template='/usr/share/qemu/ovmf-x86_64-4m-vars.bin'>/var/lib/libvirt/qemu/nvram/guest_VARS.fd</nvram>
  </os>
  <features><acpi/><apic/></features>
  <devices>
    <emulator>/usr/bin/qemu-kvm-one</emulator>
    <disk type='file' device='disk'><driver name='qemu' type='qcow2' cache='writeback'/><source file='/var/lib/one/datastores/0/42/disk.0'/><target dev='vda' bus='virtio'/></disk>
    <interface type='bridge'><mac address='52:54:00:6b:3c:58'/><source bridge='BRIDGE'/><model type='virtio'/></interface>
    <serial type='file'><source path='/var/lib/one/datastores/0/42/console.log'/></serial>
  </devices>
</domain>
