package backup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
)

// TestDatabaseShrinksAndBackupsDisappear drops a large table, and later empties the bucket while the node runs.
func TestDatabaseShrinksAndBackupsDisappear(t *testing.T) {
	tier.Soak(t, 90*time.Second)
	p, m := createPostgreSQL(t), createMariaDB(t)
	p.sql("CREATE TABLE stock.large AS SELECT generate_series(1, 1000000)")
	n := newNode(t, p, m)
	n.complete()
	run := func(want string, flags ...string) {
		t.Helper()
		out, err := n.Command(append([]string{"replication", "run", "shopdb"}, flags...)...).CombinedOutput()
		if !strings.Contains(string(out), fmt.Sprintf(" %s ", want)) || (err == nil) != (want == "in sync") {
			t.Fatalf("found %s, %v, expected %s", out, err, want)
		}
	}
	before := p.sql("SELECT clock_timestamp() AT TIME ZONE 'UTC'")
	p.sql("DROP TABLE stock.large")
	for range 4 { // more than retention.last
		run("suspect")
	}
	n.alarm("source of shopdb may be damaged")
	if got := n.restoreOrders(before).sql("SELECT count(*) FROM stock.large"); got != "1000000" {
		t.Errorf("restored %s rows", got)
	}
	run("in sync", "--accept")

	p.sql("CREATE TABLE stock.other ()") // the store loses a part of the current segment
	n.complete()
	bucket, err := store.OpenS3(n.bucket)
	if err != nil {
		t.Fatal(err)
	}
	for o, err := range bucket.List(t.Context(), "", "") {
		if err != nil {
			t.Fatal(err)
		}
		_ = bucket.Delete(t.Context(), o.Key, o.ETag) // a lease may have been renewed meanwhile
	}
	n.alarm("of stock to vault is blocked: the recovery points have disappeared")
	run("blocked")
	run("in sync", "--accept")
	if got := n.restoreOrders("").sql("SELECT count(*) FROM stock.t"); got != "0" {
		t.Errorf("restored %s rows", got)
	}
}
