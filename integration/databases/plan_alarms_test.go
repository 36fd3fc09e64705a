package databases

import (
	"fmt"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

// alarm waits until the status at the remote site has a text, or no longer has it.
func (c *cluster) alarm(raised bool, text string) {
	c.t.Helper()
	testkit.Eventually(c.t, func() error {
		out, err := c.pharos("remote", "", "status", "--verbose")
		if out == "" || strings.Contains(strings.Join(strings.Fields(out), " "), text) != raised {
			return fmt.Errorf("expected the alarm %q: %t, found %v\n%s", text, raised, err, out)
		}
		return nil
	})
}

// testAlarms causes the states of servers that endanger the data outside a run.
func testAlarms(t *testing.T, c *cluster, e engineOfPlan) {
	map[string]func(*testing.T, *cluster, engineOfPlan){"postgresql": testFullPrimaryReturns, "mariadb": testErrantAndClosed}[e.name](t, c, e)
}

// testFullPrimaryReturns starts a replaced primary whose only connection an application has taken.
func testFullPrimaryReturns(t *testing.T, c *cluster, e engineOfPlan) {
	const text = "orders runs at remote, but writes at city-a can't be blocked"
	e.sql("city-a", e.asynchronous+"; ALTER SYSTEM SET superuser_reserved_connections = 99") // of 100, after a restart
	e.loseSites(c, 0)
	e.start("city-a")
	application := e.at("city-a")(0)
	defer application.close()
	testkit.Eventually(t, func() error { return application.insert(t.Context(), "returned") })
	for network := range networks {
		e.network.plug("city-a", network)
	}
	c.alarm(true, text)
	c.alarm(true, "run systemctl stop postgresql on its host")
	e.killServer("city-a")
	c.alarm(false, text)
}

// testErrantAndClosed replaces a replica with an errant transaction by a dump, promotes it, and closes it.
func testErrantAndClosed(t *testing.T, c *cluster, e engineOfPlan) {
	const errant, closed = "orders at remote has transactions that city-a lacks", "no reachable member accepts writes"
	c.ready("remote", "switchover")
	e.sql("remote", "SET gtid_domain_id = 7; INSERT INTO shop.acknowledged VALUES ('errant')")
	c.alarm(true, errant)
	c.dryRun(false, errant)

	e.run("city-a", "mariadb-dump", "--no-defaults", "-S", "city-a.sock", "-u", "root", "--master-data", "--gtid", "--result-file=dump.sql", "--databases", "shop")
	e.sql("remote", "STOP SLAVE; RESET MASTER; SET sql_log_bin = 0;\nsource dump.sql\nSTART SLAVE")
	c.alarm(false, errant)
	c.ready("remote", "switchover")
	if out := c.must("remote", "", "switchover", "to-remote", "--reason", "CHG-1"); !strings.Contains(out, "Data loss: none") {
		t.Error("expected no loss")
	}
	c.ready("city-a", "failback")
	e.lostNothing()

	e.sql("remote", "SET GLOBAL read_only = 1")
	c.alarm(true, closed)
	e.sql("remote", "SET GLOBAL read_only = 0")
	c.alarm(false, closed)
}
