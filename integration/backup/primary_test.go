package backup

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
)

// newBackupNode starts a node that stores the database "stock", with a member for each DSN, in a directory.
func newBackupNode(t *testing.T, engine string, dsns ...string) *node {
	t.Helper()
	n := nodeIn(t, t.TempDir())
	newKey(t, n.dir)
	files := map[string]string{}
	var members []string
	for i, dsn := range dsns {
		site := []string{"city-a", "city-b"}[i]
		files[site+".dsn"] = dsn
		members = append(members, fmt.Sprintf("{site: %s, dsn_file: %[1]s.dsn, backup_dsn_file: %[1]s.dsn}", site))
	}
	files["pharos.yaml"] = fmt.Sprintf(`
node: {name: edge-a1}
sites: {city-a: {metro: city}, city-b: {metro: city}}
nodes: {edge-a1: {site: city-a, roles: [dns, probe, replicate]}}
dns: {listen: ["%s"]}
encryption: {key_file: recovery.key}
stores: {vault: {dir: vault}}
datasets: {stock: {from: {database: stock}, to: vault, incremental: daily}}
databases: {stock: {engine: %s, members: [%s]}}
`, testkit.FreeAddress(t), engine, strings.Join(members, ", "))
	files["vault/.keep"] = ""
	testkit.WriteFiles(t, n.dir, files)
	n.Start()
	return n
}

// failsWith waits until the backup fails for a reason. It must not claim to be complete to a time after the cause.
func (n *node) failsWith(reason string) {
	n.t.Helper()
	since := time.Now()
	testkit.Eventually(n.t, func() error {
		all, err := n.status()
		s := all["stock"]
		if s.CompleteTo.After(since) {
			n.t.Fatalf("the backup is %s and complete to %v, want the failure %q", s.Condition, s.CompleteTo, reason)
		}
		if err == nil && (s.Condition != "failed" || !strings.Contains(s.Reason, reason)) {
			err = fmt.Errorf("the backup is %s: %s; want the failure %q", s.Condition, s.Reason, reason)
		}
		return err
	})
}

// TestBackupFollowsMariaDBPrimary lists a read-only former primary first, and then makes it the primary again.
func TestBackupFollowsMariaDBPrimary(t *testing.T) {
	tier.System(t)
	t.Parallel()
	const rows = "INSERT INTO stock.t (v) SELECT 1 FROM stock.seq_1_to_20"
	a, b := createMariaDB(t), createMariaDB(t)
	a.sql("SET GLOBAL read_only = 1")
	n := newBackupNode(t, "mariadb", a.dsn("pharos_backup:change-me"), b.dsn("pharos_backup:change-me"))
	expect := func(want string) {
		t.Helper()
		n.complete()
		restored := newMariaDB(t)
		if err := os.WriteFile(filepath.Join(n.dir, "new.dsn"), []byte(restored.dsn("root")), 0o600); err != nil {
			t.Fatal(err)
		}
		if out, err := n.restore("stock", "--dsn-file", "new.dsn"); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if got := restored.sql("SELECT count(*) FROM stock.t"); got != want {
			t.Fatalf("restored %s rows, want %s", got, want)
		}
	}
	b.sql(rows)
	expect("20")

	a.sql("CHANGE MASTER TO MASTER_HOST = '127.0.0.1'; SET GLOBAL read_only = 0") // like a promotion without RESET SLAVE ALL
	n.failsWith("both accept writes")
	b.sql("SET GLOBAL read_only = 1")
	a.sql(rows + ";" + rows)
	expect("40")
}

// TestBackupFollowsPostgreSQLPrimary changes the primary like a switchover. The former one keeps running behind its fence.
func TestBackupFollowsPostgreSQLPrimary(t *testing.T) {
	tier.System(t)
	t.Parallel()
	a := createPostgreSQL(t)
	a.sql("CREATE DATABASE shop")
	b := a.replica()
	n := newBackupNode(t, "postgresql", a.dsn(), b.dsn())
	n.complete()

	a.sql("ALTER DATABASE shop ALLOW_CONNECTIONS false")
	n.failsWith("no member accepts writes")
	b.sql("SELECT pg_promote()")
	b.sql("ALTER DATABASE shop ALLOW_CONNECTIONS true; INSERT INTO stock.t (v) SELECT generate_series(1, 20)")
	n.complete()

	restored := newPostgreSQL(t)
	if out, err := n.restore("stock", "--to", filepath.Join(restored.dir, "data")); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	restored.start()
	if got := restored.sql("SELECT count(*) FROM stock.t"); got != "20" {
		t.Errorf("restored %s rows, want 20", got)
	}

	testkit.Eventually(t, func() error { // the state is published every few seconds
		lease, err := os.ReadFile(filepath.Join(n.dir, "vault", store.Folder, "lease/stock"))
		if err == nil && !strings.Contains(string(lease), "-00000002/") {
			err = errors.New("the state has no position on the new timeline")
		}
		return err
	})
	n.Kill()
	pieces, err := filepath.Glob(n.dir + "/vault/stock/log/*-00000002/*")
	for _, piece := range pieces {
		err = errors.Join(err, os.Remove(piece))
	}
	if err != nil {
		t.Fatal(err)
	}
	out, err := n.restore("stock", "--to", "partial")
	if exit, _ := errors.AsType[*exec.ExitError](err); exit == nil || exit.ExitCode() != 3 || !strings.Contains(out, "the restore ends at") || strings.Contains(out, "is complete") {
		t.Errorf("without the log of the new primary: found %v: %s", err, out)
	}
}
