package cluster

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// withHead signs an entry as n3, with any format and merge rule.
func withHead(t *testing.T, e policy.Entry, format uint8, rule policy.Merge) *Sealed {
	t.Helper()
	leaf, err := encodeLeaf(e)
	if err != nil {
		t.Fatal(err)
	}
	leaf[0], leaf[1] = format, uint8(rule)
	return sealLeaf(keyOf(3), leaf)
}

func TestEntriesThatNothingCouldReplaceAreRefused(t *testing.T) {
	now := policy.Stamp{Wall: epoch.UnixMilli(), Node: "n3"}
	last := policy.Stamp{Wall: lastSecond*1000 + 999, Logical: math.MaxUint32, Node: "n3"}
	for name, tt := range map[string]struct {
		entry  policy.Entry
		format uint8
		rule   policy.Merge
		want   string
	}{
		"year 9999":          {policy.Entry{Kind: policy.KindOverride, Stamp: last}, 1, policy.MergeLater, "found a stamp of 9999-12-31 23:59:59, expected 2131-"},
		"its tombstone":      {policy.Entry{Kind: policy.KindOverride, Stamp: last, Deleted: true}, 1, policy.MergeLater, "found a stamp of 9999"},
		"highest move":       {policy.Entry{Kind: policy.KindMove, Stamp: now, Rank: math.MaxUint64}, 1, policy.MergeHighest, "found rank 18446744073709551615"},
		"highest term":       {policy.Entry{Kind: policy.KindRun, Stamp: now, Rank: math.MaxUint32 << 32}, 1, policy.MergeHighest, "found rank"},
		"unknown rule":       {policy.Entry{Kind: policy.KindOverride, Stamp: now}, 1, 200, "found merge rule 200, expected 0"},
		"another rule":       {policy.Entry{Kind: policy.KindOverride, Stamp: now}, 1, policy.MergeHighest, "found merge rule 2, expected 0"},
		"rule of a move":     {policy.Entry{Kind: policy.KindMove, Stamp: now}, 1, 200, "found merge rule 200, expected 2"},
		"rule, later format": {policy.Entry{Kind: policy.KindOverride, Stamp: now}, 2, 200, "found merge rule 200"},
		"later format":       {policy.Entry{Kind: policy.KindOverride, Stamp: now}, 2, policy.MergeLater, "found entry format 2, expected 1"},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, 3, 1)
			a, b := g.nodes["n1"], g.nodes["n2"]
			tt.entry.Key = "all"
			beside := sealed(t, 3, policy.Entry{Kind: policy.KindDrain, Key: "site/s3", Stamp: now})
			if err := g.inject("n2", g.ring().singlesPacket("n3", append(beside, withHead(t, tt.entry, tt.format, tt.rule)), false)); err != nil {
				t.Fatal(err)
			}
			if notes := b.notes(NoteRefused); len(notes) != 1 || notes[0].Node != "n3" || !strings.Contains(notes[0].Detail, tt.want) {
				t.Errorf("found the notes %v, expected %q", b.out.Notes, tt.want)
			}
			order := g.entry(a, tt.entry.Kind, "all", "{}")
			g.order1(a, order)
			g.run(time.Second)
			if held, ok := b.r.Get(order.EntryKey()); !ok || held.Entry.Stamp != order.Stamp || len(b.disk) != 2 {
				t.Errorf("found %v, expected the later order and the entry beside the refused entry", b.disk)
			}
		})
	}
}

// The successor of an entry at the limit is above the limit for a moment.
func TestAnEntryAtTheLimitIsReplaced(t *testing.T) {
	latest := policy.Stamp{Wall: policy.Horizon(epoch).UnixMilli(), Logical: math.MaxUint32, Node: "n3"}
	for name, hostile := range map[string]policy.Entry{
		"order":     {Kind: policy.KindOverride, Key: "all", Stamp: latest},
		"tombstone": {Kind: policy.KindOverride, Key: "all", Stamp: latest, Deleted: true},
		"move":      {Kind: policy.KindMove, Key: "shop/0", Stamp: latest, Rank: policy.MaxRank(epoch)},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRig(t, 3, 1)
			a, b := g.nodes["n1"], g.nodes["n2"]
			next := policy.Entry{Kind: hostile.Kind, Key: hostile.Key, Stamp: latest.Next("n1"), Rank: hostile.Rank + 1}
			for _, s := range [][]*Sealed{sealed(t, 3, hostile), sealed(t, 1, next)} {
				if err := g.inject("n2", g.ring().singlesPacket("n3", s, false)); err != nil {
					t.Fatal(err)
				}
			}
			if held, ok := b.r.Get(next.EntryKey()); !ok || held.Entry.Stamp != latest {
				t.Fatalf("found %v, expected the entry at the limit", held)
			}
			g.order1(a, next)
			g.flights = nil // only an exchange delivers it
			g.upAll()
			g.mustAgree(time.Second)
			if held, _ := b.r.Get(next.EntryKey()); held.Entry.Stamp != next.Stamp {
				t.Errorf("found %s, expected its successor", held)
			}
		})
	}
}

func TestOrdersPassBetweenWrongClocks(t *testing.T) {
	for name, tt := range map[string]struct{ author, receiver time.Time }{
		"author is two years ahead": {epoch.AddDate(2, 0, 0), epoch},
		"receiver is in 1970":       {epoch, time.Unix(0, 0)},
	} {
		g := newRig(t, 2, 1)
		g.now = tt.receiver
		order := sealed(t, 1, policy.Entry{Kind: policy.KindDrain, Key: "site/s1", Stamp: policy.Stamp{Wall: tt.author.UnixMilli(), Node: "n1"}})
		if err := g.inject("n2", g.ring().singlesPacket("n1", order, false)); err != nil || len(g.nodes["n2"].out.Merged) != 1 {
			t.Errorf("%s: %v, notes %v", name, err, g.nodes["n2"].out.Notes)
		}
	}
}

// An older release stores any rule for a kind that it does not know.
func TestAStoredEntryWithAWrongRuleLeavesTheDisk(t *testing.T) {
	g := newRig(t, 3, 1)
	wrong := withHead(t, policy.Entry{Kind: policy.KindDrain, Key: "site/s1", Stamp: policy.Stamp{Wall: 5, Node: "n3"}}, 1, 200)
	a := g.start("n1", map[policy.EntryKey]*Sealed{wrong.Entry.EntryKey(): wrong})
	if n, _ := a.r.Digest(); n != 0 || len(a.disk) != 0 || len(a.notes(NoteRefused)) != 1 {
		t.Errorf("%d held, on disk %v, notes %v", n, a.disk, a.out.Notes)
	}
}

// A hostile peer raises the incarnation of a node as far as it can. After its next start, the node
// must exceed that number, or its peers would ignore it.
func TestARaisedIncarnationLocksNoNodeOut(t *testing.T) {
	for _, claimed := range []uint64{policy.MaxRank(epoch), 1<<62 - 1, math.MaxUint64} {
		g := newRig(t, 3, 1)
		if err := g.inject("n1", g.nodes["n3"].r.signedPacket(typeStale, "n1", putU64(putU64(nil, claimed), 0))); err != nil {
			t.Fatal(err)
		}
		g.upAll()
		g.run(time.Second)
		a := g.start("n1", nil)
		out, _ := a.r.SetVote([]byte("up"), g.now)
		g.handle(a, out)
		g.upAll()
		g.run(5 * time.Second)
		if len(g.nodes["n2"].out.Votes) == 0 {
			t.Errorf("after the incarnation %d, the votes of n1 do not count", claimed)
		}
	}
}

func TestOnlyOrdersHaveTombstones(t *testing.T) {
	g := newRig(t, 3, 1)
	a := g.nodes["n1"]
	g.writeRecords(g.nodes["n3"])
	g.run(time.Second)
	list := []policy.Entry{g.cutOf("n3")}
	for _, kind := range policy.Kinds(func(k policy.KindInfo) bool { return !k.Order && k.Kind != policy.KindAudit }) {
		list = append(list, g.entry(g.nodes["n3"], kind, policy.Revocation{Node: "n9", Key: publicOf(9)}.String(), ""))
	}
	for i := range list {
		list[i].Deleted = true
	}
	if err := g.inject("n1", g.ring().singlesPacket("n3", sealed(t, 3, list...), false)); err != nil {
		t.Fatal(err)
	}
	if len(a.disk) != 3 || len(a.r.tombs) > 0 || len(a.notes(NoteRefused)) != len(list) {
		t.Errorf("found %v and the notes %v, expected the three records and %d refusals", a.disk, a.out.Notes, len(list))
	}
}
