package replication

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/scloudstack/pharos/store/storetest"
)

// TestUploadsAtTheTarget lets a service write to the copy while the node is down. When the node returns, it keeps these
// objects, and the command of its alarm brings them to the former source.
func TestUploadsAtTheTarget(t *testing.T) {
	t.Parallel()
	server := storetest.StartServer(t)
	source, target := server.Settings(t, "source"), server.Settings(t, "target")
	here, there := openBucket(t, source), openBucket(t, target)
	n := newNode(t, "edge-a1", source, target, "")
	storetest.Put(t, here, "changed", "before")
	n.start()
	n.complete()
	n.signal(syscall.SIGTERM) // it releases its lease
	_ = n.cmd.Wait()

	storetest.Put(t, there, "changed", "after the failover")
	storetest.Put(t, there, "upload", "after the failover")
	n.start()
	const command = "pharos replication reverse all --from target"
	n.until("the alarm "+command, func(status) bool {
		out, _ := exec.Command("../../bin/pharos", "status", "--data-dir", n.dir).CombinedOutput() // it fails if there are problems
		return strings.Contains(string(out), command)
	})
	n.pharos(strings.Fields(command)[1:]...)
	s := n.until("a copy in the other direction", func(s status) bool { return s.Source == "target" && s.State == "in sync" })

	if got := storetest.Content(t, there, "changed") + ", " + storetest.Content(t, there, "upload"); got != "after the failover, after the failover" {
		t.Errorf("the target has %q", got)
	}
	if got := storetest.Content(t, here, "upload"); got != "after the failover" {
		t.Errorf("the former source has %q, and keeps %v", got, s.Kept)
	}
}
