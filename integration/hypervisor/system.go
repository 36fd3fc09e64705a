package hypervisor

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

// system reports whether the hypervisors are as in production: libvirtd runs as root, and QEMU as a user of its own.
// PHAROS_LIBVIRT=system selects that.
var system = os.Getenv("PHAROS_LIBVIRT") == "system"

const qemuID = "64055" // of the user and the group libvirt-qemu in Debian

// systemScript runs in a mount namespace. libvirtd gets folders and users of its own there, and sees no control groups.
// It sees no KVM either: if only root can use that, libvirtd probes QEMU again for each request.
const systemScript = `guest=$1
umount --lazy /sys/fs/cgroup
if grep -q cgroup /proc/mounts; then exit 1; fi
mkdir -p "./$guest" var/lib var/log dev
for file in passwd group; do cp /etc/$file .; done
echo libvirt-qemu:x:` + qemuID + `:` + qemuID + `::/:/bin/false >>passwd
echo libvirt-qemu:x:` + qemuID + `: >>group
for file in passwd group; do mount --bind $file /etc/$file; done
mount --bind "$guest" "./$guest"
mount -t tmpfs dev dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/net /dev/ptmx dev
mkdir dev/pts
mount --bind /dev/pts dev/pts
umount --lazy /dev
mount --rbind dev /dev
mount --rbind var /var
mount --bind run /run
mount --bind config/libvirt /etc/libvirt
exec /usr/sbin/libvirtd`

// systemSettings let User connect without polkit.
const systemSettings = "auth_unix_rw = \"none\"\nunix_sock_rw_perms = \"0777\"\n"

func systemDaemon(t testing.TB) *exec.Cmd {
	return exec.Command("unshare", "--mount", "--propagation", "private", "sh", "-ec", systemScript, "sh", guestFolder)
}

// Admit makes a node run as User, with no more rights than the systemd unit and its drop-in machines.conf give it.
func Admit(t testing.TB, n *testkit.Node) {
	t.Helper()
	n.Wrapper = AsUser()
	if !system {
		return
	}
	must(t, os.MkdirAll(n.DataDir, 0o751))
	n.Wrapper = []string{"sh", "-c", fmt.Sprintf(`umask 077; exec setpriv --reuid %s --regid %[1]s --groups %s `+
		`--inh-caps +dac_read_search --ambient-caps +dac_read_search --no-new-privs "$@"`, User, qemuID), "sh"}
}
