package doctor

import (
	"os"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/internal/config"
)

// pairOf returns a node with the roles probe and plan, on whose host the credentials of a pair are missing.
func pairOf(t *testing.T, subject string) Input {
	login := database.Login{File: t.TempDir() + "/missing"}
	s := &config.Settings{}
	s.Node.Roles.Probe, s.Node.Roles.Plan = true, true
	s.Databases.Databases = []database.Config{{
		Name: "shopdb", Engine: database.PostgreSQL, Failover: &database.Failover{}, Rebuild: []string{"/bin/sh", "rebuild-postgresql"},
		Members: []database.Member{{Site: "a", Monitor: login, Admin: login}, {Site: "b", Monitor: login, Admin: login}},
	}}
	return Input{Settings: s, Subjects: []string{subject}, Timeout: time.Minute}
}

func TestRebuildIsNotCalledByDefault(t *testing.T) {
	found := Run(t.Context(), pairOf(t, "rebuild")).Findings
	if len(found) != 2 || found[0].Result != OK || found[1].Text != "the program was not called" {
		t.Errorf("found %+v, expected that the program is installed and not called", found)
	}
}

func TestMissingAccountsAreFailures(t *testing.T) {
	in := pairOf(t, "databases")
	in.Settings.Node.Roles.Plan = false
	if r := Run(t.Context(), in); r.Good {
		t.Errorf("found %+v, expected a failure without the account monitor", r.Findings)
	}
}

func TestUnreachableServerAndMissingCredentialsFail(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.write("east.dsn", "postgres://monitor:secret@127.0.0.1:$PORT/shop")
	in := f.load(single("probe") + `
databases:
  shopdb: {engine: postgresql, members: [{site: east, dsn_file: east.dsn}, {site: west, dsn_file: west.dsn}]}`)
	expect(t, in, "databases",
		row{"shopdb at east", Failed, "...connection refused...", "run ... on its host, let the server listen on that address, ..."},
		row{"shopdb at west (monitor)", Failed, "...west.dsn...", "install the file that pharos databases setup shopdb writes for this node"},
		row{"shopdb", NotTested, "the primary is unknown: ...connection refused...west.dsn...", ""})
}

// The DSN of a MariaDB administrator has a second line if the file has the account for replication.
func TestPrimaryIsSoughtWithTheAccountOfAnAdministrator(t *testing.T) {
	t.Parallel()
	file := t.TempDir() + "/shopdb.credentials"
	if err := os.WriteFile(file, []byte("admin pharos_admin secret\nreplication replicator secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	in := pairOf(t, "databases")
	in.Settings.Node.Roles.Probe = false
	db := &in.Settings.Databases.Databases[0]
	db.Engine = database.MariaDB
	db.Members = []database.Member{{Site: "a", Admin: database.Login{File: file, Address: "127.0.0.1:1", Purpose: database.Admin}}}
	expect(t, in, "databases",
		row{"shopdb at a", Failed, "...connection refused...", "..."},
		row{"shopdb", NotTested, "the primary is unknown: ...connection refused...", ""})
}
