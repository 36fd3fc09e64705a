package node

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// newUploadsCluster starts a cluster whose shop needs a dataset that is only copied once an hour. Only a1
// can reach the stores.
func newUploadsCluster(t *testing.T, hold string) testCluster {
	c := newTestCluster(t)
	r := c["a1"]
	stores := "stores:\n"
	for _, site := range []string{"city-a", "city-b", "remote"} {
		if err := os.MkdirAll(filepath.Join(r.dir, site, "uploads"), 0o700); err != nil {
			t.Fatal(err)
		}
		stores += "  " + site + ": {site: " + site + ", dir: " + site + ", shared: true}\n"
	}
	r.write("city-a/uploads/first", "1")
	r.edit("a1: {site: city-a,", "a1: {site: city-a, roles: [dns, probe, replicate],")
	r.edit("services:\n", stores+"datasets:\n  uploads: {from: city-a/uploads/, to: [city-b, remote]}\nservices:\n")
	r.edit("    ttl: 10s\n", "    ttl: 10s\n    needs: {datasets: [uploads]}\n")
	r.edit("hold: 0s", "hold: "+hold)
	c.start(t, "a1", "b1", "r1")
	for _, r := range c {
		testkit.Until(t, "both sites are up", func() bool {
			return r.endpoint("city-a").Health == policy.Up && r.endpoint("city-b").Health == policy.Up && r.status().Decision.Services[0].Move > 0
		})
	}
	testkit.Until(t, "the first copy", func() bool { return !r.node.replicator.Status()[0].CompleteTo.IsZero() })
	return c
}

func TestDrainAndReturnCopyFirst(t *testing.T) {
	t.Parallel()
	c := newUploadsCluster(t, "1h")
	owner, r := c["a1"], c["r1"]
	moves := func(o policy.Order, from, to policy.SiteID, answer string) {
		t.Helper()
		file := "/uploads/before-" + string(o.Kind)
		r.write(string(from)+file, "2")
		result, err := r.order(o)
		if want := []policy.Copy{{Dataset: "uploads", From: from, To: to}}; err != nil || !slices.Equal(result.Preview.Copies, want) || !result.Preview.Names[0].Changed {
			t.Fatalf("%s: found %+v and the error %v, expected a new answer after the copy of %v", o.Kind, result.Preview, err, want)
		}
		if _, err := os.Stat(filepath.Join(r.dir, string(to)+file)); err != nil {
			t.Errorf("%s: %v", o.Kind, err)
		}
		c.all(t, answer, "a1", "b1", "r1")
	}
	drain := policy.Order{Kind: policy.KindDrain, Key: "endpoint/shop/city-a"}

	owner.pauseUploads(true)
	_, err := r.order(drain)
	if refusal, _ := errors.AsType[*policy.Refusal](err); refusal == nil || refusal.Rule != policy.RuleCopy || !strings.Contains(refusal.Text, "paused") {
		t.Fatalf("found the error %v, expected a refusal that names the pause", err)
	}
	r.wantAnswer(addrA)
	owner.pauseUploads(false)
	moves(drain, "city-a", "city-b", addrB)

	if _, err := owner.node.replicator.SetSource(t.Context(), "uploads", "city-b"); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the copy back", func() bool {
		s := owner.node.replicator.Status()[0]
		return s.Source == "city-b" && !s.CompleteTo.IsZero()
	})
	drain.Clear = true
	if _, err := r.order(drain); err != nil {
		t.Fatal(err)
	}
	moves(policy.Order{Kind: policy.KindReturn, Key: "shop"}, "city-b", "city-a", addrA)
}

// The hold is 0s, so only the copy delays the return.
func TestReturnWaitsForTheCopy(t *testing.T) {
	t.Parallel()
	c := newUploadsCluster(t, "0s")
	owner, r := c["a1"], c["r1"]
	owner.pauseUploads(true)
	drain := policy.Order{Kind: policy.KindDrain, Key: "endpoint/shop/city-a", BreakGlass: []string{policy.RuleCopy}}
	for _, drain.Clear = range []bool{false, true} {
		if _, err := r.order(drain); err != nil {
			t.Fatal(err)
		}
	}
	r.wantAnswer(addrB)
	if w := r.status().Decision.Services[0].Waiting; len(w) != 1 || !slices.Equal(w[0].Datasets, []string{"uploads"}) {
		t.Errorf("found %+v, expected a wait for uploads", w)
	}
	r.wantAlarm("return/city-a/shop", true)
	r.write("city-b/uploads/late", "2")
	if _, err := owner.node.replicator.SetSource(t.Context(), "uploads", "city-b"); err != nil {
		t.Fatal(err)
	}
	owner.pauseUploads(false)
	c.all(t, addrA, "a1", "b1", "r1")
	if _, err := os.Stat(filepath.Join(r.dir, "city-a/uploads/late")); err != nil {
		t.Error(err)
	}
}

func (r *rig) pauseUploads(paused bool) {
	r.t.Helper()
	if err := r.node.replicator.Order(r.t.Context(), "uploads", "", func(o *replication.Orders) { o.Paused = paused }); err != nil {
		r.t.Fatal(err)
	}
	testkit.Until(r.t, "the order to pause or resume", func() bool { return (r.node.replicator.Status()[0].Condition == replication.Paused) == paused })
}
