package backup

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// node is a pharos process that stores an image, a PostgreSQL and a MariaDB database in a bucket.
type node struct {
	*testkit.Node
	t      *testing.T
	dir    string
	vault  *storetest.Server
	bucket store.S3
}

// nodeIn returns a node that is not running, with its configuration in a folder.
func nodeIn(t *testing.T, dir string) *node {
	t.Helper()
	return &node{Node: testkit.NewNode(t, nil, dir, ""), t: t, dir: dir}
}

// newNode starts a node.
func newNode(t *testing.T, shopdb postgresql, stock *mariadb) *node {
	t.Helper()
	vault := storetest.StartServer(t)
	return newNodeWith(t, shopdb, stock, vault, vault.Settings(t, "vault"))
}

// newNodeWith starts a node that uses a bucket, with its Lock.
func newNodeWith(t *testing.T, shopdb postgresql, stock *mariadb, vault *storetest.Server, bucket store.S3) *node {
	t.Helper()
	n := nodeIn(t, t.TempDir())
	n.vault, n.bucket = vault, bucket
	lock := ""
	if bucket.Lock.Period > 0 {
		lock = fmt.Sprintf(", lock: %.0fs", bucket.Lock.Period.Seconds())
	}
	testkit.WriteFiles(t, n.dir, map[string]string{
		"images/a.raw": strings.Repeat("image", 1<<20),
		"recovery.key": testkit.NewRecoveryKey(),
		"shopdb.dsn":   shopdb.dsn(),
		"stock.dsn":    stock.dsn("pharos_backup:change-me"),
		"pharos.yaml": fmt.Sprintf(`
node: {name: edge-a1, roles: [dns, probe, replicate]}
dns: {listen: ["%s"]}
encryption: {key_file: recovery.key}
stores: {vault: {s3: {endpoint: "%s", bucket: %s, credentials_file: %s}%s}}
datasets:
  vms: {from: {node: edge-a1, path: images}, to: vault}
  shopdb: {from: {database: shopdb}, to: vault, incremental: daily, slot_limit: 1, rpo: 5s}
  stock: {from: {database: stock}, to: vault, incremental: daily, rpo: 5s}
databases:
  shopdb: {engine: postgresql, members: [{site: local, dsn_file: shopdb.dsn, backup_dsn_file: shopdb.dsn}]}
  stock: {engine: mariadb, members: [{site: local, dsn_file: stock.dsn, backup_dsn_file: stock.dsn}]}
`, testkit.FreeAddress(t), bucket.Endpoint, bucket.Bucket, bucket.CredentialsFile, lock),
	})
	n.Start()
	return n
}

// status is the part of 'pharos replication status' that the tests need.
type status struct {
	Dataset    string
	Condition  string
	Reason     string
	CompleteTo time.Time    `json:"complete_to"`
	Base       time.Time    `json:"base"`
	LogEnds    []dblog.Mark `json:"log_ends"`
}

func (n *node) status(flags ...string) (map[string]status, error) {
	out, err := n.Command(append([]string{"replication", "status", "-o", "json"}, flags...)...).Output()
	var all []status
	if err == nil {
		err = json.Unmarshal(out, &all)
	}
	if err != nil {
		return nil, fmt.Errorf("status %s: %w", out, err)
	}
	states := map[string]status{}
	for _, s := range all {
		states[s.Dataset] = s
	}
	return states, nil
}

// complete waits until all commits until now are in the store, and returns the state of the PostgreSQL database.
func (n *node) complete() status {
	n.t.Helper()
	now := time.Now()
	var all map[string]status
	testkit.Eventually(n.t, func() (err error) {
		all, err = n.status()
		for name, s := range all {
			if name == "vms" && s.CompleteTo.IsZero() || name != "vms" && !s.CompleteTo.After(now) {
				err = fmt.Errorf("%s is complete to %v, want %v", name, s.CompleteTo, now)
			}
		}
		return err
	})
	return all["shopdb"]
}

// alarm waits for an alarm with a text.
func (n *node) alarm(text string) {
	n.t.Helper()
	testkit.Eventually(n.t, func() error {
		out, err := n.Command("alarm", "list").CombinedOutput()
		if err == nil && !strings.Contains(string(out), text) {
			err = fmt.Errorf("found the alarms %s, want %q", out, text)
		}
		return err
	})
}

// synchronous expects that a database is blocked, and that its commits do not wait for the store, while the stream of its
// log is one of the synchronous standbys.
func (n *node) synchronous(p postgresql, standbys string) {
	n.t.Helper()
	p.sql("ALTER SYSTEM SET synchronous_standby_names = '" + standbys + "'")
	p.sql("SELECT pg_reload_conf()")
	testkit.Eventually(n.t, func() error {
		all, err := n.status()
		streams := p.sql("SELECT count(*) FROM pg_stat_replication WHERE application_name LIKE 'pharos%'")
		if s := all["shopdb"]; err == nil && (s.Condition != "blocked" || streams != "0" || !strings.Contains(s.Reason, fmt.Sprintf("synchronous_standby_names is %q", standbys))) {
			err = fmt.Errorf("shopdb is %s: %s; commits wait for %s connections", s.Condition, s.Reason, streams)
		}
		return err
	})
	p.sql("ALTER SYSTEM RESET synchronous_standby_names")
	p.sql("SELECT pg_reload_conf()")
}

// breakConnections makes each connection to the store break after 500 kB.
func (n *node) breakConnections() {
	n.t.Helper()
	path := filepath.Join(n.dir, "pharos.yaml")
	text, err := os.ReadFile(path)
	if err == nil {
		text = bytes.ReplaceAll(text, []byte(n.vault.URL), []byte(n.vault.Unreliable(n.t, 500_000)))
		err = os.WriteFile(path, text, 0o600)
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

// restore runs the command that restores a dataset, with the configuration and without a running node.
func (n *node) restore(dataset string, args ...string) (string, error) {
	out, err := n.Command(append([]string{"restore", dataset, "--config", "pharos.yaml"}, args...)...).CombinedOutput()
	return string(out), err
}

// published waits until the store names an end of the PostgreSQL log after the base backup. The node knows it earlier,
// and publishes it with the next renewal of its lease.
func (n *node) published() {
	n.t.Helper()
	testkit.Eventually(n.t, func() error {
		all, err := n.status("--config", "pharos.yaml")
		if s := all["shopdb"]; err == nil && (s.Base.IsZero() || !s.CompleteTo.After(s.Base)) {
			err = fmt.Errorf("found %+v in the store, expected a log that is complete beyond its base backup", s)
		}
		return err
	})
}

// restoreOrders restores the PostgreSQL database to a time, or completely if that is empty.
func (n *node) restoreOrders(at string) postgresql {
	n.t.Helper()
	restored := newPostgreSQL(n.t)
	args := []string{"--to", filepath.Join(restored.dir, "new/data")}
	if at != "" {
		args = append(args, "--at", at)
	} else {
		n.published()
	}
	out, err := n.restore("shopdb", args...)
	_, start, found := strings.Cut(out, "Start PostgreSQL. It accepts connections when it has recovered:\n")
	if err != nil || !found || at == "" && !strings.Contains(out, "The log is complete to ") {
		n.t.Fatalf("%v: %s", err, out)
	}
	restored.operate(start)
	return restored
}

// TestOnlyTheStoreIsLeft kills the owner and stops the store while rows are inserted, and then destroys the databases and
// the node. The runbook needs only the store, the configuration and the key to restore all, also if connections break.
func TestOnlyTheStoreIsLeft(t *testing.T) {
	tier.Soak(t, 3*time.Minute, tier.AlsoSystem, tier.AlsoBench)
	t.Parallel()
	p, m := createPostgreSQL(t), createMariaDB(t)
	p.run("rm", "data/postgresql.conf", "data/pg_hba.conf", "data/pg_ident.conf") // on Debian, they are in /etc
	p.sql("ALTER SYSTEM SET synchronous_standby_names = 'standby'")               // when the server starts again
	m.sql("SET GLOBAL max_allowed_packet = 64 << 20; CREATE TABLE stock.large (v LONGBLOB)")
	const large = "SET group_concat_max_len = 1 << 30; INSERT INTO stock.large SELECT GROUP_CONCAT(RANDOM_BYTES(1024) SEPARATOR '') FROM stock.seq_1_to_30000"
	m.sql(large) // by default, 30 MB can neither be dumped nor restored
	n := newNode(t, p, m)
	n.complete()
	m.sql(large)
	loads := []*load{newLoad(t, p, 50), newLoad(t, m, 50)}
	for range tier.Size(1, 5, 20) {
		time.Sleep(rand.N(2 * time.Second))
		n.Kill()
		killed := time.Now()
		n.Start()
		n.complete()
		t.Logf("killed the owner; the log was complete again after %v", time.Since(killed))
	}
	for range tier.Size(1, 1, 5) {
		n.vault.Kill()
		time.Sleep(tier.Size(2*time.Second, time.Minute))
		n.vault.Restart(t)
		returned := time.Now()
		n.complete()
		t.Logf("stopped the store; the log was complete %v after its return", time.Since(returned))
	}
	for _, l := range loads {
		l.stop()
	}
	const checksum = "CHECKSUM TABLE stock.large"
	want := m.sql(checksum)
	at := p.sql("SELECT clock_timestamp() AT TIME ZONE 'UTC'")
	p.sql("DELETE FROM stock.t")
	if s := n.complete(); len(s.LogEnds) > 0 {
		t.Errorf("the log has gaps at %v", s.LogEnds)
	}
	n.Kill()
	p.kill()
	m.kill()
	n.breakConnections()
	for _, lost := range []string{"data", "shopdb.dsn", "stock.dsn"} {
		if err := os.RemoveAll(filepath.Join(n.dir, lost)); err != nil {
			t.Fatal(err)
		}
	}

	shopdb, stock := newPostgreSQL(t), newMariaDB(t)
	if err := os.MkdirAll(filepath.Join(shopdb.dir, "new/data"), 0o755); err != nil {
		t.Fatal(err)
	}
	shopdb.operate(documented(t, "runbooks/only-the-copy-is-left.md", "images and databases"), "pharos restore", n.Command("restore").String(),
		"/etc/pharos", n.dir, "new.dsn", n.dir+"/new.dsn", "/var/lib/images", n.dir+"/restored", "/run/mysqld/mysqld.sock", stock.dir+"/sock")
	if out, err := exec.Command("diff", "-r", filepath.Join(n.dir, "images"), filepath.Join(n.dir, "restored")).CombinedOutput(); err != nil {
		t.Errorf("the images differ: %s", out)
	}
	if got := shopdb.sql("SELECT count(*) FROM stock.t"); got != "0" {
		t.Errorf("restored %s rows, want none", got)
	}
	if got := stock.sql(checksum); got != want {
		t.Errorf("found the checksum %q of large values, want %q", got, want)
	}
	if got := stock.sql("SELECT @@GLOBAL.max_allowed_packet"); got != "16777216" {
		t.Errorf("the restore left max_allowed_packet = %s", got)
	}
	for i, restored := range []database{n.restoreOrders(at), stock} {
		if first := loads[i].lost(restored); !first.IsZero() {
			t.Errorf("rows since %v are lost", first)
		}
	}
}

// TestStoreIsLost stops the store until the PostgreSQL server retains more log than slot_limit. It keeps running, and a new
// base backup follows.
func TestStoreIsLost(t *testing.T) {
	tier.System(t)
	t.Parallel()
	p, m := createPostgreSQL(t), createMariaDB(t)
	n := newNode(t, p, m)
	n.synchronous(p, "*") // before the first base backup, or during it
	base := n.complete().Base
	n.synchronous(p, "FIRST 1 (standby, pharos_shopdb_vault)")
	p.sql(insert)
	before := p.sql("SELECT clock_timestamp() AT TIME ZONE 'UTC'")
	n.complete()
	n.vault.Kill()
	fill := func(files int) { // a gibibyte has 64
		p.sql("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal() FROM generate_series(1, " + strconv.Itoa(files) + ")")
	}
	fill(40)
	n.alarm("GiB of log that is not stored")
	fill(30)
	n.alarm("no longer retained")
	if slots := p.sql("SELECT count(*) FROM pg_replication_slots"); slots != "0" {
		t.Errorf("the server has %s replication slots, want none", slots)
	}
	gap := p.sql("SELECT clock_timestamp() AT TIME ZONE 'UTC'")
	p.sql(insert)
	p.sql("CHECKPOINT")
	n.vault.Restart(t)
	s := n.complete()
	if !s.Base.After(base) || len(s.LogEnds) != 1 {
		t.Errorf("found the base backup %v and gaps at %v, want a new one and one gap", s.Base, s.LogEnds)
	}
	if out, err := n.restore("shopdb", "--to", "new", "--at", gap); err == nil || !strings.Contains(out, "the log has a gap") {
		t.Errorf("a time in the gap was not refused: %s", out)
	}
	expect := func(p postgresql, want string) {
		t.Helper()
		if got := p.sql("SELECT count(*) FROM stock.t"); got != want {
			t.Errorf("found %s rows, want %s", got, want)
		}
	}
	expect(n.restoreOrders(before), "1")
	latest := n.restoreOrders("")
	expect(latest, "2")
	p.sql("DELETE FROM stock.t WHERE n = 1")
	p.sql(insert)
	latest.copyBack(p, "deleted rows")
	p.sql(insert)
	expect(p, "4")
	p.sql("DROP TABLE stock.t")
	latest.copyBack(p, "dropped table")
	expect(p, "2")
}
