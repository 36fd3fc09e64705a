<!-- OpenNebula: a context on a CD-ROM, and arguments for QEMU. -->
<domain type='qemu'>
  <name>opennebula</name>
  <uuid>UUID</uuid>
  <memory unit='KiB'>131072</memory>
  <vcpu placement='static'>1</vcpu>
  <metadata><one:vm xmlns:one='http://opennebula.org/xmlns/libvirt/1.0'><one:name>web</one:name></one:vm></metadata>
  <commandline xmlns='http://libvirt.org/schemas/domain/qemu/1.0'><arg value='-D'/><arg value='/var/lib/one/datastores/0/42/qemu.log'/></commandline>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
  </os>
  <features><acpi/><apic/></features>
  <devices>
    <emulator>/usr/bin/qemu-system-x86_64</emulator>
    <disk type='file' device='disk'><driver name='qemu' type='qcow2' cache='writeback'/><source file='/var/lib/one/datastores/0/42/disk.0'/><target dev='vda' bus='virtio'/></disk>
    <disk type='file' device='cdrom'><driver name='qemu' type='raw'/><source file='/var/lib/one/datastores/0/42/disk.1'/><target dev='hda' bus='ide'/><readonly/></disk>
    <interface type='bridge'><mac address='52:54:00:6b:3c:58'/><source bridge='BRIDGE'/><model type='virtio'/><target dev='one-42-0'/></interface>
    <graphics type='vnc' port='5942' listen='0.0.0.0'/>
    <channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
  </devices>
</domain>
