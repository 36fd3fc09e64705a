package backup

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// await waits for the result of a query.
func (p postgresql) await(query, want string) {
	p.t.Helper()
	testkit.Eventually(p.t, func() error {
		got, err := p.try(query)
		if err == nil && got != want {
			err = fmt.Errorf("%s: found %q, want %q", query, got, want)
		}
		return err
	})
}

// restartWith adds lines to a file of the data directory, and starts the server again.
func (p postgresql) restartWith(file, lines string) {
	p.t.Helper()
	p.run("sh", "-c", `echo "$1" >>"data/$0"`, file, lines)
	p.run(postgresBin(p.t)+"pg_ctl", "-D", "data", "-m", "fast", "stop")
	p.start()
}

// TestRestoredPostgreSQLIsIsolated restores a subscriber that archives its log and has a background worker. The slot of the
// subscription is free, so the restored server could take it.
func TestRestoredPostgreSQLIsIsolated(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	live, publisher := createPostgreSQL(t), createPostgreSQL(t)
	publisher.restartWith("postgresql.conf", "wal_level = logical")
	publisher.sql("CREATE PUBLICATION rows FOR TABLE stock.t")
	live.run("mkdir", "archive")
	live.restartWith("postgresql.auto.conf", "archive_mode = on\narchive_command = 'touch "+live.dir+"/archive/%f'\nshared_preload_libraries = pg_prewarm\n"+
		"hba_file = '"+live.dir+"/data/pg_hba.conf'\nexternal_pid_file = '"+live.dir+"/pid'\ntimezone = 'Asia/Tokyo'")
	live.sql("CREATE SUBSCRIPTION rows CONNECTION 'host=" + publisher.dir + " dbname=postgres' PUBLICATION rows")
	publisher.sql(insert)
	live.await("SELECT count(*) FROM stock.t, pg_subscription_rel WHERE srsubstate IN ('s', 'r')", "1")
	n := newBackupNode(t, "postgresql", live.dsn())
	n.complete()
	live.run(postgresBin(t)+"pg_ctl", "-D", "data", "-m", "fast", "stop")
	publisher.sql(insert)

	restored := n.startRestored()
	const state = `SELECT (SELECT count(*) FROM stock.t), current_setting('archive_mode'), current_setting('external_pid_file'), current_setting('TimeZone'),
		(SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'logical replication launcher')`
	restored.rotate()
	time.Sleep(2 * time.Second) // a subscription would connect at once
	restored.await(state, "1|off||Asia/Tokyo|0")
	live.run("sh", "-c", "! ls archive/00000002*")

	restored.run("sed", "-i", "s/^#include/include/", "new/data/postgresql.conf")
	commands := strings.Replace(documented(t, "recovery.md", "end of the isolation"), "psql -p 5433", "psql -h "+restored.dir, 1)
	commands = debianBin.ReplaceAllLiteralString(commands, postgresBin(t))
	restored.run("sh", "-ec", debianData.ReplaceAllLiteralString(strings.ReplaceAll(commands, "sudo -u postgres ", ""), restored.dir+"/new/data"))
	restored.await(state, "2|on|"+live.dir+"/pid|Asia/Tokyo|1")
}

// TestRestoredPostgreSQLHasItsLimits raises limits after the base backup, and uses them. As on Debian, the data directory does
// not have them. The restored server is then backed up and restored too.
func TestRestoredPostgreSQLHasItsLimits(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	live := createPostgreSQL(t)
	live.addTablespace("early")
	n := newBackupNode(t, "postgresql", live.dsn())
	n.complete()
	origins := live.sql("SELECT min(name) FROM pg_settings WHERE name IN ('max_active_replication_origins', 'max_replication_slots')") // by version
	live.restartWith("postgresql.conf", "max_prepared_transactions = 3\nmax_locks_per_transaction = 200\n"+origins+" = 20")
	live.sql("SELECT pg_replication_origin_create('o' || n), pg_replication_origin_advance('o' || n, '0/1') FROM generate_series(1, 15) n")
	live.sql("BEGIN; " + insert + "; PREPARE TRANSACTION 'open'")
	n.complete()

	const state = `SELECT (SELECT count(*) FROM early), (SELECT count(*) FROM pg_replication_origin_status), gid, current_setting('max_connections'),
		current_setting('max_locks_per_transaction'), current_setting('track_commit_timestamp') FROM pg_prepared_xacts`
	first := n.startRestored()
	first.await(state, "1000|15|open|300|200|on")
	first.sql("DROP TABLE committed")
	n = newBackupNode(t, "postgresql", first.dsn())
	n.complete()
	second := n.startRestored()
	second.await(state, "1000|15|open|300|200|on")
	second.sql("COMMIT PREPARED 'open'")
	second.await("SELECT count(*) FROM stock.t", "1")

	// The documented way to move a tablespace.
	second.run("sh", "-ec", `ctl="`+postgresBin(t)+`pg_ctl -D new/data -l moved.log"; $ctl stop; space=$(echo new/data/pg_tblspc/*)
		mv $space moved; ln -s $PWD/moved $space; $ctl -o "-h '' -k $PWD" start`)
	second.await("SELECT count(*) FROM early", "1000")
}

// TestRestoredPostgreSQLHasAllTypes stores extreme values of every type in the base backup and in the log.
func TestRestoredPostgreSQLHasAllTypes(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	live := createPostgreSQL(t)
	script, err := os.ReadFile("testdata/postgresql_types.sql")
	if err != nil {
		t.Fatal(err)
	}
	live.sql(string(script))
	if missing := live.sql("SELECT * FROM missing_types"); missing != "" {
		t.Errorf("the table has no column of the types\n%s", missing)
	}
	n := newBackupNode(t, "postgresql", live.dsn())
	n.complete()
	live.sql("CALL fill(); UPDATE extremes SET c_float4 = c_float4 / 3, c_text = c_text || 'x' WHERE n = 2; DELETE FROM extremes WHERE ctid = '(0,4)'")
	const checksums = "SELECT md5(e::text) FROM extremes e UNION ALL SELECT md5(lo_get(oid)) FROM pg_largeobject_metadata ORDER BY 1"
	want := live.sql(checksums)
	n.complete()
	if got := n.startRestored().sql(checksums); got != want || strings.Count(want, "\n") < 6 {
		t.Errorf("found the checksums\n%s, want\n%s", got, want)
	}
}

// TestRestoredPostgreSQLAfterFailures kills a restore and repeats it, and then restores without the log.
func TestRestoredPostgreSQLAfterFailures(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	live := createPostgreSQL(t)
	live.sql("INSERT INTO stock.t (v) SELECT generate_series(1, 500000)")
	n := newBackupNode(t, "postgresql", live.dsn())
	n.complete()
	n.Kill()
	restored := newPostgreSQL(t)
	to := restored.dir + "/data"
	killed := n.Command("restore", "stock", "--config", "pharos.yaml", "--to", to)
	if err := killed.Start(); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if _, err := os.Stat(to + "/base"); err == nil {
			break
		}
	}
	_ = killed.Process.Kill()
	_ = killed.Wait()
	if out, err := n.restore("stock", "--to", to); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	restored.start()
	restored.await("SELECT count(*) FROM stock.t", "500000")

	if err := os.RemoveAll(n.dir + "/vault/stock/log"); err != nil {
		t.Fatal(err)
	}
	out, _ := n.restore("stock", "--to", "unused")
	if _, err := os.Stat(n.dir + "/unused"); err == nil || !strings.Contains(out, "the server could not start") {
		t.Errorf("without the log: found %q, want an error before the destination is created", out)
	}
}

// TestRestoredPostgreSQLAfterMinimalLevel loads rows with wal_level = minimal. The server keeps all of its log, but no restore
// can continue through it.
func TestRestoredPostgreSQLAfterMinimalLevel(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	live := createPostgreSQL(t)
	n := newBackupNode(t, "postgresql", live.dsn())
	live.sql(insert)
	n.complete()
	before := live.moment().Format("2006-01-02 15:04:05.999999Z")
	n.complete()
	live.restartWith("postgresql.conf", "max_wal_senders = 0")
	live.sql("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
	live.restartWith("postgresql.conf", "wal_level = minimal")
	live.sql("CREATE TABLE loaded AS SELECT generate_series(1, 1000)")
	live.restartWith("postgresql.conf", "wal_level = replica\nmax_wal_senders = 10")
	n.complete()
	n.startRestored().await("SELECT count(*) FROM loaded", "1000")
	n.startRestored("--at", before).await("SELECT count(*), to_regclass('loaded') FROM stock.t", "1|")
}

// TestRestoredPostgreSQLNamesUnloggedTables expects a warning for such a table in the log, and in the base backup.
func TestRestoredPostgreSQLNamesUnloggedTables(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	live := createPostgreSQL(t)
	expect := func(n *node, to string, want bool) {
		t.Helper()
		n.complete()
		if out, err := n.restore("stock", "--to", to); err != nil || strings.Contains(out, "Unlogged tables") != want {
			t.Errorf("%s: found %v: %s, want a warning: %t", to, err, out, want)
		}
	}
	n := newBackupNode(t, "postgresql", live.dsn())
	expect(n, "none", false)
	live.sql("CREATE UNLOGGED TABLE cache (n int)")
	expect(n, "log", true)
	n.Kill()
	expect(newBackupNode(t, "postgresql", live.dsn()), "base", true)
}
