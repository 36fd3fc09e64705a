<!-- OpenStack: an encrypted volume in Ceph, huge pages and Open vSwitch. -->
<domain type='qemu'>
  <name>openstack-ceph</name>
  <uuid>UUID</uuid>
  <memory unit='KiB'>131072</memory>
  <vcpu placement='static'>1</vcpu>
  <metadata><nova:instance xmlns:nova='http://openstack.org/xmlns/libvirt/nova/1.1'><nova:name>web</nova:name></nova:instance></metadata>
  <sysinfo type='smbios'><system><entry name='manufacturer'>OpenStack Foundation</entry><entry name='uuid'>UUID</entry></system></sysinfo>
  <memoryBacking><hugepages><page size='2048' unit='KiB'/></hugepages></memoryBacking>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
    <smbios mode='sysinfo'/>
  </os>
  <features><acpi/><apic/></features>
  <devices>
    <emulator>/usr/libexec/qemu-kvm</emulator>
    <disk type='network' device='disk'><driver name='qemu' type='raw' cache='writeback'/><auth username='cinder'><secret type='ceph' uuid='457eb676-33da-42ec-9a8c-9293d545c337'/></auth><source protocol='rbd' name='volumes/volume-1'><host name='10.20.0.2' port='6789'/></source><target dev='vda' bus='virtio'/><encryption format='luks'><secret type='passphrase' uuid='0a81f5b2-8403-7b23-c8d6-21ccc2f80d6f'/></encryption></disk>
    <interface type='bridge'><mac address='52:54:00:6b:3c:58'/><source bridge='BRIDGE'/><model type='virtio'/><virtualport type='openvswitch'><parameters interfaceid='09b11c53-8b5c-4eeb-8f00-d84eaa0aaa4f'/></virtualport></interface>
    <serial type='pty'><log file='/var/lib/nova/instances/5f3c/console.log' append='off'/></serial><console type='pty'><log file='/var/lib/nova/instances/5f3c/console.log' append='off'/></console>
    <channel type='unix'><source mode='bind' path='/var/lib/nova/qemu/org.qemu.guest_agent.0.instance-2b.sock'/><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
    <graphics type='vnc' port='-1' autoport='yes' listen='10.20.0.31'><listen type='address' address='10.20.0.31'/></graphics>
  </devices>
</domain>
