package node

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/engine"
	"github.com/scloudstack/pharos/policy"
)

func (c testCluster) stop(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := c[name].stop(); err != nil {
			t.Fatal(err)
		}
	}
}

func (c testCluster) give(t *testing.T, on string, o policy.Order) {
	t.Helper()
	if _, err := c[on].order(o); err != nil {
		t.Fatalf("%s: %v", on, err)
	}
}

// awaitRefill waits until the nodes have the readmission of a site, and copy no entries.
func (c testCluster) awaitRefill(t *testing.T, site policy.SiteID, names ...string) {
	t.Helper()
	for _, name := range names {
		testkit.Until(t, name+" has copied the entries", func() bool {
			copied, err := c[name].node.loop.query(t.Context(), func(l *loop, _ time.Time) bool {
				return l.refill == nil && !l.State.IsLost(site)
			})
			return copied && err == nil
		})
	}
}

// awaitLoss waits until the nodes have the declaration that a site is lost.
func (c testCluster) awaitLoss(t *testing.T, site policy.SiteID, names ...string) {
	t.Helper()
	for _, name := range names {
		testkit.Until(t, name+" has the loss of "+string(site), func() bool {
			lost, err := c[name].node.loop.query(t.Context(), func(l *loop, _ time.Time) bool { return l.State.IsLost(site) })
			return lost && err == nil
		})
	}
}

func loss(sites ...policy.SiteID) policy.Order {
	return policy.Order{Kind: policy.KindSiteLost, Sites: sites, BreakGlass: policy.BuiltinRules()}
}

func readmission(sites ...policy.SiteID) policy.Order {
	return policy.Order{Kind: policy.KindSiteLost, Sites: sites, Clear: true}
}

var failoverToRemote = policy.Order{Kind: policy.KindActiveMetro, Key: "service/shop", Metro: "far"}

// The other lost site has accepted the order before the declaration arrived, and still offers it.
func TestVoidOrderDoesNotReturnFromAnotherLostSite(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	c.start(t, "a1", "b1", "r1")
	c.all(t, addrA, "a1", "b1", "r1")
	c.stop(t, "a1", "b1")
	c.give(t, "r1", loss("city-a", "city-b"))
	c.give(t, "r1", failoverToRemote)
	c.stop(t, "r1")
	c.start(t, "a1", "b1")
	c.give(t, "a1", policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "remote"}, BreakGlass: policy.BuiltinRules()})
	c.all(t, addrR, "a1", "b1")
	c.start(t, "r1")
	c.awaitLoss(t, "city-a", "a1", "b1")

	c.give(t, "r1", readmission("city-a"))
	c.awaitRefill(t, "city-a", "a1", "b1")
	testkit.Until(t, "a1 has exchanged entries with b1", func() bool {
		met, err := c["a1"].node.loop.query(t.Context(), func(l *loop, _ time.Time) bool {
			return !slices.ContainsFunc(l.Replica.Peers(), func(p cluster.Peer) bool { return !p.Met })
		})
		return met && err == nil
	})
	if list := c["a1"].status().Decision.Overrides; len(list) != 0 {
		t.Errorf("a1 holds %+v, expected no override", list)
	}
}

// Both sides have declared each other lost. The later declaration never counts, so its end sets
// nothing aside.
func TestEndOfASuspendedLossIsNoReadmission(t *testing.T) {
	for _, on := range []string{"r1", "a1"} {
		t.Run("ordered on "+on, func(t *testing.T) {
			t.Parallel()
			if testing.Short() {
				t.Skip("takes seconds")
			}
			c := newTestCluster(t)
			c.start(t, "a1", "b1", "r1")
			c.all(t, addrA, "a1", "b1", "r1")
			c.stop(t, "a1", "b1")
			c.give(t, "r1", loss("city-a", "city-b"))
			c.stop(t, "r1")
			c.start(t, "a1", "b1")
			c.give(t, "a1", loss("remote"))
			c.stop(t, "a1", "b1")
			c.start(t, "r1")
			c.give(t, "r1", failoverToRemote)
			c.start(t, "a1", "b1")
			c.awaitLoss(t, "city-a", "a1", "b1")
			testkit.Until(t, "r1 has the later declaration", func() bool { return len(c["r1"].status().Decision.Suspended) == 1 })

			c.give(t, on, readmission("remote"))
			testkit.Until(t, "r1 has its end", func() bool { return len(c["r1"].status().Decision.Suspended) == 0 })
			c.give(t, "r1", readmission("city-a", "city-b"))
			c.awaitRefill(t, "city-a", "a1", "b1", "r1")
			c.give(t, "r1", loss("city-a")) // it replaces the order that has suspended the other
			c.give(t, "r1", readmission("city-a"))
			c.awaitRefill(t, "city-a", "a1", "b1", "r1")
			for _, name := range []string{"a1", "b1", "r1"} {
				kept, err := c[name].node.loop.query(t.Context(), func(l *loop, _ time.Time) bool {
					return len(slices.Collect(l.Replica.Entries(policy.KindActiveMetro))) == 1
				})
				if !kept || err != nil {
					t.Errorf("%s has lost the failover (%v)", name, err)
				}
			}
			c.all(t, addrR, "a1", "b1", "r1")
		})
	}
}

// TestVoidOrderStaysVoid has a lost site's node take a later order than the others, which is void
// for them: once the site is readmitted, by an order given there, the node reports its order and
// answers as the others do, also after a restart.
func TestVoidOrderStaysVoid(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	c.start(t, "a1", "b1", "r1")
	c.all(t, addrA, "a1", "b1", "r1")
	c.stop(t, "a1")
	testkit.Until(t, "b1 can't reach a1", func() bool { return strings.Contains(c["b1"].status().Decision.Quorum, "1 of 3 sites unreachable") })
	c.give(t, "b1", policy.Order{Kind: policy.KindSiteLost, Key: "city-a"})
	c.give(t, "b1", policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-b"}})
	c.all(t, addrB, "b1", "r1")
	c.stop(t, "b1", "r1")
	c.start(t, "a1")
	c.give(t, "a1", policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "city-a"}})
	c["a1"].wantAnswer(addrA)
	c.start(t, "b1", "r1")
	testkit.Until(t, "a1 knows of its loss", func() bool { return strings.Contains(c["a1"].status().Decision.Quorum, "declared lost") })
	if res, err := c["a1"].order(policy.Order{Kind: policy.KindSiteLost, Key: "city-a", Clear: true}); err != nil || res.Partial != "" {
		t.Fatalf("%+v, %v", res, err)
	}
	c.all(t, addrB, "a1", "b1", "r1")
	const setAside = "conflict/set-aside/a1"
	reported := func() bool {
		s := c["a1"].status().Summary
		return slices.Contains(s.AlarmKeys(), setAside)
	}
	testkit.Until(t, "a1 reports its order", reported)
	if _, err := c["a1"].order(policy.Order{Kind: policy.KindAck, Key: setAside}); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the acknowledgment ends the alarm", func() bool { return !reported() })
	c.stop(t, "a1")
	c.start(t, "a1")
	c["a1"].wantAnswer(addrB)
	if list := c["a1"].status().Decision.Overrides; len(list) != 1 || list[0].Override.Site != "city-b" {
		t.Errorf("a1 holds %+v", list)
	}
}

// TestReadmitTwoSites readmits two sites with one order. Both copy their entries from the remote
// site, not from each other, so no answer changes.
func TestReadmitTwoSites(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	c.start(t, "a1", "b1", "r1")
	c.all(t, addrA, "a1", "b1", "r1")
	for _, o := range []policy.Order{
		{Kind: policy.KindSiteLost, Sites: []policy.SiteID{"city-a", "city-b"}, BreakGlass: policy.BuiltinRules()},
		{Kind: policy.KindActiveMetro, Key: "service/shop", Metro: "far"},
	} {
		if _, err := c["r1"].order(o); err != nil {
			t.Fatal(err)
		}
	}
	c.all(t, addrR, "a1", "b1", "r1")
	revision := func(name string) uint64 { return c[name].status().Node.Revision.Number }
	before := map[string]uint64{"a1": revision("a1"), "b1": revision("b1")}
	if _, err := c["a1"].order(policy.Order{Kind: policy.KindSiteLost, Sites: []policy.SiteID{"city-a", "city-b"}, Clear: true}); err != nil {
		t.Fatal(err)
	}
	for name, number := range before {
		testkit.Until(t, name+" has copied the entries", func() bool {
			copied, err := c[name].node.loop.query(t.Context(), func(l *loop, _ time.Time) bool { return l.refill == nil })
			return copied && err == nil
		})
		if now := revision(name); now != number {
			t.Errorf("%s changed its answers: revision %d, expected %d", name, now, number)
		}
	}
}

// b1 accepts the order before it has the declaration. The order has replaced one that counts.
func TestAcceptedVoidOrderIsDiscarded(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	c.start(t, "a1", "b1", "r1")
	c.all(t, addrA, "a1", "b1", "r1")
	c["r1"].override("city-b")
	c.all(t, addrB, "a1", "b1", "r1")
	c.stop(t, "a1", "b1")
	c.give(t, "r1", loss("city-a"))
	c.stop(t, "r1")
	c.start(t, "a1", "b1")
	c.give(t, "a1", policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "remote"}, BreakGlass: policy.BuiltinRules()})
	c.all(t, addrR, "a1", "b1")
	c.start(t, "r1")
	c.all(t, addrB, "b1", "r1")
	testkit.Until(t, "b1 has the former override, and reports the void one", func() bool {
		s := c["b1"].status()
		return len(s.Decision.Overrides) == 1 && slices.Contains(s.Summary.AlarmKeys(), "conflict/set-aside/a1")
	})
	c.stop(t, "a1", "b1", "r1")
	c.start(t, "b1")
	c["b1"].wantAnswer(addrB)
}

// TestReadmissionWithoutAPeer loses the only site with current entries before the readmission. The others
// then have the only records of its failover, and a run must find them.
func TestReadmissionWithoutAPeer(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	stored := func(name string, kind policy.Kind) int {
		entries, err := c[name].node.loop.query(t.Context(), func(l *loop, _ time.Time) []policy.Entry { return l.stored(kind) })
		if err != nil {
			t.Fatal(err)
		}
		return len(entries)
	}
	want := func(when, name string, kind policy.Kind, count int) {
		t.Helper()
		if found := stored(name, kind); found != count {
			t.Errorf("%s: %s has %d entries of the kind %s, expected %d", when, name, found, kind, count)
		}
	}
	c.start(t, "a1", "b1", "r1")
	c.all(t, addrA, "a1", "b1", "r1")
	c.give(t, "a1", policy.Order{Kind: policy.KindDrain, Key: "site/city-b"})
	c.stop(t, "a1", "b1")
	c.give(t, "r1", loss("city-a", "city-b"))
	c.give(t, "r1", failoverToRemote)
	c.start(t, "a1", "b1")
	c.all(t, addrR, "a1", "b1")
	c.awaitLoss(t, "city-a", "a1", "b1")
	c.stop(t, "r1")
	override := policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "remote"}, BreakGlass: policy.BuiltinRules()}
	c.give(t, "a1", override) // it is void

	c.give(t, "a1", readmission("city-a", "city-b"))
	for _, name := range []string{"a1", "b1"} {
		testkit.Until(t, name+" has the readmission", func() bool {
			copying, err := c[name].node.loop.query(t.Context(), func(l *loop, _ time.Time) bool { return l.refill != nil })
			return copying && err == nil
		})
		want("after the readmission", name, policy.KindDrain, 1)
		want("after the readmission", name, policy.KindActiveMetro, 1)
		want("after the readmission", name, policy.KindOverride, 0)
	}

	c.stop(t, "b1")
	c.give(t, "a1", policy.Order{Kind: policy.KindDrain, Key: "site/remote", BreakGlass: policy.BuiltinRules()}) // it counts
	c.stop(t, "a1")
	c.start(t, "a1")
	want("after a restart", "a1", policy.KindDrain, 2)
	want("after a restart", "a1", policy.KindActiveMetro, 1)
	want("after a restart", "a1", policy.KindOverride, 0)
}

// TestLossOfAnotherSiteArrivesDuringARefill has a node that learns only after its own readmission that an order is void.
func TestLossOfAnotherSiteArrivesDuringARefill(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	c.start(t, "a1", "b1", "r1")
	c.all(t, addrA, "a1", "b1", "r1")
	c.stop(t, "b1")
	c.give(t, "r1", loss("city-a"))
	c.awaitLoss(t, "city-a", "a1")
	c.stop(t, "a1")
	c.give(t, "r1", loss("city-b"))
	c.stop(t, "r1")
	c.start(t, "a1", "b1")
	c.give(t, "b1", policy.Order{Kind: policy.KindOverride, Key: "service/shop", Override: &policy.Override{Site: "remote"}, BreakGlass: policy.BuiltinRules()})
	c.all(t, addrR, "a1", "b1")
	c.stop(t, "b1")
	c.give(t, "a1", readmission("city-a"))

	c.start(t, "r1")
	c.awaitLoss(t, "city-b", "a1")
	c.awaitRefill(t, "city-a", "a1")
	if list := c["a1"].status().Decision.Overrides; len(list) != 0 {
		t.Errorf("a1 holds %+v, expected no override", list)
	}
}

// TestRefillNeedsAnExchangeOfItsOwn gets the readmission with the end of an exchange, in which the void entries still counted.
func TestRefillNeedsAnExchangeOfItsOwn(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	c.start(t, "a1", "r1")
	c.give(t, "r1", loss("city-a"))
	c.awaitLoss(t, "city-a", "a1")
	c.stop(t, "r1")
	copying, err := c["a1"].node.loop.change(t.Context(), func(l *loop, _ time.Time) bool {
		end := policy.Entry{Kind: policy.KindSiteLost, Key: "city-a", Deleted: true}
		l.apply(engine.Ready{Merged: []policy.Entry{end}, Met: []policy.NodeID{"r1"}})
		return l.refill != nil
	})
	if !copying || err != nil {
		t.Errorf("a1 has ended its refill (%v), expected that it waits for r1", err)
	}
}
