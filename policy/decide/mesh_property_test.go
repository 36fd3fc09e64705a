package decide

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// genMesh returns a cluster of two to four sites with one to three nodes each.
func genMesh(t *rapid.T) *mesh {
	cfg := *genConfig(t)
	cfg.Nodes = nil
	for i, site := range cfg.Sites {
		most := 2
		if i > 1 {
			most = 1
		}
		for n := range rapid.IntRange(1, most).Draw(t, "nodes") {
			cfg.Nodes = append(cfg.Nodes, policy.Node{ID: policy.NodeID(fmt.Sprintf("node-%d%c", i, 'a'+n)), Site: site.ID, Probes: n == 0 || rapid.Bool().Draw(t, "probes")})
		}
	}
	cfg.ColdStart = policy.ColdStart(rapid.IntRange(0, 1).Draw(t, "cold"))
	cfg.Observers = rapid.IntRange(1, 2).Draw(t, "observers")
	m := newMesh(t.Fatalf, t.Logf, cfg, epochStart)
	m.quiet = true
	return m
}

// disturb changes the network, a node or a target at random.
func disturb(t *rapid.T, m *mesh) {
	all := m.all()
	a, b := all[rapid.IntRange(0, len(all)-1).Draw(t, "a")], all[rapid.IntRange(0, len(all)-1).Draw(t, "b")]
	targets := []string{"*"}
	for id := range m.cfg.Targets {
		targets = append(targets, string(id))
	}
	slices.Sort(targets)
	target := rapid.SampledFrom(targets).Draw(t, "target")
	switch rapid.IntRange(0, 9).Draw(t, "what") {
	case 0:
		m.cuts[[2]policy.NodeID{a.id, b.id}], m.cuts[[2]policy.NodeID{b.id, a.id}] = a != b, a != b
	case 1:
		m.cuts[[2]policy.NodeID{a.id, b.id}] = a != b
	case 2:
		clear(m.cuts)
	case 3:
		a.s = nil
	case 4:
		if a.s == nil {
			if rapid.IntRange(0, 3).Draw(t, "empty") == 0 {
				a.disk, a.health, a.stamped = map[policy.EntryKey]policy.Entry{}, map[policy.TargetID]policy.HealthEntry{}, time.Time{}
			}
			m.start(a)
		}
	case 5:
		m.fails[target] = policy.Outcome(rapid.IntRange(1, 2).Draw(t, "how"))
	case 6:
		m.fails[target+" "+string(a.id)] = policy.Timeout
	case 7:
		clear(m.fails)
	case 8:
		orderAnywhere(t, m, a)
	case 9:
		m.skew[a.id] = time.Duration(rapid.IntRange(-90, 90).Draw(t, "skew")) * time.Second
	}
}

func orderAnywhere(t *rapid.T, m *mesh, n *member) {
	if n.s == nil {
		return
	}
	w := &world{t: t, cfg: n.s.ix.cfg, s: n.s}
	o := w.drawOrder()
	site := m.cfg.Sites[rapid.IntRange(0, len(m.cfg.Sites)-1).Draw(t, "site")]
	switch rapid.IntRange(0, 5).Draw(t, "cluster order") {
	case 0:
		o = policy.Order{Kind: policy.KindSiteLost, Key: string(site.ID), Clear: rapid.Bool().Draw(t, "readmit"), Author: "ann", Reason: "test"}
	case 1:
		o = policy.Order{Kind: policy.KindActiveMetro, Key: "all", Metro: site.Metro, Author: "ann", Reason: "test"}
	case 2:
		o = policy.Order{Kind: policy.KindRejoin, Author: "ann", Reason: "test"}
	}
	p, err := n.s.PreviewOrder(o, m.clock(n))
	if err != nil {
		return
	}
	m.give(n, p.Entries)
	if n.s.peerWait != nil {
		return
	}
	for _, e := range p.Entries {
		if have := n.s.entries[e.EntryKey()]; have.Stamp != e.Stamp {
			t.Fatalf("the order %+v was beaten by %+v, which it knew", e, have)
		}
	}
}

// checkMesh checks the invariants of every moment on all nodes: no empty answer, no standby site
// without an operator order, no answer from a waiting node, and none from an earlier epoch than the
// node knows.
func checkMesh(t *rapid.T, m *mesh) {
	for _, n := range m.all() {
		if n.s == nil {
			continue
		}
		w := &world{t: t, cfg: n.s.ix.cfg, s: n.s}
		for svc := range n.s.ix.services {
			in := &n.s.ix.services[svc]
			if move := n.s.svcs[svc].main.move; move != nil && move.Epoch != n.s.epochOf(in.ID) {
				t.Fatalf("%s answers %s by epoch %v, and knows %v", n.id, in.ID, move.Epoch, n.s.epochOf(in.ID))
			}
			for name, a := range n.s.svcs[svc].answers {
				switch {
				case n.s.peerWait != nil && !a.Fail:
					t.Fatalf("%s is held and answers %s", n.id, a.Name)
				case n.s.peerWait == nil && (n.s.svcs[svc].main.move != nil || a.Fail):
					w.checkAnswer(svc, name, a)
				}
			}
		}
		_ = n.s.Status(m.clock(n))
		for _, name := range n.s.names() {
			if _, err := n.s.Explain(policy.Query{Name: name}, m.clock(n)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// checkAgreed checks that after a repair all nodes serve, with the same answers and entries.
func checkAgreed(t *rapid.T, m *mesh) {
	first := m.all()[0]
	for _, n := range m.all() {
		if n.s.peerWait != nil {
			t.Fatalf("%s is held: %s, waits for %v", n.id, n.s.WaitingForPeers(), n.s.unsyncedSites())
		}
		if !n.s.quorum && n.s.isVotingSite(n.s.ix.ownSite()) {
			t.Fatalf("%s hears no majority", n.id)
		}
		if n.s.rev.Digest != first.s.rev.Digest {
			t.Fatalf("%s answers\n%s\n%s answers\n%s", first.id, snapshot(first.s), n.id, snapshot(n.s))
		}
		for key, e := range first.s.entries {
			if have, ok := n.s.entries[key]; !ok || have.Stamp != e.Stamp {
				t.Fatalf("%s holds %s %s of %v, %s of %v", first.id, key.Kind, key.Key, e.Stamp, n.id, have.Stamp)
			}
		}
		if len(n.s.entries) != len(first.s.entries) {
			t.Fatalf("%s holds %d entries, %s %d", first.id, len(first.s.entries), n.id, len(n.s.entries))
		}
	}
}

func TestMeshProperties(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoTest, tier.Seeded)
	checks := flag.Lookup("rapid.checks").Value // a mesh takes far longer than the cases of other properties
	usual := checks.String()
	t.Cleanup(func() { _ = checks.Set(usual) })
	if err := checks.Set(tier.Size("20", "100")); err != nil {
		t.Fatal(err)
	}
	rapid.Check(t, func(t *rapid.T) {
		m := genMesh(t)
		for _, n := range m.all() {
			if rapid.IntRange(0, 3).Draw(t, "fresh") > 0 {
				n.stamped = m.now
			}
			m.start(n)
		}
		m.meet()
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			disturb(t, m)
			m.pass(time.Duration(rapid.IntRange(1, 8).Draw(t, "wait")) * time.Second)
			checkMesh(t, m)
		}
		clear(m.cuts)
		clear(m.fails)
		clear(m.skew)
		for _, n := range m.all() {
			if n.s == nil {
				m.start(n)
			}
		}
		m.pass(4 * time.Minute) // all delays by clocks, holds and expiring orders have ended
		checkMesh(t, m)
		checkAgreed(t, m)
	})
}
