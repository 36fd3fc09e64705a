package databases

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

func TestPostgreSQLRestore(t *testing.T) { testRestore(t, "postgresql", restorablePostgreSQL) }
func TestMariaDBRestore(t *testing.T)    { testRestore(t, "mariadb", restorableMariaDB) }

// shortRestore is the only scenario that also runs in make test-system.
const shortRestore = "postgresql/no-replica"

// testRestore runs the plans that restore a database. Each scenario has its own network, servers and nodes.
func testRestore(t *testing.T, engine string, create func(t *testing.T) restorable) {
	t.Parallel()
	for name, test := range map[string]func(*testing.T, restorable){
		"no-replica": testNoReplica, "sites-lost": testRestoreAfterLoss, "repair": testRepair, "repair-pair": testRepairPair,
		"obstacles": testObstacles,
	} {
		var options []tier.Option
		if engine+"/"+name == shortRestore {
			options = append(options, tier.AlsoSystem)
		}
		t.Run(name, func(t *testing.T) {
			tier.Soak(t, 90*time.Second, options...)
			test(t, create(t))
		})
	}
}

// testNoReplica has only one server at a time. It is destroyed, restored at the remote site, and in the long form
// restored again at home.
func testNoReplica(t *testing.T, e restorable) {
	r := startRestoring(t, e, strings.ReplaceAll(restoreConfig, " CITY", ", replica: false"), "city-b", "remote")
	members := startChecker(t, e.engineOfPlan, "checker")
	r.write("at-home")
	r.awaitStored()
	r.destroy("city-a")
	r.execute("remote", "failover", "to-remote")
	r.write("at-remote")
	r.expectRows("remote")
	members.check()
	if !tier.Long() {
		return
	}

	r.awaitDone()
	writes := startLoad(t, "checker-load", 2, e.followDNS())
	writes.more(t)
	if out := r.execute("city-a", "failback", "to-remote"); !strings.Contains(out, "Data loss: none") {
		t.Errorf("expected no loss, found\n%s", out)
	}
	r.awaitDone()
	writes.more(t)
	writes.stop()
	r.expectRows("city-a")
	if err := writes.missing(e.rows("city-a")); err != nil {
		t.Error(err)
	}
	members.check()
	r.expectCalm()
}

// testRestoreAfterLoss loses the nodes and the servers of both cities. They return with rows that the store lacks.
func testRestoreAfterLoss(t *testing.T, e restorable) {
	r := startRestoring(t, e, restoreConfig, "remote")
	r.write("stored")
	r.awaitStored()
	r.expectCalm()
	for _, site := range cities {
		r.nodes[site].Kill()
	}
	// It lasts until the cities return: the kernel would still deliver the last packets of a killed server.
	e.network.unplug("remote", "replicas")
	if err := e.at("city-a")(0).insertOnce(t, "lost"); err != nil {
		t.Fatal(err)
	}
	for _, site := range cities {
		r.kill(site)
	}
	testkit.Eventually(t, func() error { // until the quorum is lost
		out, _ := r.pharos("remote", "", "failover", "to-remote", "--dry-run")
		return testkit.True("that the cities are declared lost", func() bool { return strings.Contains(out, "declares") })()
	})
	r.execute("remote", "failover", "to-remote")
	r.write("at-remote")
	r.expectRows("remote")

	e.network.plug("remote", "replicas")
	for _, site := range cities {
		e.start(site)
		r.nodes[site].Start()
	}
	r.expectRows(cities...)
	for _, site := range cities {
		r.must("remote", "yes\n", "site", "readmit", site, "--reason", "INC-12")
	}
	members := startChecker(t, e.engineOfPlan, "checker")
	r.awaitReplicas(cities...)
	if out := r.execute("city-a", "failback", "to-remote"); strings.Contains(out, "restored") {
		t.Errorf("expected the promotion of a replica, found\n%s", out)
	}
	r.awaitDone()
	r.write("at-home")
	r.expectRows(cities...)
	members.check()
	r.expectCalm()
}

// insertOnce writes a row, and closes the client.
func (c client) insertOnce(t *testing.T, row string) error {
	defer c.close()
	return c.insert(t.Context(), row)
}

// testRepair returns to an earlier time in place, and then to a time that the first run has abandoned.
func testRepair(t *testing.T, e restorable) {
	r := startRestoring(t, e, restoreConfig, "remote")
	r.repairTwice()
	r.expectCalm()
}

// testRepairPair does that with automatic failover, which must leave the database alone, and work again afterwards.
func testRepairPair(t *testing.T, e restorable) {
	r := startRestoring(t, e, strings.Replace(restoreConfig, "    rpo: 5s\n", "    rpo: 5s\n    failover: {}\n", 1), "remote")
	p := &pair{cluster: r.cluster}
	p.awaitSync()
	r.repairTwice()
	if primary, promotions := p.awaitSync(); primary != "city-a" || promotions > 0 {
		t.Fatalf("found the primary at %s after %d promotions, expected none", primary, promotions)
	}
	r.expectCalm()
	r.kill("city-a")
	r.write("promoted")
	r.expectRows("city-b")
}

func (r *restoring) repairTwice() {
	r.t.Helper()
	members := startChecker(r.t, r.servers.engineOfPlan, "checker")
	defer members.stop()
	first := r.write("first")
	second := r.write("second")
	r.write("damage")
	r.awaitStored()
	for i, at := range []time.Time{first, second} {
		r.execute("city-a", "restore", "--plan", "repair", "--at", at.UTC().Format(time.RFC3339))
		r.awaitDone()
		r.written = []string{"first", "second"}[:i+1]
		r.write("after-" + at.Format(time.TimeOnly))
		r.expectRows(cities...)
		if !members.until("city-b").IsZero() {
			r.t.Error("the replica has accepted writes")
		}
		if former, _ := filepath.Glob(r.servers.dir + "/city-a.before-repair-*"); len(former) != i+1 {
			r.t.Errorf("found the former data %q, expected %d directories", former, i+1)
		}
	}
}
