package decide

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Vote is the result of a node's checks and the state of the node. Node, Incarnation and Counter
// are not part of the encoding: they are in the signed header of the cluster protocol.
type Vote struct {
	Node                 policy.NodeID
	Incarnation, Counter uint64
	TargetList           [32]byte // digest of the target list that States follows, see TargetListDigest
	States               States
	Isolated             bool      // all checks of the node fail, so its states do not count
	WaitingForPeers      bool      // it does not answer steered names and makes no moves
	MakesMoves           bool      // it has quorum and does not wait for peers
	CannotNotify         bool      // none of its alarm receivers works, so another node sends the notifications
	Stopping             bool      // it is about to withdraw its routes and to stop
	WaitEnded            time.Time // last time that it stopped waiting for peers; zero if it never waited
	Revision             uint64
	Digest               [8]byte // of its answers
	Config, Zones        [8]byte // digests of its configuration and zones; zero if unknown
}

// States has the states of a list of targets, two bits each.
type States []byte

// unsure is the fourth state in a vote: the target is checked, but neither up nor down. It counts
// as unknown. For a requirement, it tells that a node checks it. For a route, see checkFails.
const unsure policy.HealthState = 3

func newStates(n int) States { return make(States, (n+3)/4) }

// At returns the state of the target at an index, or Unknown beyond the end.
func (s States) At(place int) policy.HealthState {
	if v := s.raw(place); v != unsure {
		return v
	}
	return policy.Unknown
}

func (s States) raw(place int) policy.HealthState {
	if place < 0 || place/4 >= len(s) {
		return policy.Unknown
	}
	return policy.HealthState(s[place/4] >> (place % 4 * 2) & 3)
}

func (s States) set(place int, v policy.HealthState) {
	at := place % 4 * 2
	s[place/4] = s[place/4]&^(3<<at) | byte(v)<<at
}

// TargetListDigest returns the digest of a list of targets. It depends on their order.
func TargetListDigest(list []policy.TargetID) [32]byte {
	h := digester{sha256.New()}
	for _, id := range list {
		h.text(string(id))
	}
	return [32]byte(h.Sum(nil))
}

// A vote is encoded in big endian as
//
//	octet    version, 1
//	octets   2: length of the header
//	header   flags (1 isolated, 2 waiting for peers, 4 makes moves, 8 cannot notify, 16 stopping);
//	         target list digest (32); end of the last wait for peers in ms since 1970, 0 for never (8);
//	         revision (8); digest of the answers (8), the configuration (8) and the zones (8)
//	octets   4: length of the states, then the states
//
// Later releases may extend the header. Earlier releases skip the additional fields.
const (
	voteVersion = 1
	voteHeader  = 1 + 32 + 8 + 8 + 8 + 8 + 8
	maxStates   = 1 << 16 // octets, for 262,144 targets
)

// EncodeVote returns the encoding of a vote, without node, incarnation and counter.
func EncodeVote(v Vote) []byte {
	b := make([]byte, 0, 7+voteHeader+len(v.States))
	b = append(b, voteVersion)
	b = binary.BigEndian.AppendUint16(b, voteHeader)
	var flags byte
	for i, set := range []bool{v.Isolated, v.WaitingForPeers, v.MakesMoves, v.CannotNotify, v.Stopping} {
		if set {
			flags |= 1 << i
		}
	}
	b = append(append(b, flags), v.TargetList[:]...)
	var unheld uint64
	if !v.WaitEnded.IsZero() {
		unheld = uint64(v.WaitEnded.UnixMilli())
	}
	b = binary.BigEndian.AppendUint64(b, unheld)
	b = binary.BigEndian.AppendUint64(b, v.Revision)
	b = append(append(append(b, v.Digest[:]...), v.Config[:]...), v.Zones[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(len(v.States)))
	return append(b, v.States...)
}

// DecodeVote decodes the result of EncodeVote. The states share the memory of data.
func DecodeVote(data []byte) (Vote, error) {
	if len(data) < 3 {
		return Vote{}, errors.New("vote: truncated")
	}
	if data[0] != voteVersion {
		return Vote{}, fmt.Errorf("vote: found version %d, expected %d", data[0], voteVersion)
	}
	n := int(binary.BigEndian.Uint16(data[1:]))
	data = data[3:]
	if n < voteHeader || len(data) < n+4 {
		return Vote{}, fmt.Errorf("vote: found a header of %d octets in %d, expected at least %d", n, len(data), voteHeader)
	}
	h, rest := data[:n], data[n:]
	v := Vote{
		Isolated: h[0]&1 != 0, WaitingForPeers: h[0]&2 != 0, MakesMoves: h[0]&4 != 0, CannotNotify: h[0]&8 != 0, Stopping: h[0]&16 != 0,
		TargetList: [32]byte(h[1:]), Revision: binary.BigEndian.Uint64(h[41:]),
		Digest: [8]byte(h[49:]), Config: [8]byte(h[57:]), Zones: [8]byte(h[65:]),
	}
	if unheld, ok := cutMillis(h[33:]); !ok {
		return Vote{}, errors.New("vote: the end of the last wait for peers is outside the years 1 to 9999")
	} else if unheld.UnixMilli() != 0 {
		v.WaitEnded = unheld
	}
	states := rest[4:]
	if size := binary.BigEndian.Uint32(rest); int(size) != len(states) || size > maxStates {
		return Vote{}, fmt.Errorf("vote: found %d octets of states, expected %d and at most %d", len(states), size, maxStates)
	}
	v.States = States(states)
	return v, nil
}

// Reason is the reason for a state in a vote.
type Reason struct {
	Target policy.TargetID    `json:"target"`
	State  policy.HealthState `json:"state"`
	Text   string             `json:"text"`
	Since  time.Time          `json:"since"`
}

// Limits for the reasons of a vote. Reasons are only for display.
const (
	maxReasons    = 64
	maxReasonText = 200
	maxReasonName = 255
	maxUpReasons  = 32
	reasonsWithUp = 1000 // octets; reasons for up votes are added up to this size, so that all fit into a datagram
)

// EncodeReasons returns the encoding of reasons: version (1) and number of reasons (1), then for
// each reason its state (1), target and text (length and octets), and time in ms since 1970 (8).
func EncodeReasons(list []Reason) []byte {
	list = list[:min(len(list), maxReasons)]
	b := []byte{1, byte(len(list))}
	for _, r := range list {
		b = appendText(append(b, byte(r.State)), string(r.Target), maxReasonName)
		b = appendText(b, r.Text, maxReasonText)
		b = binary.BigEndian.AppendUint64(b, uint64(r.Since.UnixMilli()))
	}
	return b
}

func appendText(b []byte, text string, most int) []byte {
	text = text[:min(len(text), most)]
	return append(append(b, byte(len(text))), text...)
}

// DecodeReasons decodes the result of EncodeReasons.
func DecodeReasons(data []byte) ([]Reason, error) {
	if len(data) < 2 || data[0] != 1 || data[1] > maxReasons {
		return nil, errors.New("reasons: truncated, unknown version, or too many")
	}
	list, data := make([]Reason, 0, data[1]), data[1:]
	for n := int(data[0]); n > 0; n-- {
		if len(data) < 2 || policy.HealthState(data[1]) != policy.Up && policy.HealthState(data[1]) != policy.Down {
			return nil, errors.New("reasons: truncated, or invalid state")
		}
		r := Reason{State: policy.HealthState(data[1])}
		target, rest, ok := cutText(data[2:])
		text, rest, ok2 := cutText(rest)
		if !ok || !ok2 || len(rest) < 8 || len(text) > maxReasonText {
			return nil, errors.New("reasons: truncated")
		}
		r.Target, r.Text = policy.TargetID(target), text
		r.Since, ok = cutMillis(rest)
		if !ok {
			return nil, errors.New("reasons: time outside the years 1 to 9999")
		}
		list, data = append(list, r), rest[7:]
	}
	if len(data) != 1 {
		return nil, errors.New("reasons: more data than their number implies")
	}
	return list, nil
}

func cutText(b []byte) (string, []byte, bool) {
	if len(b) == 0 || len(b) < 1+int(b[0]) {
		return "", nil, false
	}
	n := 1 + int(b[0])
	return string(b[1:n]), b[n:], true
}

// The range of times that JSON can represent, the years 1 to 9999, in ms since 1970.
const (
	minMillis = -62135596800000
	maxMillis = 253402300799999
)

// cutMillis decodes a time in ms since 1970. It reports false if JSON can't represent it.
func cutMillis(b []byte) (time.Time, bool) {
	ms := int64(binary.BigEndian.Uint64(b))
	return time.UnixMilli(ms).UTC(), ms >= minMillis && ms <= maxMillis
}

// EncodeTargets returns the encoding of a target list: the length (2, big endian) and octets of
// each ID.
func EncodeTargets(list []policy.TargetID) []byte {
	var b []byte
	for _, id := range list {
		b = binary.BigEndian.AppendUint16(b, uint16(len(id)))
		b = append(b, id...)
	}
	return b
}

// DecodeTargets decodes the result of EncodeTargets.
func DecodeTargets(b []byte) ([]policy.TargetID, error) {
	var list []policy.TargetID
	for len(b) > 0 {
		if len(b) < 2 || len(b)-2 < int(binary.BigEndian.Uint16(b)) {
			return nil, errors.New("target list: truncated")
		}
		n := int(binary.BigEndian.Uint16(b))
		list = append(list, policy.TargetID(b[2:2+n]))
		b = b[2+n:]
	}
	return list, nil
}

// sendVote sends this node's vote if it changed, followed by the reasons. A revision that differs
// only in lowered TTLs waits for the next regular vote.
func (st *step) sendVote() {
	if len(st.ix.nodes) < 2 || st.ix.self < 0 {
		return
	}
	v := Vote{
		Node: st.ix.cfg.Self, TargetList: st.ix.targetListDigest, Isolated: !st.isolatedSince.IsZero(), WaitingForPeers: st.peerWait != nil, MakesMoves: st.MakesMoves(), CannotNotify: st.notifier.Failing, WaitEnded: st.waitEnded(),
		Digest: [8]byte(st.rev.Digest[:8]), Config: st.ix.cfg.Digest, Zones: st.zonesDigest, Stopping: st.peers[st.ix.self].vote.Stopping,
	}
	last := st.lastVote
	if !st.voteChanged && v.TargetList == last.TargetList && v.Isolated == last.Isolated && v.WaitingForPeers == last.WaitingForPeers && v.MakesMoves == last.MakesMoves && v.CannotNotify == last.CannotNotify &&
		v.WaitEnded.Equal(last.WaitEnded) && v.Digest == last.Digest && v.Config == last.Config && v.Zones == last.Zones {
		return
	}
	own := st.peers[st.ix.self].states
	st.lastVote = v
	v.Revision, v.States = st.rev.Number, slices.Clone(own)
	st.fx.Vote = &v
	if st.voteChanged || v.TargetList != last.TargetList {
		st.fx.Reasons = st.ownReasons()
	}
}

// ownReasons returns the reasons for this node's down votes, newest first. Reasons for up votes
// follow if there is space.
func (st *step) ownReasons() []Reason {
	list, ups := []Reason{}, []Reason{}
	newest := func(a, b Reason) int { return cmp.Or(b.Since.Compare(a.Since), cmp.Compare(a.Target, b.Target)) }
	for i := range st.targets {
		tg := &st.targets[i]
		r := Reason{st.ix.targets[i].ID, tg.state, tg.reason, tg.since}
		switch {
		case tg.state == policy.Down:
			list = append(list, r)
		case tg.state == policy.Up && st.probed[i] && (len(ups) < maxUpReasons || newest(r, ups[len(ups)-1]) < 0):
			at, _ := slices.BinarySearchFunc(ups, r, newest)
			ups = slices.Insert(ups, at, r)
			ups = ups[:min(len(ups), maxUpReasons)]
		}
	}
	slices.SortFunc(list, newest)
	list = list[:min(len(list), maxReasons)]
	for _, r := range ups[:min(len(ups), maxReasons-len(list))] {
		if len(EncodeReasons(append(list, r))) > reasonsWithUp {
			break
		}
		list = append(list, r)
	}
	return list
}
