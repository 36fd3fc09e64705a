package backup

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestLocksOutliveTheirPeriod makes backups for five periods of the lock, with the policy of a node. The latest recovery
// points then share blocks with the first. An administrator deletes every version that the store lets go.
func TestLocksOutliveTheirPeriod(t *testing.T) {
	tier.Soak(t, 11*time.Minute)
	const period = 2 * time.Minute
	p, m := createPostgreSQL(t), createMariaDB(t)
	vault := storetest.StartVersionedServer(t)
	bucket, reader := vault.WithPolicies(t, vault.LockedSettings(t, "vault"))
	bucket.Lock.Period = period
	n := newNodeWith(t, p, m, vault, bucket)
	n.complete()
	loads := []*load{newLoad(t, p, 1), newLoad(t, m, 1)}
	run := func(args ...string) []byte {
		t.Helper()
		out, err := n.Command(args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", args, err, out)
		}
		return out
	}
	least := 2 * period
	for range 5 {
		for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(2 * time.Second) {
			var all []struct{ Locks struct{ Until time.Time } }
			if err := json.Unmarshal(run("replication", "status", "-o", "json"), &all); err != nil {
				t.Fatal(err)
			}
			for _, s := range all {
				least = min(least, time.Until(s.Locks.Until))
			}
		}
		testkit.WriteFiles(t, n.dir, map[string]string{"images/time": time.Now().String()})
		for _, dataset := range []string{"vms", "shopdb", "stock"} {
			run("replication", "run", dataset, "--accept")
		}
	}
	t.Logf("at least %v of the locks remained:\n%s", least, run("replication", "status"))
	if least < period {
		t.Errorf("expected at least %v", period)
	}
	for _, l := range loads {
		l.stop()
	}
	rows := m.sql("SELECT count(*) FROM stock.t")
	n.complete()
	n.Kill()

	deleted, refused := storetest.DeleteVersions(t, vault.Client(t), bucket.Bucket, "")
	t.Logf("%d versions were deleted, and %d were not", deleted, refused)
	if out, err := exec.Command("cp", reader.CredentialsFile, bucket.CredentialsFile).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if out, err := n.restore("vms", "--to", "restored"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if out, err := exec.Command("diff", "-r", filepath.Join(n.dir, "images"), filepath.Join(n.dir, "restored")).CombinedOutput(); err != nil {
		t.Errorf("the images differ: %s", out)
	}
	shopdb := newPostgreSQL(t)
	out, err := n.restore("shopdb", "--to", filepath.Join(shopdb.dir, "new/data"))
	_, start, found := strings.Cut(out, "when it has recovered:\n")
	if err != nil || !found {
		t.Fatalf("%v: %s", err, out)
	}
	shopdb.operate(start)
	if first := loads[0].lost(shopdb); !first.IsZero() {
		t.Errorf("rows since %v are lost", first)
	}
	stock := newMariaDB(t)
	if out, err := n.restore("stock", "--dsn-file", dsnFile(t, stock.dsn("root"))); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if got := stock.sql("SELECT count(*) FROM stock.t"); got != rows {
		t.Errorf("restored %s rows, expected %s", got, rows)
	}
}
