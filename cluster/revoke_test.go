package cluster

import (
	"crypto/ed25519"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy"
)

func publicOf(seed int) ed25519.PublicKey { return keyOf(seed).Public().(ed25519.PublicKey) }

// rekey stops a node, and gives it the key of a seed in the next configuration. Seed 0 removes it.
func (g *rig) rekey(id policy.NodeID, seed int) {
	g.members = maps.Clone(g.members)
	m := g.members[id]
	m.PublicKey, g.keys[id] = publicOf(seed), keyOf(seed)
	g.members[id] = m
	if seed == 0 {
		delete(g.members, id)
	}
	delete(g.nodes, id)
	g.order = slices.DeleteFunc(g.order, func(n policy.NodeID) bool { return n == id && seed == 0 })
}

func (g *rig) reload(ids ...policy.NodeID) {
	g.t.Helper()
	for _, id := range ids {
		n := g.nodes[id]
		out, err := n.r.Reconfigure(g.config(id), g.now)
		if err != nil {
			g.t.Fatal(err)
		}
		n.decoder.SetKeyring(n.r.Keyring())
		g.handle(n, out)
	}
}

func (g *rig) revoke(on *node, stolen policy.NodeID, since time.Time) RevokeEffect {
	g.t.Helper()
	effect, err := on.r.PreviewRevoke(stolen, since)
	if err != nil {
		g.t.Fatal(err)
	}
	for _, r := range effect.Revocations {
		g.order1(on, g.entry(on, policy.KindRevoke, r.String(), ""))
	}
	return effect
}

// wantDrains compares the drains of nodes, as "KEY AUTHOR", in memory and on disk.
func (g *rig) wantDrains(want string, ids ...policy.NodeID) {
	g.t.Helper()
	for _, id := range ids {
		for place, all := range map[string][]*Sealed{"memory": slices.Collect(g.nodes[id].r.Entries()), "disk": slices.Collect(maps.Values(g.nodes[id].disk))} {
			var found []string
			for _, s := range all {
				if s.Entry.Kind == policy.KindDrain {
					found = append(found, s.Entry.Key+" "+string(s.Entry.Stamp.Node))
				}
			}
			slices.Sort(found)
			if strings.Join(found, ", ") != want {
				g.t.Errorf("%s of %s: found the drains %q, expected %q", place, id, found, want)
			}
		}
	}
}

// writeRecords writes three audit records of the chain NODE/aa.
func (g *rig) writeRecords(n *node) {
	audit := newAudit(g.t.(*testing.T), n, AuditConfig{}, nil)
	for range 3 {
		g.write(n, audit.Add(Record{Who: "ann", What: "order"}, g.now)...)
	}
}

// cutOf returns a record that deletes the three records of a node.
func (g *rig) cutOf(id policy.NodeID) policy.Entry {
	head := recordHash(g.nodes["n1"].disk[policy.EntryKey{Kind: policy.KindAudit, Key: string(id) + "/aa/3"}].Entry)
	return policy.Entry{
		Kind: policy.KindAudit, Key: string(id) + "/aa/4", Stamp: policy.Stamp{Wall: g.now.UnixMilli(), Node: id},
		Value: encodeRecord(Record{Prev: head, Cut: &Cut{First: 1, Through: 3, Hash: head}}),
	}
}

// n3 is hostile. It writes an order in the name of n2, and deletes the audit records of n2.
func TestACountersignatureForgesNothing(t *testing.T) {
	for name, tt := range map[string]struct {
		author   policy.NodeID
		signer   int
		former   ed25519.PublicKey
		rekeyed  int // the next key of n2: 0 removes it
		newcomer bool
	}{
		"without a former key":          {"n2", 3, nil, 2, false},
		"with the author's key":         {"n2", 3, publicOf(2), 2, false},
		"with its own key":              {"n2", 3, publicOf(3), 2, false},
		"with its own key, to newcomer": {"n2", 3, publicOf(3), 2, true},
		"with an invented key":          {"n2", 9, publicOf(9), 2, false},
		"of an invented node":           {"n9", 9, publicOf(9), 2, false},
		"of a removed node":             {"n2", 9, publicOf(9), 0, false},
		"of a removed node, its key":    {"n2", 3, publicOf(2), 0, false},
		"of a rekeyed node":             {"n2", 9, publicOf(9), 8, false},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, 3, 1)
			a := g.nodes["n1"]
			g.writeRecords(g.nodes["n2"])
			g.run(time.Second)
			g.rekey("n2", tt.rekeyed)
			g.reload("n1")
			a.r.cfg.Newcomer = func(time.Time) bool { return tt.newcomer }
			before := a.r.tree.root.total
			order := policy.Entry{Kind: policy.KindDrain, Key: "site/s1", Stamp: policy.Stamp{Wall: g.now.UnixMilli(), Node: tt.author}}
			for _, e := range []policy.Entry{order, g.cutOf("n2")} {
				forged := sealed(t, tt.signer, e)[0].signedWith(tt.former).countersign("test", "n3", keyOf(3))
				if err := g.inject("n1", g.ring().singlesPacket("n3", []*Sealed{forged}, false)); err != nil {
					t.Fatal(err)
				}
			}
			if a.r.tree.root.total != before || len(a.disk) != 3 || len(a.notes(NoteRefused)) != 2 {
				t.Errorf("found %v and the notes %v, expected the three records and two refusals", a.disk, a.out.Notes)
			}
		})
	}
}

// The thief of n3 has the former key of n2 too.
func TestAFormerKeyDeletesNoRecordOfTheCurrentKey(t *testing.T) {
	g := newRig(t, 3, 1)
	g.rekey("n2", 8)
	g.reload("n1")
	g.writeRecords(g.start("n2", nil))
	g.run(time.Second)
	cut := sealed(t, 2, g.cutOf("n2"))[0].signedWith(publicOf(2)).countersign("test", "n3", keyOf(3))
	if err := g.inject("n1", g.ring().singlesPacket("n3", []*Sealed{cut}, false)); err != nil {
		t.Fatal(err)
	}
	v := Verify(g.start("n1", g.nodes["n1"].disk).r.AuditEntries())
	if v[0].First != 1 || v[0].Records != 4 || !slices.Equal(v[0].Countersigners, []policy.NodeID{"n3"}) {
		t.Errorf("found %+v, expected all records, and n3 as a countersigner", v)
	}
}

func TestRevokeDiscardsTheEntriesOfAStolenKey(t *testing.T) {
	for name, seed := range map[string]int{"removed": 0, "rekeyed": 8} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, 4, 1)
			g.upAll()
			a, thief := g.nodes["n1"], g.nodes["n3"]
			g.write(a, g.entry(a, policy.KindDrain, "replaced", ""), g.entry(a, policy.KindDrain, "other", ""))
			g.write(thief, g.entry(thief, policy.KindDrain, "before", ""))
			g.run(time.Second)
			theft := g.now
			g.writeRecords(thief)
			g.run(time.Second)
			ahead := g.entry(thief, policy.KindDrain, "ahead", "")
			ahead.Stamp.Wall = policy.Horizon(g.now).UnixMilli()
			g.write(thief, ahead, g.entry(thief, policy.KindDrain, "replaced", ""), g.cutOf("n3"))
			g.mustAgree(time.Second)
			if _, err := a.r.PreviewRevoke("n3", theft); err == nil || !strings.Contains(err.Error(), "still lists the key of n3") {
				t.Errorf("found %v, expected that the key must leave the configuration first", err)
			}

			g.rekey("n3", seed)
			g.reload("n1", "n2") // n4 follows later
			effect := g.revoke(a, "n3", theft)
			if len(effect.Discarded) != 2 || len(effect.Kept) != 1 {
				t.Errorf("found %+v, expected two discarded entries and one kept", effect)
			}
			g.run(10 * time.Second)
			g.wantDrains("before n3, other n1", "n1", "n2")
			g.wantDrains("ahead n3, before n3, other n1, replaced n3", "n4")
			if notes := g.nodes["n4"].notes(NoteRefused); len(notes) == 0 || !strings.Contains(notes[0].Detail, "the configuration on n4 still lists the revoked key of n3") {
				t.Errorf("found the notes %v on n4", notes)
			}

			g.order1(a, g.entry(a, policy.KindDrain, "ahead", "")) // with an earlier stamp than the thief's
			g.reload("n4")
			if seed != 0 { // it has kept its data folder, and must not sign the thief's entries again
				former := g.config("n3")
				former.Former = map[policy.NodeID][]ed25519.PublicKey{"n3": {publicOf(3)}}
				_, out, err := New(former, slices.Collect(maps.Values(thief.disk)), g.now)
				if err != nil {
					t.Fatal(err)
				}
				g.handle(thief, Out{Keep: out.Keep})
				b := g.start("n3", thief.disk)
				g.handle(b, b.r.Up("n1", g.now))
			}
			g.mustAgree(10 * time.Second)
			for id, n := range g.nodes {
				g.start(id, n.disk)
				g.wantDrains("ahead n1, before n3, other n1", id)
			}
			v := Verify(g.nodes["n2"].r.AuditEntries())[0]
			if diff := cmp.Diff([]Break{{4, "a revoked key has deleted the records up to 3"}}, v.Breaks); diff != "" || v.Revoked != 1 {
				t.Errorf("%d revoked records, breaks:\n%s", v.Revoked, diff)
			}
		})
	}
}

// n3 is hostile. It revokes a key in use, and tries to lift the revocation of n4.
func TestAHostileNodeNeitherRevokesAListedKeyNorLiftsARevocation(t *testing.T) {
	g := newRig(t, 4, 1)
	a, hostile := g.nodes["n1"], g.nodes["n3"]
	for _, n := range []*node{a, g.nodes["n4"]} {
		g.write(n, g.entry(n, policy.KindDrain, string(n.id), ""))
	}
	g.run(time.Second)
	g.rekey("n4", 0)
	g.reload("n1", "n2", "n3")
	stolen, _ := hostile.r.Get(policy.EntryKey{Kind: policy.KindDrain, Key: "n4"})
	revocation := g.revoke(a, "n4", time.Time{}).Revocations[0]
	g.run(time.Second)

	forge := func(r policy.Revocation, deleted bool) *Sealed {
		return sealed(t, 3, policy.Entry{Kind: policy.KindRevoke, Key: r.String(), Stamp: policy.Stamp{Wall: epoch.UnixMilli(), Node: "n3"}, Deleted: deleted})[0]
	}
	future := forge(policy.Revocation{Node: "n2", Key: publicOf(8)}, false)
	if err := g.inject("n1", g.ring().singlesPacket("n3", []*Sealed{
		forge(policy.Revocation{Node: "n1", Key: publicOf(1)}, false), forge(policy.Revocation{Node: "n9", Key: publicOf(1)}, false),
		forge(revocation, true), forge(policy.Revocation{Node: "n4", Key: publicOf(4), Since: g.now}, false), future, stolen,
	}, false)); err != nil {
		t.Fatal(err)
	}
	g.wantDrains("n1 n1", "n1")
	if notes := a.notes(NoteRefused); len(notes) != 3 {
		t.Errorf("found the notes %v, expected three refusals", notes)
	}
	g.rekey("n2", 8)
	g.reload("n1")
	if a.r.holds(future) {
		t.Error("the revocation of a key has outlasted its entry into the configuration")
	}
}

// The revocation arrives in one packet with an entry that it covers.
func TestARevokedEntryNeverReachesTheDecision(t *testing.T) {
	g := newRig(t, 3, 1)
	a, b := g.nodes["n1"], g.nodes["n2"]
	g.write(b, g.entry(b, policy.KindDrain, "site/s1", ""))
	g.run(time.Second)
	stolen := sealed(t, 3, g.entry(g.nodes["n3"], policy.KindDrain, "site/s1", ""))[0]
	g.rekey("n3", 0)
	g.reload("n1", "n2")
	revocation := sealed(t, 1, g.entry(a, policy.KindRevoke, policy.Revocation{Node: "n3", Key: publicOf(3)}.String(), ""))[0]
	m, err := b.decoder.Decode(g.ring().singlesPacket("n1", []*Sealed{a.r.vouched(stolen, publicOf(3)), revocation}, false))
	if err != nil {
		t.Fatal(err)
	}
	if out := b.r.Receive([]Message{m}, g.now); len(out.Merged)+len(out.Lost) > 0 || len(out.Keep) != 1 || len(out.Discarded) != 1 {
		t.Errorf("found %+v, expected only the revocation and the discarded key", out)
	}
	g.upAll() // n1 still has the order that the thief replaced on n2
	g.mustAgree(time.Second)
	g.wantDrains("site/s1 n2", "n1", "n2")
}

// n3 is hostile. It claims to have collected a tombstone, to restore the order in the name of n2.
func TestAHostileNodeRestoresNoOrderThatHasJustEnded(t *testing.T) {
	g := newRig(t, 3, 1)
	a, b, hostile := g.nodes["n1"], g.nodes["n2"], g.nodes["n3"]
	order, end := g.entry(b, policy.KindDrain, "site/s1", ""), g.entry(b, policy.KindDrain, "site/s1", "")
	end.Deleted = true
	g.write(b, end)
	g.run(time.Second)
	tombstone, _ := a.r.Get(end.EntryKey())
	for i, step := range []turn{{collected: []uint64{short(tombstone.hash)}}, {entries: sealed(t, 2, order)}} {
		step.mine = uint64(i + 1)
		if err := g.inject("n1", hostile.r.signedPacket(typeExchange, "n1", step.append(nil))); err != nil {
			t.Fatal(err)
		}
	}
	if !a.r.holds(tombstone) {
		t.Errorf("found %v, expected the tombstone", a.disk)
	}
}

func TestABackdatedCutOfARevokedKeyBreaksTheChain(t *testing.T) {
	g := newRig(t, 3, 1)
	a, thief := g.nodes["n1"], g.nodes["n3"]
	g.writeRecords(thief)
	g.run(time.Second)
	g.write(thief, g.cutOf("n3"))
	g.run(time.Second)
	g.rekey("n3", 0)
	g.reload("n1")
	g.revoke(a, "n3", g.now)
	if diff := cmp.Diff([]Break{{4, "a revoked key has deleted the records up to 3"}}, Verify(a.r.AuditEntries())[0].Breaks); diff != "" {
		t.Error(diff)
	}
}

func TestTheRevocationsOfAThiefAreLimitedAndShown(t *testing.T) {
	g := newRig(t, 3, 1)
	a := g.nodes["n1"]
	var flood []policy.Entry
	for i := range 500 {
		flood = append(flood, g.entry(g.nodes["n3"], policy.KindRevoke, policy.Revocation{Node: "n9", Key: fmt.Appendf(nil, "%032d", i)}.String(), ""))
	}
	for batch := range slices.Chunk(sealed(t, 3, flood...), 50) {
		if err := g.inject("n1", g.ring().singlesPacket("n3", batch, false)); err != nil {
			t.Fatal(err)
		}
	}
	stored := len(a.disk)
	if stored < 300 || stored > 450 {
		t.Errorf("found %d revocations, expected about 400", stored)
	}
	a.r.addRevocation(flood[0])
	if a.r.revoking {
		t.Error("a repeated revocation reads all entries again")
	}
	g.rekey("n3", 0)
	g.reload("n1")
	if effect := g.revoke(a, "n3", time.Time{}); len(effect.Kept) != stored || len(effect.Discarded) > 0 {
		t.Errorf("found %d kept and %d discarded entries, expected %d kept", len(effect.Kept), len(effect.Discarded), stored)
	}
}

// The revocation discards the tombstone. The thief has recorded the order, and still has the gossip key.
func TestAClearedOrderIsNotReplayedAfterARevocation(t *testing.T) {
	g := newRig(t, 3, 1)
	a, b, thief := g.nodes["n1"], g.nodes["n2"], g.nodes["n3"]
	recorded := g.ring().singlesPacket("n2", sealed(t, 2, g.entry(b, policy.KindDrain, "cleared", "")), false)
	g.run(time.Second)
	end := g.entry(thief, policy.KindDrain, "cleared", "")
	end.Deleted = true
	ahead := g.entry(thief, policy.KindRevoke, policy.Revocation{Node: "n9", Key: publicOf(9)}.String(), "")
	ahead.Stamp.Wall += time.Hour.Milliseconds()
	g.write(thief, end, ahead)
	g.run(time.Second)
	g.rekey("n3", 0)
	g.reload("n1", "n2")
	g.revoke(a, "n3", time.Time{})
	g.run(time.Second)
	for _, packet := range [][]byte{recorded, g.ring().singlesPacket("n2", sealed(t, 2, g.entry(b, policy.KindDrain, "new", "")), false)} {
		if err := g.inject("n1", packet); err != nil {
			t.Fatal(err)
		}
	}
	g.wantDrains("new n2", "n1")
}
