package cluster

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// setRoles reloads some nodes with other roles for a node. Nodes that start later have them too.
func (g *rig) setRoles(of policy.NodeID, roles policy.NodeRoles, on ...policy.NodeID) {
	g.t.Helper()
	g.members = maps.Clone(g.members)
	m := g.members[of]
	m.Roles = roles
	g.members[of] = m
	for _, id := range on {
		n := g.nodes[id]
		n.cfg.Members = g.members
		out, err := n.r.Reconfigure(n.cfg, g.now)
		if err != nil {
			g.t.Fatal(err)
		}
		n.decoder.SetKeyring(n.r.Keyring())
		g.handle(n, out)
	}
}

// writerOf returns the author of the stored entry with a key, or "" if there is none.
func (n *node) writerOf(kind policy.Kind, key string) policy.NodeID {
	if s, ok := n.r.Get(policy.EntryKey{Kind: kind, Key: key}); ok {
		return s.Entry.Stamp.Node
	}
	return ""
}

// The hostile node n3 has a real key, and has given itself all roles.
func TestEntriesWithoutTheRoleAreRejected(t *testing.T) {
	// These keys are valid for all kinds.
	taken, fresh := policy.Revocation{Node: "n8", Key: publicOf(8)}.String(), policy.Revocation{Node: "n9", Key: publicOf(9)}.String()
	for roles, kinds := range map[policy.NodeRoles][]policy.Kind{
		{}:              {policy.KindRun, policy.KindPrimary, policy.KindRoles, policy.KindDirection, policy.KindCopy},
		{Exposed: true}: append(policy.Kinds(func(k policy.KindInfo) bool { return k.Writers != policy.OwnNode }), "of-tomorrow"),
	} {
		g := newRig(t, 3, 1)
		g.setRoles("n3", roles, "n1", "n2")
		g.upAll()
		n1, n2, hostile := g.nodes["n1"], g.nodes["n2"], g.nodes["n3"]
		for _, kind := range kinds {
			g.write(n1, g.entry(n1, kind, taken, "{}"))
		}
		g.run(time.Second)
		for _, kind := range kinds {
			winner := g.entry(hostile, kind, taken, "{}")
			switch kind.Info().Merge {
			case policy.MergeHighest:
				winner.Rank = 1
			case policy.MergeFirst:
				winner.Stamp.Wall -= 5000
			}
			g.write(hostile, winner, g.entry(hostile, kind, fresh, "{}"))
		}
		g.run(10 * time.Second) // several exchanges
		for _, n := range []*node{n1, n2} {
			for _, kind := range kinds {
				if first, second := n.writerOf(kind, taken), n.writerOf(kind, fresh); first != "n1" || second != "" {
					t.Errorf("%+v: %s has entries %s by %q and %q, expected only that of n1", roles, n.id, kind, first, second)
				}
			}
			if notes := n.notes(NoteDenied); len(notes) != 1 || notes[0].Node != "n3" || n.r.Denied() == 0 || len(n.out.Lost) > 0 {
				t.Errorf("%+v: %s has the notes %+v and the conflicts %v, expected one note about n3", roles, n.id, notes, n.out.Lost)
			}
		}
	}
}

func TestCountersignatureNeedsTheRole(t *testing.T) {
	for _, tt := range []struct {
		roles policy.NodeRoles
		kind  policy.Kind
		key   string
	}{
		{policy.NodeRoles{}, policy.KindRun, "p-1"},
		{policy.NodeRoles{Exposed: true}, policy.KindOverride, "all"},
		{policy.NodeRoles{Exposed: true}, policy.KindAudit, "AUTHOR/7c1f/1"},
	} {
		for _, author := range []policy.NodeID{"n2", "invented"} {
			g := newRig(t, 3, 1)
			g.setRoles("n3", tt.roles, "n1", "n2")
			if !tt.roles.Exposed {
				g.setRoles("n2", tt.roles, "n1") // the role of the author would be enough
			}
			e := g.entry(g.nodes["n3"], tt.kind, strings.Replace(tt.key, "AUTHOR", string(author), 1), "{}")
			e.Stamp.Node = author
			sealed, err := seal("test", keyOf(9), []policy.Entry{e})
			if err != nil {
				t.Fatal(err)
			}
			g.nodes["n1"].r.cfg.Newcomer = func(time.Time) bool { return true } // other nodes refuse the key
			forged := sealed[0].signedWith(publicOf(9)).countersign("test", "n3", g.keys["n3"])
			g.arrive(flight{to: "n1", data: g.ring().singlesPacket("n3", []*Sealed{forged}, false)})
			if got := g.nodes["n1"].writerOf(e.Kind, e.Key); got != "" {
				t.Errorf("%+v: found an entry of %s, expected none", tt, got)
			}
		}
	}
}

// n1 is the only node with roles, and has lost its disk and its key.
func TestARebuiltNodeGetsTheRecordsOfItsRoles(t *testing.T) {
	g := newRig(t, 3, 1)
	g.setRoles("n2", policy.NodeRoles{}, g.order...)
	g.setRoles("n3", policy.NodeRoles{}, g.order...)
	kinds := []policy.Kind{policy.KindRun, policy.KindPrimary, policy.KindDirection}
	for _, kind := range kinds {
		g.write(g.nodes["n1"], g.entry(g.nodes["n1"], kind, "old", "{}"))
	}
	g.mustAgree(time.Second)
	g.rekey("n1", 8)
	g.reload("n2", "n3")
	rebuilt := g.startEmpty("n1")
	g.upAll()
	g.mustAgree(time.Second)
	g.run(time.Second)

	// n3 is hostile. It signs with its own key and with an invented key.
	for _, signer := range []int{3, 9} {
		forged := sealed(t, signer, g.entry(rebuilt, policy.KindRun, "forged", "{}"))[0].signedWith(publicOf(signer)).countersign("test", "n3", keyOf(3))
		for _, id := range g.order[:2] {
			if err := g.inject(id, g.ring().singlesPacket("n3", []*Sealed{forged}, false)); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, n := range []*node{rebuilt, g.nodes["n2"]} {
		if len(n.disk) != len(kinds) || n.writerOf(policy.KindRun, "forged") != "" {
			t.Errorf("%s has %v, expected only the old records", n.id, n.disk)
		}
	}
}

// A reload reaches the nodes one by one.
func TestRolesChangeNodeByNode(t *testing.T) {
	g := newRig(t, 3, 1)
	g.setRoles("n3", policy.NodeRoles{}, "n1", "n2", "n3")
	g.upAll()
	g.setRoles("n3", policy.NodeRoles{Plan: true}, "n3")
	n3 := g.nodes["n3"]
	g.write(n3, g.entry(n3, policy.KindPrimary, "orders", "{}"), g.entry(n3, policy.KindActiveMetro, "shop", "{}"))
	g.run(10 * time.Second)
	if got := g.nodes["n1"].writerOf(policy.KindPrimary, "orders"); got != "" {
		t.Fatalf("before its reload, n1 has the entry of %s", got)
	}
	g.setRoles("n3", policy.NodeRoles{Plan: true}, "n1", "n2")
	g.mustAgree(15 * time.Second)

	// The entries outlast the roles of their author, also after a restart and on an empty disk.
	g.setRoles("n3", policy.NodeRoles{Exposed: true}, "n1", "n2", "n3")
	g.run(time.Second)
	g.start("n1", g.nodes["n1"].disk)
	n2 := g.start("n2", nil)
	g.upAll()
	g.mustAgree(30 * time.Second)
	if primary, order := n2.writerOf(policy.KindPrimary, "orders"), n2.writerOf(policy.KindActiveMetro, "shop"); primary != "n3" || order != "n3" || len(n2.notes(NoteDenied)) > 0 {
		t.Errorf("found entries by %q and %q and the notes %+v, expected both entries of n3", primary, order, n2.notes(NoteDenied))
	}
}

// An exposed node claims that a tombstone was collected, and offers the order that it has ended.
func TestExposedNodeCannotRestoreAnOrder(t *testing.T) {
	g := newRig(t, 2, 1)
	g.setRoles("n2", policy.NodeRoles{Exposed: true}, "n1")
	g.upAll()
	n1, hostile := g.nodes["n1"], g.nodes["n2"]
	order := g.entry(n1, policy.KindOverride, "all", "{}")
	g.order1(n1, order)
	old, _ := n1.r.Get(order.EntryKey())
	end := g.entry(n1, policy.KindOverride, "all", "")
	end.Deleted = true
	g.order1(n1, end)
	g.mustAgree(time.Second)
	g.run(time.Second)
	tombstone, _ := hostile.r.Get(order.EntryKey())
	hostile.r.collect(tombstone)
	hostile.r.put(old)
	g.run(20 * time.Second)
	if s, ok := n1.r.Get(order.EntryKey()); !ok || !s.Entry.Deleted {
		t.Errorf("found %v, expected the tombstone", s)
	}
	n1.r.collect(tombstone) // as after 90 days
	g.run(20 * time.Second)
	if s, ok := n1.r.Get(order.EntryKey()); ok {
		t.Errorf("found %v, expected no entry", s)
	}
}

func TestUnknownKindsAreForwardedWithinTheQuota(t *testing.T) {
	g := newRig(t, 3, 1)
	g.drop = func(from, to policy.NodeID) bool { return from != "n2" && to != "n2" }
	g.upAll()
	n1, n3 := g.nodes["n1"], g.nodes["n3"]
	for i := range 80 {
		g.write(n1, g.entry(n1, policy.Kind(fmt.Sprint("of-tomorrow-", i)), "key", strings.Repeat("x", maxValue)))
	}
	g.write(n1, g.entry(n1, policy.KindDrain, "site/s1", "{}"))
	const fit = unknownQuota/maxValue - 1
	stored := func(n *node) int { count, _ := n.r.Digest(); return count }
	g.until(time.Minute, func() bool { return stored(n3) > fit })
	if stored(g.nodes["n2"]) != fit+1 || stored(n3) != fit+1 || n3.writerOf(policy.KindDrain, "site/s1") != "n1" {
		t.Errorf("found %d and %d entries, expected %d and the order", stored(g.nodes["n2"]), stored(n3), fit)
	}
}

func TestQuota(t *testing.T) {
	leaf := make([]byte, 1<<20-entryCost)
	of := func(author policy.NodeID, kind policy.Kind) *Sealed {
		return &Sealed{Entry: policy.Entry{Kind: kind, Stamp: policy.Stamp{Node: author}}, leaf: leaf}
	}
	for kind, want := range map[policy.Kind]int{policy.KindSent: 64, policy.KindAudit: 66, "of-tomorrow": 4} {
		q, s, n := quota{}, of("a", kind), 0
		for ; n < 100 && q.check(s, nil, 1024, false) == nil; n++ {
			q.add(s)
		}
		if n != want {
			t.Errorf("%s: found room for %d MiB, expected %d", kind, n, want)
		}
		if q.check(s, s, 1024, false) != nil || q.check(of("b", kind), nil, 1024, false) != nil || q.check(of("a", policy.KindDrain), nil, 1024, false) != nil {
			t.Errorf("%s: a full quota keeps out a new version, another author or another kind", kind)
		}
		q.remove(s)
		if q.check(s, nil, 1024, false) != nil {
			t.Errorf("%s: a removed entry leaves no room", kind)
		}
	}
}

func TestEachFormerKeyHasItsOwnQuota(t *testing.T) {
	leaf, q := make([]byte, kindQuota/64-entryCost), quota{}
	for key := range newcomerKeys + 1 {
		s := &Sealed{Entry: policy.Entry{Kind: policy.KindSent, Stamp: policy.Stamp{Node: "a"}}, leaf: leaf, former: publicOf(key)}
		if err := q.check(s, nil, 0, true); (err == nil) != (key < newcomerKeys) {
			t.Errorf("a newcomer with %d full keys: found %v", key, err)
		}
		n := 0
		for ; n < 100 && q.check(s, nil, 0, false) == nil; n++ {
			q.add(s)
		}
		if n != 64 {
			t.Errorf("key %d: found room for %d MiB, expected 64", key, n)
		}
	}
}

// After a new incarnation, the votes of a node do not count for a moment. A series would end the quorum.
func TestExposedNodeCannotRaiseAnIncarnation(t *testing.T) {
	for _, exposed := range []bool{false, true} {
		g := newRig(t, 2, 1)
		g.setRoles("n2", policy.NodeRoles{Exposed: exposed}, "n1")
		before := g.nodes["n1"].r.Incarnation()
		g.inject("n1", g.nodes["n2"].r.signedPacket(typeStale, "n1", putU64(putU64(nil, before+1), 1)))
		if raised := g.nodes["n1"].r.Incarnation() > before; raised == exposed {
			t.Errorf("the sender is exposed: %t, found that it raised the incarnation: %t", exposed, raised)
		}
	}
}
