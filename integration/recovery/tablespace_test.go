package recovery

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestTablespaceAfterBaseBackup restores a log that creates a tablespace beside the live server, which uses that directory.
func TestTablespaceAfterBaseBackup(t *testing.T) {
	t.Parallel()
	live := createPostgreSQL(t)
	live.run("sh", "-c", `mkdir extra && echo "data_directory = '$PWD/data'" >>data/postgresql.conf`)
	n := newBackupNode(t, "postgresql", live.dsn())
	n.complete()

	// The node misses the first tablespace, so its records reach the store.
	create := "CREATE TABLESPACE extra LOCATION '" + live.dir + "/extra'"
	fill := "CREATE TABLE stock.far WITH (autovacuum_enabled = off) TABLESPACE extra AS SELECT generate_series(1, 1000) AS n"
	n.Signal(syscall.SIGSTOP)
	for _, statement := range []string{create, fill, "ALTER TABLE stock.far SET TABLESPACE pg_default", "CHECKPOINT", "DROP TABLESPACE extra"} {
		live.sql(statement)
	}
	n.Signal(syscall.SIGCONT)
	n.complete()

	live.sql(create)
	n.failsWith("found the tablespace extra")
	n.alarm("found the tablespace extra")
	live.sql("ALTER TABLE stock.far SET TABLESPACE extra")
	folders := func() string { // their times change with each file that is created or deleted
		out, err := live.command("find", "extra", "-type", "d", "-printf", "%p %T@\n").Output()
		if err != nil {
			t.Fatal(err)
		}
		return string(out)
	}
	before := folders()

	restored := newPostgreSQL(t)
	out, err := n.restore("stock", "--to", filepath.Join(restored.dir, "new/data"))
	_, start, found := strings.Cut(out, "when it has recovered:\n")
	if err != nil || !found {
		t.Fatalf("%v: %s", err, out)
	}
	restored.operate(start)
	if got := restored.sql("SELECT count(*) FROM stock.far"); got != "1000" {
		t.Errorf("restored %s rows, want 1000", got)
	}
	if after := folders(); after != before {
		t.Errorf("the restore changed the live tablespace from\n%s to\n%s", before, after)
	}
}
