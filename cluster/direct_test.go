package cluster

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// directInbox returns the receiving side of a node of a rig without sockets, and its direct messages.
func directInbox(n *node) (*Gossip, *[]string) {
	var got []string
	return &Gossip{
		decoder: n.decoder, direct: n.r.Direct(), log: slog.New(slog.DiscardHandler), warned: map[string]time.Time{},
		deliver: func(from policy.NodeID, channel Channel, message []byte) {
			got = append(got, string(from)+"/"+string('0'+rune(channel))+"/"+string(message))
		},
	}, &got
}

func directPacket(t *testing.T, from *node, to policy.NodeID, message string) []byte {
	t.Helper()
	p, err := from.r.Direct().Packet(to, 1, []byte(message))
	if err != nil {
		t.Fatal(err)
	}
	return p.Data
}

func TestDirectMessagesArriveOnceInAnyOrder(t *testing.T) {
	g := newRig(t, 3, 1)
	a := g.nodes["n1"]
	inbox, got := directInbox(g.nodes["n2"])
	first, second, late := directPacket(t, a, "n2", "first"), directPacket(t, a, "n2", "second"), directPacket(t, a, "n2", "late")
	forged := directPacket(t, a, "n2", "forged")
	forged[len(forged)-70]++
	for _, p := range [][]byte{second, first, second, first, forged, directPacket(t, a, "n3", "for another node")} {
		inbox.receive(p)
	}
	g.now = g.now.Add(time.Second)
	inbox.receive(directPacket(t, g.start("n1", nil), "n2", "restarted"))
	inbox.receive(late)
	inbox.blocked.Store(newBlockList(g.members, "n2", []policy.SiteID{"s1"}))
	inbox.receive(directPacket(t, g.nodes["n1"], "n2", "in a drill"))
	if want := []string{"n1/1/second", "n1/1/first", "n1/1/restarted"}; !slices.Equal(*got, want) {
		t.Errorf("found %q, expected %q", *got, want)
	}
}

func TestDirectMessagesFollowARaisedIncarnation(t *testing.T) {
	g := newRig(t, 2, 1)
	inbox, got := directInbox(g.nodes["n2"])
	inbox.receive(directPacket(t, g.nodes["n1"], "n2", "before"))
	known := newest{incarnation: g.nodes["n1"].r.Incarnation(), counter: 1}
	g.now = g.now.Add(-time.Hour)
	a := g.start("n1", nil)
	a.r.receiveStale(&Message{From: "n2", newest: known}, g.now)
	inbox.receive(directPacket(t, a, "n2", "after the clock was set back"))
	if len(*got) != 2 {
		t.Errorf("found %q, expected both messages", *got)
	}
}

func TestDirectMessagesLeaveTheCountersOfVotesAlone(t *testing.T) {
	g := newRig(t, 2, 1)
	a, b := g.nodes["n1"], g.nodes["n2"]
	vote, _ := a.r.SetVote([]byte("vote"), g.now)
	a.r.Direct().counters["n2"] = 2 * windowSize
	g.inject("n2", directPacket(t, a, "n2", "overtakes the vote"))
	g.inject("n2", vote.Send[0].Data)
	if b.r.peers["n1"].vote == nil {
		t.Error("the vote counts as a replay")
	}
}

func TestOnlyVotersExchangeDirectMessages(t *testing.T) {
	for _, roles := range []policy.NodeRoles{{Replicate: true}, {Plan: true, Exposed: true}} {
		for _, changed := range []policy.NodeID{"n1", "n2"} {
			g := newRig(t, 2, 1)
			a, b := g.nodes["n1"], g.nodes["n2"]
			packet := directPacket(t, a, "n2", "from an intruder")
			b.cfg.Members = maps.Clone(g.members)
			m := g.members[changed]
			m.Roles = roles
			b.cfg.Members[changed] = m
			if _, err := b.r.Reconfigure(b.cfg, g.now); err != nil {
				t.Fatal(err)
			}
			b.decoder.SetKeyring(b.r.Keyring())
			if _, err := b.decoder.Decode(packet); !errors.Is(err, errNoVoter) {
				t.Errorf("%s with %+v: receiving returns %v", changed, roles, err)
			}
			if _, err := b.r.Direct().Packet("n1", 1, nil); !errors.Is(err, errNoVoter) {
				t.Errorf("%s with %+v: sending returns %v", changed, roles, err)
			}
		}
	}
}

func TestALongDirectMessageNeedsAStream(t *testing.T) {
	d := newRig(t, 2, 1).nodes["n1"].r.Direct()
	for size, want := range map[int]bool{1000: false, datagram: true, maxDirect: true} {
		if p, err := d.Packet("n2", 1, make([]byte, size)); err != nil || p.Reliable != want || p.Vote {
			t.Errorf("%d octets: stream %v, priority of a vote %v, error %v", size, p.Reliable, p.Vote, err)
		}
	}
	if _, err := d.Packet("n2", 1, make([]byte, maxDirect+1)); err == nil {
		t.Error("a message above the limit is sent")
	}
}
