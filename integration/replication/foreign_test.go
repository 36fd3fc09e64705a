package replication

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestUploadsAtTheTarget lets a service write to the copy while the node is down. When the node returns, it keeps these
// objects, and the command of its alarm brings them to the former source.
func TestUploadsAtTheTarget(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server := storetest.StartServer(t)
	source, target := server.Settings(t, "source"), server.Settings(t, "target")
	here, there := openBucket(t, source), openBucket(t, target)
	n := newNode(t, "edge-a1", source, target, "")
	storetest.Put(t, here, "changed", "before")
	settled := time.Now().Add(3 * time.Second) // clocks can differ by 2 s: a younger object may be a change that was not copied
	n.Start()
	n.until("a run long after the write", func(s status) bool { return s.CompleteTo.After(settled) })
	n.Stop(timeout) // it releases its lease

	storetest.Put(t, there, "changed", "after the failover")
	storetest.Put(t, there, "upload", "after the failover")
	n.Start()
	const command = "pharos replication reverse all --from target"
	n.until("the alarm "+command, func(status) bool {
		out, _ := n.Run("status") // it fails if there are problems
		return strings.Contains(out, command)
	})
	n.pharos(strings.Fields(command)[1:]...)
	s := n.until("a copy in the other direction", func(s status) bool { return s.Source == "target" && s.State == "in sync" })

	if got := storetest.Content(t, there, "changed") + ", " + storetest.Content(t, there, "upload"); got != "after the failover, after the failover" {
		t.Errorf("the target has %q", got)
	}
	if got := storetest.Content(t, here, "changed") + ", " + storetest.Content(t, here, "upload"); got != "after the failover, after the failover" {
		t.Errorf("the former source has %q, and keeps %v", got, s.Kept)
	}
}
