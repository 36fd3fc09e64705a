<!-- An encrypted disk, whose secret the target has. -->
<domain type='qemu'>
  <name>virt-install-luks</name>
  <uuid>UUID</uuid>
  <memory unit='KiB'>131072</memory>
  <vcpu placement='static'>1</vcpu>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
  </os>
  <features><acpi/><apic/></features>
  <devices>
    <emulator>/usr/bin/qemu-system-x86_64</emulator>
    <disk type='file' device='disk'><driver name='qemu' type='qcow2' cache='writeback'/><source file='/var/lib/libvirt/images/guest.qcow2'><encryption format='luks'><secret type='passphrase' uuid='SECRET'/></encryption></source><target dev='vda' bus='virtio'/></disk>
    <interface type='bridge'><mac address='52:54:00:6b:3c:58'/><source bridge='BRIDGE'/><model type='virtio'/></interface>
    <serial type='pty'/><console type='pty'/>
  </devices>
</domain>
