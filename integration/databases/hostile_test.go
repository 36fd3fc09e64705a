package databases

import (
	"testing"

	"github.com/scloudstack/pharos/database"
)

// TestHostileAccount gives the account of an application the means to prepare a trap for the
// administrator: names of databases, and functions that hide those of the server (CVE-2018-1058).
func TestHostileAccount(t *testing.T) {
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
}
