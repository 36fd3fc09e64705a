package cluster

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/scloudstack/pharos/policy"
)

// The format of a packet between replicas, as a datagram and on a stream:
//
//	protocol version (1) · type (1) · sender (string) · origin (8) · body                         entries: their authors sign
//	protocol version (1) · type (1) · sender (string) · origin (8) · recipient (string, empty: all) ·
//	  incarnation (8) · counter (8) · body · signature of all this by the sender (64)             everything else
//
// The type origin explains that field. Incarnation and counter only grow, which reveals replayed
// packets. A newer protocol version is used only for nodes whose metadata includes it.
const (
	oldestProtocol  = 1 // oldest supported version
	protocolVersion = 1 // newest supported version
)

const (
	typeEntries  = 1 + iota // new entries
	typeVote                // a node's vote, or its refresh
	typeVoteAsk             // request for the complete vote
	typeReasons             // evidence of a vote
	typeExchange            // one message of an exchange
	typeAck                 // acknowledgment of orders
	typeListAsk             // request for the targets that a digest stands for
	typeList                // answer to typeListAsk
	typeStale               // the recipient's counters are behind its earlier packets
	typeReport              // state of a node, for status and alarms
	typeDirect              // a message between two nodes with the role plan
	typeEnd
)

const (
	maxPacket  = 4 << 20
	maxVote    = 64 << 10
	maxReasons = 256 << 10
	maxReport  = 1 << 20
	maxList    = maxPacket - 1<<10 // 100,000 targets with one use, of 41 octets each
	maxStamps  = 1024
)

// Message is a decoded packet with verified signatures.
type Message struct {
	From policy.NodeID // not authenticated in packets of entries, which their authors sign

	kind        uint8
	to          policy.NodeID
	incarnation uint64
	counter     uint64
	size        int
	packet      []byte

	entries []*Sealed // valid entries, and those in unknown, whose authors have no key here
	unknown map[*Sealed]bool
	refused []refusal
	wantAck bool

	vote     voteBody
	value    []byte // reasons, list, report or direct message
	channel  Channel
	digest   [32]byte
	ack      Ack
	exchange turn
	newest   newest // newest packet that the sender has received from this node

	ring *Keyring
}

// Decoder decodes and verifies packets. It is safe for concurrent use.
type Decoder struct {
	self policy.NodeID
	ring atomic.Pointer[Keyring]
	seen *seenSet // valid signatures
	news *seenSet // packets of entries that were already decoded
}

// NewDecoder returns the decoder of the node self.
func NewDecoder(self policy.NodeID, ring *Keyring) *Decoder {
	d := &Decoder{self: self, seen: newSeenSet(maxSeen), news: newSeenSet(maxSeenPackets)}
	d.ring.Store(ring)
	return d
}

// SetKeyring replaces the keys that verify the next packets.
func (d *Decoder) SetKeyring(ring *Keyring) { d.ring.Store(ring) }

// Decode decodes a packet and verifies its signatures. The message aliases the packet.
func (d *Decoder) Decode(packet []byte) (Message, error) {
	m, err := d.decode(packet)
	if err != nil {
		return Message{}, fmt.Errorf("packet of %d octets from %q: %w", len(packet), m.From, err)
	}
	return m, nil
}

func (d *Decoder) decode(packet []byte) (m Message, err error) {
	if len(packet) > maxPacket {
		return m, fmt.Errorf("%d octets at most expected", maxPacket)
	}
	r := reader{b: packet}
	if v := r.u8("protocol version"); r.err == nil && v != protocolVersion {
		return m, fmt.Errorf("protocol version %d, %d expected", v, protocolVersion)
	}
	m.ring, m.size, m.packet = d.ring.Load(), len(packet), packet
	m.kind = r.u8("type")
	m.From = r.node("sender")
	switch {
	case r.err != nil:
		return m, r.err
	case m.kind == 0 || m.kind >= typeEnd:
		return m, fmt.Errorf("type %d: %d at most expected", m.kind, typeEnd-1)
	case m.From == d.self:
		return m, fmt.Errorf("its sender has the name of this node")
	}
	var from origin
	copy(from[:], r.take(len(from), "origin"))
	if r.err != nil {
		return m, r.err
	}
	if err := m.ring.checkOrigin(m.From, from); err != nil {
		return m, err
	}
	var news hash
	if m.kind != typeEntries {
		if err := d.open(&m, &r); err != nil {
			return m, err
		}
	} else if news = sha256.Sum256(packet); d.news.has(news) {
		return m, nil // a duplicate: its entries are already known
	}
	carried := m.readBody(&r)
	if err := r.end("body"); err != nil {
		return m, err
	}
	for _, s := range carried {
		m.verifyEntry(s, d.seen)
	}
	if m.kind == typeEntries && !m.wantAck && len(m.unknown)+len(m.refused) == 0 {
		d.news.add(news)
	}
	return m, nil
}

// open verifies the signature and the recipient of a packet, and leaves its body in r.
func (d *Decoder) open(m *Message, r *reader) error {
	key, known := m.ring.keys[m.From]
	if !known {
		return fmt.Errorf("its sender is no node of the configuration")
	}
	signed := len(m.packet) - ed25519.SignatureSize
	if signed < 2 || len(r.b) < ed25519.SignatureSize {
		return fmt.Errorf("no room for a signature")
	}
	if !verifies(key, packetStatement(m.ring.cluster, m.packet[:signed]), m.packet[signed:]) {
		return fmt.Errorf("the signature is not the sender's, or the cluster's name is not %q", m.ring.cluster)
	}
	r.b = r.b[:len(r.b)-ed25519.SignatureSize]
	m.to = r.node("recipient")
	m.incarnation, m.counter = r.u64("incarnation"), r.u64("counter")
	if r.err == nil && m.to != "" && m.to != d.self {
		return fmt.Errorf("it is meant for %q", m.to)
	}
	return r.err
}

func packetStatement(cluster string, packet []byte) []byte {
	b := append(make([]byte, 0, len(packet)+64), "pharos packet\x00"...)
	b = putBytes(b, cluster)
	return append(b, packet...)
}

// readBody decodes the body of a packet, and returns its entries, which are not verified yet.
func (m *Message) readBody(r *reader) []*Sealed {
	switch m.kind {
	case typeEntries:
		return m.readEntries(r)
	case typeVote:
		m.vote = readVote(r)
	case typeReasons:
		m.value = r.bytes(maxReasons, "reasons")
	case typeList:
		m.value = r.bytes(maxList, "target list")
	case typeReport:
		m.value = r.bytes(maxReport, "report")
	case typeDirect:
		m.readDirect(r)
	case typeListAsk:
		copy(m.digest[:], r.take(len(m.digest), "digest"))
	case typeAck:
		m.ack = readAck(r)
	case typeStale:
		m.newest = newest{r.u64("incarnation known"), r.u64("counter known")}
	case typeExchange:
		m.exchange = readTurn(r)
		return m.exchange.entries
	}
	return nil
}

// readEntries reads: flags (1: acknowledgment requested) · batches (count, each signature, count,
// leaves) · single entries (count, sealed).
func (m *Message) readEntries(r *reader) (all []*Sealed) {
	m.wantAck = r.u8("flags")&1 != 0
	for n := r.count(maxPacket, 64, "batches"); n > 0 && r.err == nil; n-- {
		all = append(all, readBatch(r)...)
	}
	for n := r.count(maxPacket, 64, "entries"); n > 0 && r.err == nil; n-- {
		all = append(all, readSealed(r))
	}
	return all
}

// verifyEntry verifies an entry, and adds it to the valid, the unknown or the refused entries.
func (m *Message) verifyEntry(s *Sealed, seen *seenSet) {
	switch err := m.ring.check(s, seen); err {
	case nil:
		m.entries = append(m.entries, s)
	case errUnknownAuthor:
		if m.unknown == nil {
			m.unknown = map[*Sealed]bool{}
		}
		m.entries = append(m.entries, s)
		m.unknown[s] = true
	default:
		m.refused = append(m.refused, refusal{s.hash, Note{
			Kind: NoteRefused, Node: s.Entry.Stamp.Node, Key: s.Entry.EntryKey(), From: m.From,
			Title: fmt.Sprintf("entry %s, sent by %q, refused", s, m.From), Detail: err.Error(),
		}})
	}
}

// refusal is a rejected entry with the reason.
type refusal struct {
	hash hash
	note Note
}

// entriesPacket returns a packet of complete batches.
func (k *Keyring) entriesPacket(self policy.NodeID, batches [][]*Sealed, wantAck bool) []byte {
	b := append(k.head(typeEntries, self), bit(wantAck))
	b = putUvarint(b, uint64(len(batches)))
	for _, batch := range batches {
		b = appendBatch(b, batch)
	}
	return putUvarint(b, 0)
}

// singlesPacket returns a packet of entries that each carry their Merkle path.
func (k *Keyring) singlesPacket(self policy.NodeID, list []*Sealed, wantAck bool) []byte {
	b := append(k.head(typeEntries, self), bit(wantAck), 0)
	b = putUvarint(b, uint64(len(list)))
	for _, s := range list {
		b = s.append(b)
	}
	return b
}

func bit(v bool) byte {
	if v {
		return 1
	}
	return 0
}

// signedPacket returns a packet with this node's signature and the next counter.
func (r *Replica) signedPacket(kind uint8, to policy.NodeID, body []byte) []byte {
	r.counter++
	return r.ring.signedPacket(r.cfg.Key, kind, r.cfg.Self, to, newest{r.incarnation, r.counter}, body)
}

func (k *Keyring) signedPacket(key ed25519.PrivateKey, kind uint8, self, to policy.NodeID, number newest, body []byte) []byte {
	b := putBytes(slices.Grow(k.head(kind, self), len(body)+len(to)+96), to)
	b = putU64(b, number.incarnation)
	b = putU64(b, number.counter)
	b = append(b, body...)
	return append(b, signs(key, packetStatement(k.cluster, b))...)
}
