<!-- virt-manager on Red Hat: Windows 11 with Secure Boot and a TPM. -->
<domain type='qemu'>
  <name>virt-manager-windows</name>
  <uuid>UUID</uuid>
  <memory unit='KiB'>131072</memory>
  <vcpu placement='static'>1</vcpu>
  <clock offset='localtime'/>
  <os firmware='efi'>
    <type arch='x86_64' machine='q35'>hvm</type>
    <firmware><feature enabled='yes' name='enrolled-keys'/><feature enabled='yes' name='secure-boot'/></firmware>
    <loader readonly='yes' secure='yes' type='pflash'>/usr/share/edk2/ovmf/OVMF_CODE.secboot.fd</loader>
    <nvram template='/usr/share/edk2/ovmf/OVMF_VARS.secboot.fd'>/var/lib/libvirt/qemu/nvram/guest_VARS.fd</nvram>
  </os>
  <features><acpi/><apic/><smm state='on'/></features>
  <devices>
    <emulator>/usr/libexec/qemu-kvm</emulator>
    <disk type='file' device='disk'><driver name='qemu' type='qcow2' cache='writeback'/><source file='/var/lib/libvirt/images/guest.qcow2'/><target dev='vda' bus='virtio'/></disk>
    <interface type='bridge'><mac address='52:54:00:6b:3c:58'/><source bridge='BRIDGE'/><model type='virtio'/></interface>
    <serial type='pty'/><console type='pty'/>
    <tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm>
    <channel type='spicevmc'><target type='virtio' name='com.redhat.spice.0'/></channel>
    <graphics type='spice' autoport='yes'><listen type='address'/><image compression='off'/></graphics>
    <sound model='ich9'/><audio id='1' type='spice'/>
    <video><model type='qxl' ram='65536' vram='65536' vgamem='16384' heads='1' primary='yes'/></video>
    <controller type='usb' model='qemu-xhci' ports='15'/><redirdev bus='usb' type='spicevmc'/><input type='tablet' bus='usb'/>
  </devices>
</domain>
