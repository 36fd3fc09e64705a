package databases

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// warns waits until the doctor and the dry run have all of some texts or none, and no failure.
func (c *cluster) warns(named bool, texts ...string) {
	c.t.Helper()
	for _, command := range []string{"doctor databases", "switchover to-remote --dry-run"} {
		testkit.Eventually(c.t, func() error {
			out, err := c.nodes[owner].Run(strings.Fields(command)...)
			for _, text := range texts {
				if err != nil || strings.Contains(strings.Join(strings.Fields(out), " "), text) != named {
					return fmt.Errorf("%s: found %v, expected no failure, and %q: %t\n%s", command, err, text, named, out)
				}
			}
			return nil
		})
	}
}

// TestOtherAccessRulesAreNamed admits an application only at the primary. Replication does not carry pg_hba.conf.
func TestOtherAccessRulesAreNamed(t *testing.T) {
	tier.Soak(t, 20*time.Second)
	e := createPostgreSQLPlan(t)
	admit := func(site, network string) {
		e.run(site, "sh", "-c", "echo host shop shop "+network+" scram-sha-256 >>"+site+"/pg_hba.conf")
	}
	admit("city-a", "2001:db8::9/128")
	c := startCluster(t, e.network, e.name, e.dsn)
	c.warns(true, "may reject clients that city-a admits (host shop shop 2001:db8::9/128 scram-sha-256)")
	for _, site := range sites {
		admit(site, "2001:db8::/32")
	}
	c.warns(false, "pg_hba.conf")
}

// TestMissingExtensionsAreNamed has an extension that no host has, and a library that only the primary loads.
func TestMissingExtensionsAreNamed(t *testing.T) {
	tier.Soak(t, 20*time.Second)
	e := createPostgreSQLPlan(t)
	e.sql("city-a", "\\c shop\nCREATE EXTENSION hstore; CREATE EXTENSION citext; UPDATE pg_extension SET extname = 'gone' WHERE extname = 'hstore'")
	postgres{e.servers, testkit.PostgreSQL(t) + "/"}.restartWith("city-a", "shared_preload_libraries = auto_explain")
	c := startCluster(t, e.network, e.name, e.dsn)
	c.warns(true, "10.1.0.3 lacks extensions of database shop (gone)", "lacks modules that city-a has (auto_explain in shared_preload_libraries)")
	c.warns(false, "citext")
}

// TestMissingPluginsAreNamed installs a plugin at the primary. Replication does not carry that statement.
func TestMissingPluginsAreNamed(t *testing.T) {
	tier.Soak(t, 20*time.Second)
	e := createMariaDBPlan(t)
	const install = "INSTALL SONAME 'auth_ed25519'"
	e.sql("city-a", install+"; INSTALL SONAME 'server_audit'") // no data needs the latter
	c := startCluster(t, e.network, e.name, e.dsn)
	c.warns(true, "lacks modules that city-a has (plugin auth_ed25519.so)")
	for _, site := range sites[1:] {
		e.sql(site, install)
	}
	c.warns(false, "lacks modules")
}
