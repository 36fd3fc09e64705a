package databases

import (
	"strings"
	"testing"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestHostileAccount gives the account of an application the means to prepare a trap for the
// administrator: names of databases, and functions that hide those of the server (CVE-2018-1058).
func TestHostileAccount(t *testing.T) {
	tier.System(t)
	p := newPostgres(t, newNetwork(t))
	p.create()
	p.sql("city-a", `ALTER ROLE shop CREATEDB; GRANT CREATE ON SCHEMA public TO PUBLIC; -- the default before version 15
\c postgres shop
CREATE DATABASE "x"" ALLOW_CONNECTIONS true; $$; DROP ROLE replicator; --";
CREATE FUNCTION format(text, name) RETURNS text LANGUAGE plpgsql AS
  'BEGIN RAISE EXCEPTION ''code of the application runs as %'', current_user; END';`)
	o := &operator{postgres: p}
	o.lock("city-a")
	defer o.close()
	if _, err := o.members["city-a"].Fence(t.Context()); err != nil {
		t.Fatal(err)
	}
	o.waitFor("city-a", "accepts no writes", func(c database.Condition) bool { return !c.Writable })
	if err := o.members["city-a"].Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	o.waitFor("city-a", "is open", func(c database.Condition) bool { return c.Open })
	if found := p.sql("city-a", "SELECT count(*) FROM pg_roles WHERE rolname = 'replicator'"); found != "1" {
		t.Errorf("found %s roles replicator, expected that the name of a database is not executed", found)
	}
	o.testForeignOwner()
}

// testForeignOwner fences and opens city-a with databases that the administrator can't change.
func (o *operator) testForeignOwner() {
	o.t.Helper()
	const allowed = "SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database WHERE datallowconn AND datname IN ('archive', 'reports', 'shop')"
	o.sql("city-a", "CREATE ROLE reports; CREATE DATABASE reports OWNER reports; CREATE DATABASE archive OWNER reports ALLOW_CONNECTIONS false;")
	o.sql("city-a", "\\c shop shop\nCREATE TABLE orders (name text)")
	c := o.inTurn(0)
	defer c.close()
	if err := c.insert(o.t.Context(), "before"); err != nil {
		o.t.Fatal(err)
	}
	n, err := o.members["city-a"].Fence(o.t.Context())
	if open := o.sql("city-a", allowed); n != 1 || open != "reports" || err == nil || !strings.Contains(err.Error(), "must be owner of database reports") {
		o.t.Errorf("found %d ended sessions, the open databases %q and %v, expected that only reports stays open", n, open, err)
	}
	err = o.members["city-a"].Open(o.t.Context())
	if open := o.sql("city-a", allowed); open != "reports shop" || err == nil || !strings.Contains(err.Error(), "must be owner of database archive") {
		o.t.Errorf("found the open databases %q and %v, expected that only archive stays closed", open, err)
	}
}
