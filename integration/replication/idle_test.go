package replication

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestIdleDataset counts the requests of two nodes for 10 minutes, and then orders a run on the node that is not the owner.
func TestIdleDataset(t *testing.T) {
	tier.Soak(t, 11*time.Minute)
	server := storetest.StartServer(t)
	source, target := server.Settings(t, "source"), server.Settings(t, "target")
	var reads, writes atomic.Int64
	target.Endpoint = server.Guarded(t, func(r *http.Request) bool {
		if r.Method == http.MethodGet || r.Method == http.MethodHead {
			reads.Add(1)
		} else {
			writes.Add(1)
		}
		return true
	})
	writeObjects(t, openBucket(t, source), 0)
	var n *node
	for _, name := range []string{"edge-a1", "edge-b1"} {
		n = newNode(t, name, source, target, "")
		n.configure(name, bucket(source), bucket(target), "to: target, incremental: 24h")
		n.Start()
		n.shows("a released lease", func(all []status) bool { return len(all) == 1 && all[0].Idle })
	}
	reads.Store(0)
	writes.Store(0)
	time.Sleep(10 * time.Minute)
	const perDay = 144
	written := writes.Load() * perDay
	t.Logf("%d writes and %d reads a day", written, reads.Load()*perDay)
	if written > 500 {
		t.Error("expected at most 500 writes")
	}
	ordered := time.Now()
	n.pharos("replication", "run", "all")
	s := n.until("the ordered run", func(s status) bool { return s.Started.After(ordered) })
	t.Logf("%s started the run after %v", s.Owner, s.Started.Sub(ordered))
	if s.Started.Sub(ordered) > 10*time.Second {
		t.Error("expected at most 10 s")
	}
	out, _ := n.Command("replication", "status", "all").CombinedOutput()
	t.Logf("%s", out)
}
