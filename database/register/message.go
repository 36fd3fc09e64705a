package register

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/scloudstack/pharos/policy"
)

// The format of a message between voters, in network byte order:
//
//	typeHello (1) · the fields of hello
//	typeRaft (1) · group (8) · raftpb.Message
const (
	typeHello = 1 + iota
	typeRaft
)

const (
	maxMessage   = 1 << 20
	maxRegisters = 1000
	maxText      = 128 // of a name, and of Started
)

// identity places a voter in a group. An ID belongs to at most one group, and ends with its data.
type identity struct {
	ID         uint64 // in Raft
	Group      uint64 // the ID of its founder; 0 if the voter has no group
	Generation uint64 // of that group, or else of the former group
}

// newID returns a Raft ID. Its upper half identifies the node, so the log needs no names.
func newID(node policy.NodeID) uint64 {
	return uint64(crc32.ChecksumIEEE([]byte(node)))<<32 | (random()>>33 + 1)
}

// owns reports whether an ID is one of the node.
func owns(node policy.NodeID, id uint64) bool {
	return uint32(id>>32) == crc32.ChecksumIEEE([]byte(node))
}

func random() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.BigEndian.Uint64(b[:])
}

// hello is the state that each voter sends to all others, also without a group.
type hello struct {
	identity
	Echo      uint64 // the ID in the recipient's last hello; 0 if there is no recent one
	Voters    uint32 // checksum of the configured voters
	Reaches   uint16 // number of reachable voters
	Invites   bool   // Echo is a member of the sender's group
	HasLeader bool
}

// message is a hello, or else a Raft message for a group.
type message struct {
	hello hello
	group uint64
	raft  *pb.Message
}

func (m message) encode() []byte {
	if m.raft == nil {
		return must(binary.Append([]byte{typeHello}, binary.BigEndian, m.hello))
	}
	return must(proto.MarshalOptions{}.MarshalAppend(binary.BigEndian.AppendUint64([]byte{typeRaft}, m.group), m.raft))
}

// must is for encoders, which fail only for types that this package does not use.
func must(b []byte, err error) []byte {
	if err != nil {
		panic(err)
	}
	return b
}

// decodeMessage decodes and validates a message of the node from.
func decodeMessage(from policy.NodeID, b []byte) (m message, err error) {
	var sender uint64
	switch {
	case len(b) < 9 || len(b) > maxMessage:
		return m, fmt.Errorf("found %d bytes, expected 9 to %d", len(b), maxMessage)
	case b[0] == typeHello:
		_, err = binary.Decode(b[1:], binary.BigEndian, &m.hello)
		sender = m.hello.ID
	case b[0] == typeRaft:
		m.group, m.raft = binary.BigEndian.Uint64(b[1:]), &pb.Message{}
		if err = (proto.UnmarshalOptions{DiscardUnknown: true, RecursionLimit: 8}).Unmarshal(b[9:], m.raft); err == nil {
			err = checkRaft(m.raft)
		}
		sender = m.raft.GetFrom()
	default:
		return m, fmt.Errorf("found type %d, expected %d or %d", b[0], typeHello, typeRaft)
	}
	// A follower passes on the requests that were sent to it as the leader.
	if err == nil && !isRequest(m.raft) && !owns(from, sender) {
		err = fmt.Errorf("found the sender %x, expected an ID of %s", sender, from)
	}
	return m, err
}

func isRequest(m *pb.Message) bool {
	return m.GetType() == pb.MsgProp || m.GetType() == pb.MsgReadIndex
}

// checkRaft rejects messages that no voter sends. The library trusts its input, and would panic.
func checkRaft(m *pb.Message) error {
	kind, entries := m.GetType(), m.GetEntries()
	if isRequest(m) != (m.GetTerm() == 0) {
		return fmt.Errorf("found %s with term %d, expected term 0 in requests only", kind, m.GetTerm())
	}
	switch kind {
	case pb.MsgProp, pb.MsgReadIndex, pb.MsgReadIndexResp:
		if len(entries) != 1 || entries[0].GetType() != pb.EntryNormal {
			return fmt.Errorf("found %s with %d entries, expected 1 normal entry", kind, len(entries))
		}
		if kind == pb.MsgProp {
			_, err := decodeProposal(entries[0].GetData())
			return err
		}
		if n := len(entries[0].GetData()); n != 8 {
			return fmt.Errorf("found %s with %d bytes, expected 8", kind, n)
		}
	case pb.MsgHeartbeat, pb.MsgHeartbeatResp:
		if n := len(m.GetContext()); n != 0 && n != 8 {
			return fmt.Errorf("found %s with a context of %d bytes, expected 0 or 8", kind, n)
		}
	case pb.MsgApp:
		return checkEntries(m)
	case pb.MsgSnap:
		_, err := decodeSnapshot(m.GetSnapshot())
		return err
	case pb.MsgAppResp, pb.MsgVote, pb.MsgVoteResp, pb.MsgPreVote, pb.MsgPreVoteResp, pb.MsgTimeoutNow:
	default:
		return fmt.Errorf("found %s, expected a message between voters", kind)
	}
	return nil
}

func checkEntries(m *pb.Message) error {
	index, term := m.GetIndex(), m.GetLogTerm()
	for _, e := range m.GetEntries() {
		if index++; e.GetIndex() != index || e.GetTerm() < max(term, 1) || e.GetTerm() > m.GetTerm() {
			return fmt.Errorf("found entry %d of term %d, expected entry %d of term %d to %d", e.GetIndex(), e.GetTerm(), index, term, m.GetTerm())
		}
		term = e.GetTerm()
		if _, _, err := decodeEntry(e); err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
	}
	return nil
}

// proposal is a change in the Raft log.
type proposal struct {
	Request uint64 `json:"request"`
	// Seen is the token that the proposer saw last. The proposal has no effect on a register with
	// another token, so that a repeated or delayed copy never undoes a later change.
	Seen   Token  `json:"seen"`
	Change Change `json:"change"`
}

// decodeEntry returns the content of an entry. The first entry of a leader has none.
func decodeEntry(e *pb.Entry) (p *proposal, cc *pb.ConfChange, err error) {
	switch {
	case e.GetType() == pb.EntryConfChange:
		cc = &pb.ConfChange{}
		if err = proto.Unmarshal(e.GetData(), cc); err == nil && cc.GetType() != pb.ConfChangeAddNode && cc.GetType() != pb.ConfChangeRemoveNode {
			err = fmt.Errorf("found %s, expected a voter to add or to remove", cc.GetType())
		}
	case e.GetType() != pb.EntryNormal:
		err = fmt.Errorf("found %s, expected EntryNormal or EntryConfChange", e.GetType())
	case len(e.GetData()) > 0:
		p, err = decodeProposal(e.GetData())
	}
	return p, cc, err
}

func decodeProposal(b []byte) (*proposal, error) {
	if len(b) > 32*maxText {
		return nil, fmt.Errorf("found a proposal of %d bytes, expected at most %d", len(b), 32*maxText)
	}
	var p proposal
	if err := decodeExactly(b, &p); err != nil {
		return nil, fmt.Errorf("proposal: %w", err)
	}
	if p.Change.Kind > CompareAndSet {
		return nil, fmt.Errorf("found a change of kind %d, expected at most %d: %s", p.Change.Kind, CompareAndSet, upgradeHint)
	}
	return &p, checkTexts(p.Change.Database, string(p.Change.Site), p.Change.Started, p.Change.Holder)
}

const upgradeHint = "if other voters run a later release, upgrade this node"

// decodeExactly rejects unknown fields. A voter that ignored a part of a change would have another
// register than the voters of a later release, and could allow a second primary.
func decodeExactly(text []byte, into any) error {
	if !json.Valid(text) {
		return errors.New("found invalid JSON")
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return fmt.Errorf("%w: %s", err, upgradeHint)
	}
	return nil
}

func checkTexts(texts ...string) error {
	for _, text := range texts {
		if len(text) > maxText {
			return fmt.Errorf("found %.20q… with %d bytes, expected at most %d", text, len(text), maxText)
		}
	}
	return nil
}

// decodeSnapshot validates a snapshot, and returns its registers by database.
func decodeSnapshot(s *pb.Snapshot) (registers map[string]Register, err error) {
	conf := s.GetMetadata().GetConfState()
	ids := slices.Compact(slices.Sorted(slices.Values(conf.GetVoters())))
	validIDs := len(ids) > 0 && ids[0] != 0 && len(ids) == len(conf.GetVoters())
	hasLearners := len(conf.GetLearners())+len(conf.GetLearnersNext()) > 0
	jointConsensus := conf.GetAutoLeave() || len(conf.GetVotersOutgoing()) > 0
	if !validIDs || hasLearners || jointConsensus {
		return nil, errors.New("found a snapshot with invalid members, expected distinct voters only")
	}
	if err := decodeExactly(s.GetData(), &registers); err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	if len(registers) > maxRegisters {
		return nil, fmt.Errorf("found %d registers, expected at most %d", len(registers), maxRegisters)
	}
	for database, r := range registers {
		if r.State > Claimed {
			return nil, fmt.Errorf("found a register in state %d, expected at most %d", r.State, Claimed)
		}
		if err := checkTexts(database, string(r.Site), r.Started, r.Holder); err != nil {
			return nil, err
		}
	}
	return registers, nil
}
