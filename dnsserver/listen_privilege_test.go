package dnsserver

import (
	"net/netip"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestPort53WithoutCapability checks that the error for a privileged port names the missing capability.
func TestPort53WithoutCapability(t *testing.T) {
	tier.System(t)
	failed := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine, because it has lost its capabilities
		if os.Geteuid() == 0 {
			if err := unix.Unshare(unix.CLONE_NEWNET); err != nil { // containers may open privileged ports to everyone
				failed <- err
				return
			}
		}
		var none [2]unix.CapUserData
		if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
			failed <- err
			return
		}
		_, err := listenTCP(netip.MustParseAddrPort("127.0.0.1:53"), true)
		failed <- err
	}()
	if err := <-failed; err == nil || !strings.Contains(err.Error(), "need the capability CAP_NET_BIND_SERVICE: run 'sudo setcap") {
		t.Errorf("found the error %v, expected the missing capability", err)
	}
}
