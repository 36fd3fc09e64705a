package databases

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

// testHalfRebuilt loses the primary while only the remote replica has its last commits. The owner of that
// replica's rebuild is killed when the server is stopped. Another owner must finish the rebuild.
func testHalfRebuilt(t *testing.T, e engineOfPlan) {
	var calls atomic.Int32
	rebuild, interrupted := e.rebuild, make(chan struct{})
	e.rebuild = func(site, primary string) error {
		if site != "remote" || calls.Add(1) > 1 {
			return rebuild(site, primary)
		}
		select {
		case <-interrupted:
		case <-t.Context().Done():
		}
		return errors.New("interrupted")
	}
	p := startPair(t, e, pairConfig)
	p.awaitWrites("city-a", cities...)
	logs, began := p.watchLogs(), time.Now()
	connect := p.drop("city-b", "ip saddr 10.1.0."+addresses["city-a"])
	time.Sleep(500 * time.Millisecond) // commits wait, and reach only the remote replica
	start := p.kill("city-a")
	p.awaitWrites("city-b", "city-b")
	connect() // earlier, the kernel at city-a would still deliver the commits

	owner := logs.owner("rebuilding a member")
	testkit.Until(t, "the program runs", func() bool { return calls.Load() == 1 })
	p.nodes[owner].Kill()
	p.kill("remote")
	close(interrupted)
	testkit.Until(t, "another owner runs the program", func() bool { return calls.Load() > 1 })
	p.nodes[owner].Start()
	start()
	p.awaitSync()
	if n := calls.Load(); n != 2 {
		t.Errorf("found %d rebuilds of the remote replica, expected 2", n)
	}
	p.checkFence("city-a", began)
	p.checkRows()
}
