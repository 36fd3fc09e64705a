<!-- oVirt: a logical volume, a lease, sockets of VDSM, and the UEFI of Red Hat. -->
<domain type='qemu'>
  <name>ovirt</name>
  <uuid>UUID</uuid>
  <memory unit='KiB'>131072</memory>
  <vcpu placement='static'>1</vcpu>
  <seclabel type='dynamic' model='selinux' relabel='yes'/>
  <os>
    <type arch='x86_64' machine='q35'>hvm</type>
    <loader readonly='yes' type='pflash'>/usr/share/edk2/ovmf/OVMF_CODE.cc.fd</loader>
    <nvram template='/usr/share/edk2/ovmf/OVMF_VARS.fd'>/var/lib/libvirt/qemu/nvram/guest_VARS.fd</nvram>
  </os>
  <features><acpi/><apic/></features>
  <devices>
    <emulator>/usr/libexec/qemu-kvm</emulator>
    <disk type='block' device='disk'><driver name='qemu' type='qcow2' cache='writeback'/><source dev='/rhev/data-center/mnt/blockSD/1b/images/2c/3d'><seclabel model='dac' relabel='no'/></source><target dev='vda' bus='virtio'/><serial>2c</serial><boot order='1'/></disk>
    <interface type='bridge'><mac address='52:54:00:6b:3c:58'/><source bridge='BRIDGE'/><model type='virtio'/><filterref filter='vdsm-no-mac-spoofing'/><link state='up'/></interface>
    <serial type='unix'><source mode='bind' path='/var/run/ovirt-vmconsole-console/7e.sock'/></serial>
    <channel type='unix'><source mode='bind' path='/var/lib/vdsm/channels/7e.org.qemu.guest_agent.0'/><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
    <lease><lockspace>1b</lockspace><key>7e</key><target path='/dev/1b/xleases' offset='3145728'/></lease>
    <rng model='virtio'><backend model='random'>/dev/hwrng</backend></rng>
    <graphics type='vnc' port='-1' autoport='yes' listen='10.20.0.31'><listen type='address' address='10.20.0.31'/></graphics>
  </devices>
</domain>
