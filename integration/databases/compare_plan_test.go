package databases

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// startComparingCluster starts nodes whose plan compares, with the documented account.
func startComparingCluster(t *testing.T, e engineOfPlan) *cluster {
	t.Helper()
	account, err := os.ReadFile("../../deploy/databases/" + e.name + "-compare.sql")
	if err != nil {
		t.Fatal(err)
	}
	e.sql("city-a", string(account))
	c := newCluster(t, e.network)
	c.setHook("start", "")
	c.setHook("fence", "")
	edits := []string{"ENGINE", e.name, "rto: 1m", "compare: true"}
	for _, site := range sites {
		file := addresses[site] + "-compare.dsn"
		monitor, _ := e.dsn(site)
		testkit.WriteFiles(t, c.dir, map[string]string{file: strings.Replace(monitor, "pharos", "pharos_compare", 1)})
		edits = append(edits, addresses[site]+"-admin.dsn", addresses[site]+"-admin.dsn, compare_dsn_file: "+file)
		c.serveApplication(site, http.StatusOK)
		if err := os.MkdirAll(c.photos(site), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	c.configure(strings.NewReplacer(edits...).Replace(planConfig), e.dsn)
	c.startNodes()
	c.rebuildMembers(e.rebuild)
	c.ready("city-a", "switchover")
	return c
}

// TestCompareInPlan moves a database there and back with comparisons, after a difference has prevented that.
func TestCompareInPlan(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	for name, create := range map[string]func(*testing.T) engineOfPlan{"mariadb": createMariaDBPlan, "postgresql": createPostgreSQLPlan} {
		t.Run(name, func(t *testing.T) {
			e := create(t)
			c := startComparingCluster(t, e)
			if name == "mariadb" {
				e.sql("remote", "SET sql_log_bin = 0; INSERT INTO shop.acknowledged VALUES ('errant')")
				for _, flag := range []string{"--dry-run", "--reason=CHG-1"} {
					out, err := c.pharos("city-a", "", "switchover", "to-remote", flag)
					t.Log(out)
					if err == nil || !strings.Contains(out, "orders at remote differs from its primary in shop.acknowledged") {
						t.Errorf("%s: found %v, expected the difference", flag, err)
					}
				}
				out, _ := c.pharos("city-a", "", "failover", "to-remote", "--dry-run") // a primary that works is an obstacle
				t.Log(out)
				if !strings.Contains(out, "Dry run.") || strings.Contains(out, "compar") {
					t.Error("expected the dry run of a failover without a comparison")
				}
				e.sql("remote", "SET sql_log_bin = 0; DELETE FROM shop.acknowledged")
			}
			l := startLoad(t, "row", 4, e.followDNS())
			for _, kind := range []string{"switchover", "failback"} {
				c.ready("city-a", kind)
				c.must("city-a", "", kind, "to-remote", "--reason", "CHG-2")
			}
			c.ready("city-a", "switchover")
			c.must("city-a", "", "databases", "compare", "orders")
			l.stop()
		})
	}
}
