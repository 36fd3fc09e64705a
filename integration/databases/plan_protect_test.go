package databases

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/scloudstack/pharos/integration/testkit"
)

// begin starts a planned run, and returns a function that waits for its end.
func (c *cluster) begin(site, kind string) (wait func()) {
	ended := make(chan error, 1)
	go func() {
		_, err := c.pharos(site, "", kind, "to-remote", "--reason", "CHG-1")
		ended <- err
	}()
	return func() {
		c.t.Helper()
		if err := <-ended; err != nil {
			c.t.Fatal(err)
		}
	}
}

// protecting waits until the last run names a problem in its last step.
func (c *cluster) protecting(problem string) {
	c.t.Helper()
	testkit.Eventually(c.t, func() error {
		r, err := c.lastRun(observer)
		if err == nil && (r.ended() || r.Step != "protect" || !strings.Contains(r.Problem, problem)) {
			err = fmt.Errorf("found %+v, expected step protect with the problem %q", r, problem)
		}
		return err
	})
}

// disturbMariaDB changes the password for replication in the files of the administrators. The run must name the problem
// instead of copying servers, and continue after the repair.
func (e engineOfPlan) disturbMariaDB(c *cluster) (repair func()) {
	change := func(from, to string) {
		e.t.Helper()
		for _, site := range sites {
			file := filepath.Join(c.dir, addresses[site]+"-admin.dsn")
			text, err := os.ReadFile(file)
			err = errors.Join(err, os.WriteFile(file, []byte(strings.Replace(string(text), from, to, 1)), 0o600))
			if err != nil {
				e.t.Fatal(err)
			}
		}
	}
	change("'secret'", "'wrong'")
	return func() {
		c.protecting("Access denied for user 'replicator'")
		change("'wrong'", "'secret'")
	}
}

// disturbPostgreSQL delays the rebuild of the former primary, and disconnects city-b meanwhile. The run must connect it before
// the rebuild ends.
func (e engineOfPlan) disturbPostgreSQL(c *cluster) (repair func()) {
	c.touch("slow")
	return func() {
		c.protecting("rebuild in progress")
		e.sql("city-b", e.statements.breakReplication)
		testkit.Eventually(e.t, func() error {
			conninfo := e.sql("city-b", "SELECT setting FROM pg_file_settings WHERE name = 'primary_conninfo' ORDER BY seqno DESC LIMIT 1")
			if strings.Contains(conninfo, "10.1.0.99") {
				return fmt.Errorf("city-b still replicates with %q", conninfo)
			}
			return nil
		})
		c.protecting("rebuild in progress")
		if err := os.Remove(filepath.Join(c.dir, "slow")); err != nil {
			e.t.Fatal(err)
		}
	}
}
