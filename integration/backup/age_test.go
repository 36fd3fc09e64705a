package backup

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// reconfigure replaces texts in the configuration, and starts the node again.
func (n *node) reconfigure(replacements ...string) {
	n.t.Helper()
	n.Kill()
	config, err := os.ReadFile(n.Config)
	if err != nil {
		n.t.Fatal(err)
	}
	testkit.WriteFiles(n.t, n.dir, map[string]string{"pharos.yaml": strings.NewReplacer(replacements...).Replace(string(config))})
	n.Start()
}

// must runs a command, and returns its output.
func (n *node) must(args ...string) string {
	n.t.Helper()
	out, err := n.Command(args...).CombinedOutput()
	if err != nil {
		n.t.Fatalf("%q: %v: %s", args, err, out)
	}
	return string(out)
}

// TestAgedLog lets the log after the first base backup expire, and merges the rest. All times that remain can be restored.
func TestAgedLog(t *testing.T) {
	tier.Soak(t, 3*time.Minute)
	p, m := createPostgreSQL(t), createMariaDB(t)
	vault := storetest.StartVersionedServer(t)
	bucket := vault.LockedSettings(t, "vault")
	bucket.Lock.Period = time.Hour
	n := newNodeWith(t, p, m, vault, bucket)
	n.reconfigure("incremental: daily,", "incremental: daily, retention: {last: 10, log: 1m},")
	n.complete()
	insertRows := func(seconds int) time.Time {
		for range seconds {
			p.sql(insert)
			m.sql(insert)
			time.Sleep(time.Second)
		}
		return m.moment()
	}
	backUp := func() {
		n.must("replication", "run", "shopdb")
		n.must("replication", "run", "stock")
	}
	insertRows(1)
	backUp() // it has one row, and keeps only its own log
	alone := n.lastBases()
	expired := insertRows(10)
	insertRows(5)
	backUp()
	kept := insertRows(30)
	insertRows(31)
	backUp()
	n.complete()
	n.published()

	s, err := store.OpenS3(bucket)
	if err != nil {
		t.Fatal(err)
	}
	key, err := backup.ReadKey(filepath.Join(n.dir, "recovery.key"))
	if err != nil {
		t.Fatal(err)
	}
	for _, dataset := range []string{"shopdb", "stock"} {
		log := dblog.Log{Store: key.Signing(s, nil), Prefix: dataset + "/log/", Key: key, Dataset: dataset}
		before := len(storetest.Keys(t, s, log.Prefix))
		for range 2 {
			if err := log.Merge(t.Context(), time.Now().Add(time.Minute)); err != nil {
				t.Fatal(err)
			}
		}
		if after := len(storetest.Keys(t, s, log.Prefix)); after > before-40 {
			t.Errorf("%s: found %d of %d pieces after the merge", dataset, after, before)
		}
		out := n.must("backup", "list", dataset) // it also searches for an attack
		t.Log(out)
		if !strings.Contains(out, "their log has expired") || strings.Count(out, "Restorable to any time") != 1 {
			t.Errorf("%s: expected base backups without a log, and one period", dataset)
		}
		if out, err := n.restore(dataset, "--at", expired.UTC().Format(time.DateTime), "--to", filepath.Join(t.TempDir(), "data")); err == nil || !strings.Contains(out, "the log has a gap") {
			t.Errorf("%s: found %v, expected that an expired time is refused: %s", dataset, err, out)
		}
		for _, c := range []struct{ flag, at, want string }{
			{"--base", alone[dataset], "1"}, {"--at", alone[dataset], "1"}, {"--at", kept.UTC().Format(time.DateTime), "46"},
		} {
			if found := n.restoredRows(dataset, c.flag, c.at); found != c.want {
				t.Errorf("%s %s %s: found %s rows, expected %s", dataset, c.flag, c.at, found, c.want)
			}
		}
	}
	if out := n.must("replication", "repair", "shopdb", "--as-of", time.Now().UTC().Format(time.DateTime)); !strings.Contains(out, ": 0 objects") {
		t.Errorf("expected no hidden versions: %s", out)
	}
}

// lastBases returns the time of the latest base backup of each database, as it is printed. It also waits until that time.
func (n *node) lastBases() map[string]string {
	n.t.Helper()
	times := map[string]string{}
	for _, dataset := range []string{"shopdb", "stock"} {
		times[dataset] = regexp.MustCompile(`\d{4}-\d\d-\d\d [\d:.]+`).FindString(n.must("backup", "list", dataset))
	}
	time.Sleep(2 * time.Second)
	return times
}

// restoredRows restores a database of newNode, and counts its rows.
func (n *node) restoredRows(dataset string, args ...string) string {
	n.t.Helper()
	var restored database
	var start func()
	if dataset == "stock" {
		m := newMariaDB(n.t)
		testkit.WriteFiles(n.t, n.dir, map[string]string{"new.dsn": m.dsn("root")})
		restored, start, args = m, func() {}, append(args, "--dsn-file", "new.dsn")
	} else {
		p := newPostgreSQL(n.t)
		restored, start, args = p, p.start, append(args, "--to", filepath.Join(p.dir, "data"))
	}
	if out, err := n.restore(dataset, args...); err != nil {
		n.t.Fatalf("%s %q: %v: %s", dataset, args, err, out)
	}
	start()
	defer restored.kill()
	return restored.sql("SELECT count(*) FROM stock.t")
}

// TestNewSecrets revokes the key of the store and the accounts of the databases, and only then writes the new ones into
// their files. The logs get no gap.
func TestNewSecrets(t *testing.T) {
	tier.Soak(t, time.Minute)
	p, m := createPostgreSQL(t), createMariaDB(t)
	vault := storetest.StartVersionedServer(t)
	bucket := vault.Settings(t, "vault")
	next, _ := vault.WithPolicies(t, bucket)
	var revoked atomic.Bool
	bucket.Endpoint = vault.Guarded(t, func(r *http.Request) bool {
		return !revoked.Load() || !strings.Contains(r.Header.Get("Authorization")+r.URL.Query().Get("X-Amz-Credential"), storetest.AccessKey+"/")
	})
	bucket.CredentialsFile = filepath.Join(t.TempDir(), "key")
	testkit.WriteFiles(t, filepath.Dir(bucket.CredentialsFile), map[string]string{"key": storetest.AccessKey + " " + storetest.SecretKey})
	n := newNodeWith(t, p, m, vault, bucket)
	base := n.complete().Base
	load := newLoad(t, p, 20)
	newLoad(t, m, 20)

	revoked.Store(true)
	p.sql("ALTER ROLE pharos_backup RENAME TO renewed; SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'renewed'")
	m.sql("ALTER USER pharos_backup IDENTIFIED BY 'renewed'; KILL USER pharos_backup")
	time.Sleep(25 * time.Second) // longer than the lease lasts
	testkit.WriteFiles(t, n.dir, map[string]string{"shopdb.dsn": strings.Replace(p.dsn(), "pharos_backup", "renewed", 1), "stock.dsn": m.dsn("pharos_backup:renewed")})
	if err := os.Rename(next.CredentialsFile, bucket.CredentialsFile); err != nil {
		t.Fatal(err)
	}
	load.stop()
	n.complete()
	all, err := n.status()
	if err != nil || len(all["shopdb"].LogEnds)+len(all["stock"].LogEnds) > 0 || !all["shopdb"].Base.Equal(base) {
		t.Errorf("found %+v, %v, expected the same logs without a gap", all, err)
	}
	if first := load.lost(n.restoreOrders("")); !first.IsZero() {
		t.Errorf("rows since %v are lost", first)
	}
}

// TestStartWithALongLog puts the 100,000 names of a year before the log of PostgreSQL. No start may list or read them.
func TestStartWithALongLog(t *testing.T) {
	tier.Bench(t)
	p, m := createPostgreSQL(t), createMariaDB(t)
	n := newNode(t, p, m)
	n.complete()
	newLoad(t, p, 5)
	n.published()
	n.Kill()
	pieces, _ := filepath.Glob(n.vault.Dir + "/*/shopdb/log/*/000000000[1-9]??????-*") // WAL begins at 16 MiB
	if len(pieces) == 0 {
		t.Fatal("found no piece")
	}
	for i := range 100_000 {
		if err := os.WriteFile(fmt.Sprintf("%s/%016X-%016X", filepath.Dir(pieces[0]), i, i+1), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	var took []time.Duration
	for range 3 {
		began := time.Now()
		n.Start()
		testkit.Eventually(t, testkit.True("a complete log", func() bool { all, _ := n.status(); return all["shopdb"].CompleteTo.After(began) }))
		took = append(took, time.Since(began))
		n.Kill()
	}
	slices.Sort(took)
	if took[1] > 2*time.Second {
		t.Error("expected the log to continue within 2 s")
	}
	t.Logf("RESULT the log continued %v after a start", took)
}
