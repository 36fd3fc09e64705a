package register

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// fixedID is the ID of a node in these tests.
func fixedID(letter string) uint64 { return newID(names(letter)[0])>>32<<32 | 1 }

// fixedGroup returns the voter a of the group 7, as a follower or as the leader in term 2.
func fixedGroup(leads bool) *group {
	state := firstState([]uint64{fixedID("a"), fixedID("b"), fixedID("c")})
	g := newGroup("a", names("abc"), encodeFile(identity{fixedID("a"), 7, 1}, state))
	if leads {
		check(g.replica.Campaign())
		g.ready()
		check(g.step("b", fromB(pb.MsgPreVoteResp, 2, &pb.Message{})))
		check(g.step("b", fromB(pb.MsgVoteResp, 2, &pb.Message{})))
	}
	return g
}

func fromB(kind pb.MessageType, term uint64, m *pb.Message) []byte {
	base := &pb.Message{Type: &kind, Term: &term, From: new(fixedID("b")), To: new(fixedID("a"))}
	proto.Merge(base, m)
	return message{group: 7, raft: base}.encode()
}

func withEntry(index uint64, kind pb.EntryType, data string) *pb.Message {
	one := new(uint64(1))
	return &pb.Message{Index: one, LogTerm: one, Commit: &index, Entries: []*pb.Entry{{Index: &index, Term: one, Type: &kind, Data: []byte(data)}}}
}

func withSnapshot(data string, members ...uint64) *pb.Message {
	s := firstState(members).GetSnapshot()
	s.Data, s.Metadata.Index = []byte(data), new(uint64(9))
	return &pb.Message{Snapshot: s}
}

const validProposal = `{"seen":{"generation":1},"change":{"database":"orders","kind":3,"site":"city-a"}}`

func invalidMessages() map[string][]byte {
	return map[string][]byte{
		"empty":                       nil,
		"unknown type":                []byte("\x09 and some more"),
		"short hello":                 message{}.encode()[:20],
		"hello of another node":       message{hello: hello{identity: identity{ID: fixedID("c")}}}.encode(),
		"vote of another node":        fromB(pb.MsgVoteResp, 2, &pb.Message{From: new(fixedID("c"))}),
		"local message":               fromB(pb.MsgHup, 2, &pb.Message{}),
		"vote without term":           fromB(pb.MsgVote, 0, &pb.Message{}),
		"proposal with term":          fromB(pb.MsgProp, 2, withEntry(0, pb.EntryNormal, validProposal)),
		"empty proposal":              fromB(pb.MsgProp, 0, &pb.Message{}),
		"proposal of members":         fromB(pb.MsgProp, 0, withEntry(0, pb.EntryConfChange, "")),
		"proposal without JSON":       fromB(pb.MsgProp, 0, withEntry(0, pb.EntryNormal, "x")),
		"change of a later kind":      fromB(pb.MsgApp, 2, withEntry(2, pb.EntryNormal, `{"change":{"kind":5}}`)),
		"change with a later field":   fromB(pb.MsgApp, 2, withEntry(2, pb.EntryNormal, `{"change":{"kind":3,"unless":1}}`)),
		"register with a later field": fromB(pb.MsgSnap, 2, withSnapshot(`{"orders":{"state":1,"unless":1}}`, fixedID("a"), fixedID("b"))),
		"empty read":                  fromB(pb.MsgReadIndex, 0, &pb.Message{}),
		"short result of a read":      fromB(pb.MsgReadIndexResp, 2, withEntry(0, pb.EntryNormal, "x")),
		"short context":               fromB(pb.MsgHeartbeatResp, 2, &pb.Message{Context: []byte{1}}),
		"gap in the log":              fromB(pb.MsgApp, 2, withEntry(5, pb.EntryNormal, validProposal)),
		"damaged change":              fromB(pb.MsgApp, 2, withEntry(2, pb.EntryConfChange, "\xff")),
		"joint change":                fromB(pb.MsgApp, 2, withEntry(2, pb.EntryConfChangeV2, "")),
		"missing snapshot":            fromB(pb.MsgSnap, 2, &pb.Message{}),
		"member listed twice":         fromB(pb.MsgSnap, 2, withSnapshot("{}", fixedID("a"), fixedID("a"))),
		"register in a bad state":     fromB(pb.MsgSnap, 2, withSnapshot(`{"orders":{"state":9}}`, fixedID("a"))),
	}
}

func TestInvalidMessagesAreRejected(t *testing.T) {
	for name, data := range invalidMessages() {
		for _, leads := range []bool{false, true} {
			g := fixedGroup(leads)
			if (g.leader() == "a") != leads {
				t.Fatalf("found the leader %q", g.leader())
			}
			if err, left := g.step("b", data), g.ready().left; err == nil || left != nil {
				t.Errorf("%s: found the error %v, and the reason to leave %v", name, err, left)
			}
		}
	}
}

// FuzzStep checks that no message ends the process, or leads to a file that the voter can't read.
func FuzzStep(f *testing.F) {
	for _, data := range invalidMessages() {
		f.Add(data, true)
	}
	for _, data := range [][]byte{
		message{hello: hello{identity: identity{fixedID("b"), 8, 2}, Echo: fixedID("a"), HasLeader: true}}.encode(),
		fromB(pb.MsgProp, 0, withEntry(0, pb.EntryNormal, validProposal)),
		fromB(pb.MsgReadIndex, 0, withEntry(0, pb.EntryNormal, "12345678")),
		fromB(pb.MsgApp, 3, withEntry(2, pb.EntryNormal, validProposal)),
		fromB(pb.MsgAppResp, 2, &pb.Message{Index: new(uint64(2))}),
		fromB(pb.MsgHeartbeat, 3, &pb.Message{Commit: new(uint64(99))}),
		fromB(pb.MsgSnap, 3, withSnapshot(`{"orders":{"state":1}}`, fixedID("a"), fixedID("b"))),
	} {
		f.Add(data, false)
		f.Add(data, true)
	}
	f.Fuzz(func(t *testing.T, data []byte, leads bool) {
		g := fixedGroup(leads)
		g.propose(read)
		_ = g.step("b", data)
		for range helloTicks {
			g.tick()
		}
		if left := newGroup("a", names("abc"), g.ready().file).ready().left; left != nil {
			t.Errorf("after a restart: %v", left)
		}
	})
}
