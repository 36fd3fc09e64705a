package recovery

import (
	"os"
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
	fill := "CREATE TABLE stock.far TABLESPACE extra AS SELECT generate_series(1, 1000) AS n"
	n.freeze(func() {
		for _, statement := range []string{create, fill, "ALTER TABLE stock.far SET TABLESPACE pg_default", "CHECKPOINT", "DROP TABLESPACE extra"} {
			live.sql(statement)
		}
	})
	n.complete()

	live.sql(create)
	n.failsWith("found the tablespace extra")
	n.alarm("found the tablespace extra")
	live.sql("ALTER TABLE stock.far SET TABLESPACE extra")
	live.sql("INSERT INTO stock.far SELECT generate_series(1001, 2000); CHECKPOINT")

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
	if files, err := filepath.Glob(live.dir + "/extra/*/*/*"); err != nil || len(files) == 0 {
		t.Errorf("the live tablespace has no files: %v", err)
	}
	live.kill() // it must read its files again
	live.start()
	if got := live.sql("SELECT count(*) FROM stock.far"); got != "2000" {
		t.Errorf("the live server has %s rows, want 2000", got)
	}
}

// freeze stops the node during a function.
func (n *node) freeze(during func()) {
	n.t.Helper()
	signal := func(s os.Signal) {
		if err := n.cmd.Process.Signal(s); err != nil {
			n.t.Fatal(err)
		}
	}
	signal(syscall.SIGSTOP)
	defer signal(syscall.SIGCONT)
	during()
}
