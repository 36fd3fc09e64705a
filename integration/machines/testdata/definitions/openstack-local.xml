<!-- OpenStack: a console log, a config drive and a filter. -->
<domain type='qemu'>
  <name>openstack-local</name>
  <uuid>UUID</uuid>
  <memory unit='KiB'>131072</memory>
  <vcpu placement='static'>1</vcpu>
  <metadata><nova:instance xmlns:nova='http://openstack.org/xmlns/libvirt/nova/1.1'><nova:name>web</nova:name></nova:instance></metadata>
  <sysinfo type='smbios'><system><entry name='manufacturer'>OpenStack Foundation</entry><entry name='uuid'>UUID</entry></system></sysinfo>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
    <smbios mode='sysinfo'/>
  </os>
  <features><acpi/><apic/></features>
  <devices>
    <emulator>/usr/bin/qemu-system-x86_64</emulator>
    <disk type='file' device='disk'><driver name='qemu' type='qcow2' cache='writeback'/><source file='/var/lib/nova/instances/5f3c/disk'/><target dev='vda' bus='virtio'/></disk>
    <disk type='file' device='cdrom'><driver name='qemu' type='raw'/><source file='/var/lib/nova/instances/5f3c/disk.config'/><target dev='hda' bus='ide'/><readonly/></disk>
    <interface type='bridge'><mac address='52:54:00:6b:3c:58'/><source bridge='BRIDGE'/><model type='virtio'/><target dev='tap5f3c0a1b-22'/><filterref filter='nova-instance-0000002a'/></interface>
    <serial type='pty'><log file='/var/lib/nova/instances/5f3c/console.log' append='off'/></serial><console type='pty'><log file='/var/lib/nova/instances/5f3c/console.log' append='off'/></console>
    <graphics type='vnc' port='-1' autoport='yes' listen='10.20.0.31'><listen type='address' address='10.20.0.31'/></graphics>
    <video><model type='cirrus'/></video>
    <memballoon model='virtio'><stats period='10'/></memballoon>
  </devices>
</domain>
