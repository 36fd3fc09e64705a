package databases

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const servicesWithNeeds = `
services:
  shop: {names: [shop.example.], steer: failover, needs: {databases: [orders0]}, check: {tcp: {port: 53}}, endpoints: [{site: city-a, address: 192.0.2.1, check_address: 127.0.0.1}]}
  store: {names: [store.example.], steer: failover, needs: {databases: [stock0]}, check: {tcp: {port: 53}}, endpoints: [{site: city-a, address: 192.0.2.2, check_address: 127.0.0.1}]}
`

// TestVerdictFollowsWrites blocks the writes of databases without automatic failover, while the health checks succeed.
func TestVerdictFollowsWrites(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	n := newNetwork(t)
	p, m := newPostgres(t, n), newMariaDB(t, n)
	disk := filepath.Join(m.dir, "city-a")
	if err := errors.Join(os.Mkdir(disk, 0o700), syscall.Mount("tmpfs", disk, "tmpfs", 0, fmt.Sprintf("size=200m,uid=%d", m.owner.Uid))); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	orders := &subject{servers: p.servers, engine: p, insert: "INSERT INTO t DEFAULT VALUES"}
	stock := &subject{servers: m.servers, engine: m, insert: "INSERT INTO shop.t VALUES ()"}
	for _, s := range []*subject{orders, stock} {
		s.create()
		s.write()
		t.Cleanup(func() { s.stop() })
	}
	e := startNode(t, n, p.dir, m.dir, servicesWithNeeds)
	shows := func(text string) {
		t.Helper()
		began := time.Now()
		testkit.Eventually(t, func() error {
			out, err := e.Run("status", "--verbose")
			if err == nil && !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
				err = fmt.Errorf("found no %q in the status:\n%s", text, out)
			}
			return err
		})
		t.Logf("after %.1f s: %s", time.Since(began).Seconds(), text)
	}
	const up, hang = "All 2 services are up", "stock0 accepts no writes: commits hang on the primary at city-a"
	shows(up)
	for _, s := range []*subject{orders, stock} {
		s.freeze("city-a")
		shows("accepts no writes: the primary at city-a does not respond")
		s.signal(syscall.SIGCONT)
		shows(up)
	}
	p.sql("city-a", "ALTER SYSTEM SET synchronous_standby_names = 'none'; SELECT pg_reload_conf();")
	shows("orders0 accepts no writes: the primary at city-a waits for a synchronous replica")
	p.sql("city-a", requireOne)
	shows(up)

	m.sql("city-a", "SET GLOBAL rpl_semi_sync_master_timeout = 3600000")
	stock.freeze("city-b")
	shows(hang)
	stock.signal(syscall.SIGCONT)
	shows(up)
	m.sql("city-a", "SET GLOBAL read_only = 1")
	shows("stock0 accepts no writes: the primary at city-a is read-only")
	m.sql("city-a", "SET GLOBAL read_only = 0")
	shows(up)
	locked := make(chan struct{})
	go func() {
		defer close(locked)
		_, _ = m.try("city-a", "FLUSH TABLES WITH READ LOCK; DO sleep(8)") // the status shows a failure
	}()
	shows(hang)
	<-locked
	shows(up)
	_ = os.WriteFile(filepath.Join(disk, "filler"), make([]byte, 200<<20), 0o600) // fails when the disk is full
	shows(hang)
}
