package backup

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
)

// startRestored restores the database "stock", and starts the server with the printed command.
func (n *node) startRestored(args ...string) postgresql {
	n.t.Helper()
	restored := newPostgreSQL(n.t)
	out, err := n.restore("stock", append(args, "--to", filepath.Join(restored.dir, "new/data"))...)
	_, start, found := strings.Cut(out, "when it has recovered:\n")
	if err != nil || !found {
		n.t.Fatalf("%v: %s", err, out)
	}
	restored.operate(start)
	return restored
}

// addTablespace creates a tablespace in the folder spaces, with a table of the same name that has 1000 rows.
func (p postgresql) addTablespace(name string) {
	p.t.Helper()
	p.run("mkdir", "-p", "spaces/"+name)
	p.sql("CREATE TABLESPACE " + name + " LOCATION '" + p.dir + "/spaces/" + name + "'")
	p.sql("CREATE TABLE " + name + " TABLESPACE " + name + " AS SELECT generate_series(1, 1000) AS n")
}

// TestTablespaces restores tablespaces of the base backup and of the log beside the live server, which has their directories.
func TestTablespaces(t *testing.T) {
	tier.System(t)
	t.Parallel()
	live := createPostgreSQL(t)
	live.run("sh", "-c", `echo "data_directory = '$PWD/data'" >live.conf && echo "include '$PWD/live.conf'" >>data/postgresql.conf`)
	live.addTablespace("early")
	live.addTablespace("dropped")
	n := newBackupNode(t, "postgresql", live.dsn())
	n.complete()
	live.addTablespace("late")
	live.sql("INSERT INTO early SELECT * FROM dropped; DROP TABLE dropped")
	live.sql("DROP TABLESPACE dropped")
	n.complete()
	live.run(postgresBin(t)+"pg_ctl", "-D", "data", "-m", "fast", "stop")
	files := func() string {
		out, err := live.command("find", "spaces", "data", "-printf", "%p %T@\n").Output()
		if err != nil {
			t.Fatal(err)
		}
		return string(out)
	}
	before := files()

	restored := n.startRestored()
	if got := restored.sql("UPDATE early SET n = 0; UPDATE late SET n = 0; CHECKPOINT; SELECT (SELECT count(*) FROM early), count(*) FROM late"); got != "2000|1000" {
		t.Errorf("restored %s rows, want 2000|1000", got)
	}
	if after := files(); after != before {
		t.Errorf("the restore changed the files of the live server from\n%s to\n%s", before, after)
	}
}
