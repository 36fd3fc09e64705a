package backup

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/store/storetest"
)

// attacked is a node with a locked store, and its servers.
type attacked struct {
	*node
	storetest.Attacker
	shopdb postgresql
	stock  *mariadb
	rows   int
}

func (a *attacked) insert() {
	a.shopdb.sql(insert)
	a.stock.sql(insert)
	a.rows++
	a.complete()
}

// hint waits for the alarm about a dataset, and returns its time for --as-of. It must be the last second before a period.
func (a *attacked) hint(dataset string, began, ended time.Time) string {
	a.t.Helper()
	out, err := a.Command("backup", "list", dataset).CombinedOutput()
	found := regexp.MustCompile(`pharos backup list ` + dataset + ` --as-of "(.*)"`).FindSubmatch(out)
	if err == nil || found == nil {
		a.t.Fatalf("found %s, expected the time of the attack", out)
	}
	asOf := string(found[1])
	if at, _ := time.Parse(time.DateTime, asOf); at.Add(time.Second).Before(began.Truncate(time.Second)) || !at.Add(time.Second).Before(ended) {
		a.t.Errorf("%s: found --as-of %s for an attack from %s to %s", dataset, asOf, began.UTC(), ended.UTC())
	}
	a.alarm(fmt.Sprintf("pharos backup list %s --as-of %q", dataset, asOf))
	return asOf
}

// expectRestores restores all datasets with more arguments for each.
func (a *attacked) expectRestores(arguments func(dataset string) []string) {
	a.t.Helper()
	restore := func(dataset string, args ...string) string {
		out, err := a.restore(dataset, append(args, arguments(dataset)...)...)
		if err != nil || strings.Contains(out, "could not be verified") || strings.Contains(out, "Warning") {
			a.t.Fatalf("%s: %v: %s", dataset, err, out)
		}
		return out
	}
	images := a.t.TempDir()
	restore("vms", "--to", images)
	if out, err := exec.Command("diff", "-r", filepath.Join(a.dir, "images"), images).CombinedOutput(); err != nil {
		a.t.Errorf("the images differ: %s", out)
	}
	p, m := newPostgreSQL(a.t), newMariaDB(a.t)
	_, start, _ := strings.Cut(restore("shopdb", "--to", filepath.Join(p.dir, "new/data")), "when it has recovered:\n")
	p.operate(start)
	testkit.WriteFiles(a.t, a.dir, map[string]string{"new.dsn": m.dsn("root")})
	restore("stock", "--dsn-file", "new.dsn")
	for _, restored := range []database{p, m} {
		if got := restored.sql("SELECT count(*) FROM stock.t"); got != fmt.Sprint(a.rows) {
			a.t.Errorf("restored %s rows, want %d", got, a.rows)
		}
		restored.kill()
	}
}

// expectRange expects that a database can be restored to the times of one range, which ends before a time.
func (a *attacked) expectRange(before time.Time, args ...string) {
	a.t.Helper()
	var found replication.Restorable
	out, err := a.Command(append([]string{"backup", "list", "-o", "json"}, args...)...).Output()
	if err != nil || json.Unmarshal(out, &found) != nil || len(found.Ranges) != 1 || found.Ranges[0].To.After(before) {
		a.t.Errorf("%s: found %s, expected one range that ends before %s: %v", args, out, before, err)
	}
}

func (a *attacked) repair(dataset, asOf string, more ...string) {
	a.t.Helper()
	if out, err := a.Command(append([]string{"replication", "repair", dataset, "--as-of", asOf}, more...)...).CombinedOutput(); err != nil {
		a.t.Fatalf("%v: %s", err, out)
	}
}

// awaitBackups waits until no dataset is blocked, and stores another row.
func (a *attacked) awaitBackups() {
	a.t.Helper()
	testkit.Eventually(a.t, func() error {
		all, err := a.status()
		for name, s := range all {
			if s.Condition != "in sync" {
				return fmt.Errorf("%s is %s: %s", name, s.Condition, s.Reason)
			}
		}
		return err
	})
	a.insert()
	for _, dataset := range []string{"shopdb", "stock"} { // a restore reads the state that the owner has published
		testkit.Eventually(a.t, func() error {
			var published []status
			out, err := a.Command("replication", "status", dataset, "--config", "pharos.yaml", "-o", "json").Output()
			if json.Unmarshal(out, &published) != nil || published[0].CompleteTo.IsZero() {
				return fmt.Errorf("found %s, expected a complete log: %v", out, err)
			}
			return nil
		})
	}
}

// TestAttackOnLockedStore deletes all objects with the credentials of the node, overwrites them, and deletes all versions
// that have no lock. The long form also restores after the repair, and attacks only the logs.
func TestAttackOnLockedStore(t *testing.T) {
	tier.Soak(t, 90*time.Second, tier.AlsoSystem)
	t.Parallel()
	a := &attacked{shopdb: createPostgreSQL(t), stock: createMariaDB(t)}
	vault := storetest.StartVersionedServer(t)
	bucket := vault.LockedSettings(t, "vault")
	bucket.Lock.Period = time.Hour
	a.node = newNodeWith(t, a.shopdb, a.stock, vault, bucket)
	a.Attacker = storetest.Attacker{T: t, Client: vault.Client(t), Bucket: a.bucket.Bucket}
	a.complete()
	a.insert()
	a.insert()

	storetest.EndSecond()
	began, all := time.Now(), a.Keys("")
	a.Delete(all...)
	a.Write(all...)
	ended := time.Now()
	_, refused := storetest.DeleteVersions(t, a.Client, a.Bucket, "")
	a.Write(append(all, "shopdb/log/README")...)
	t.Logf("attacked %d objects; the deletion of %d versions was refused", len(all), refused)
	asOf := map[string]string{}
	for _, dataset := range []string{"vms", "shopdb", "stock"} {
		asOf[dataset] = a.hint(dataset, began, ended)
	}
	a.expectRestores(func(dataset string) []string { return []string{"--as-of", asOf[dataset]} })
	for _, dataset := range []string{"shopdb", "stock"} { // the control records are gone
		a.expectRange(ended, dataset, "--as-of", asOf[dataset])
	}
	a.repair("shopdb", asOf["shopdb"], "--config", "pharos.yaml") // no node continues the log yet
	a.expectRange(time.Now(), "shopdb")                           // a repair also keeps the pieces that were stored just after the attack
	for dataset, at := range asOf {
		a.repair(dataset, at)
	}
	a.awaitBackups()
	if !tier.Long() {
		return
	}
	a.expectRestores(func(string) []string { return nil })

	a.insert() // its piece is the first that notes a complete log since the repair
	storetest.EndSecond()
	began = time.Now()
	for _, dataset := range []string{"shopdb", "stock"} {
		pieces := a.Keys(dataset + "/log/")
		a.Delete(pieces[len(pieces)-2]) // the server could send the last piece again
		a.Write(pieces[len(pieces)-1][:len(pieces[len(pieces)-1])-4] + "FFFF")
	}
	ended = time.Now()
	a.Kill()
	a.Start() // instead of waiting for an hour
	asOf["vms"] = began.Add(-time.Second).UTC().Format(time.DateTime)
	for _, dataset := range []string{"shopdb", "stock"} {
		asOf[dataset] = a.hint(dataset, began, ended)
	}
	a.expectRestores(func(dataset string) []string { return []string{"--as-of", asOf[dataset]} })
	for dataset, at := range asOf {
		a.repair(dataset, at)
	}
	a.awaitBackups()
	a.expectRestores(func(string) []string { return nil })
}
