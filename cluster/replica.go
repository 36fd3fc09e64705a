package cluster

import (
	"crypto/ed25519"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Config holds the settings of a replica. Cluster, Self, Key and Members are required.
type Config struct {
	Cluster      string
	Self         policy.NodeID
	Key          ed25519.PrivateKey
	Former       map[policy.NodeID][]ed25519.PublicKey // keys that earlier configurations listed
	Unlisted     []ed25519.PublicKey                   // keys of this node that no configuration listed: their entries are signed again
	Newcomer     func(now time.Time) bool              // reports that this node has no history, and learns former keys from its peers; may be nil
	Members      map[policy.NodeID]Member              // all configured nodes, including Self
	Incarnation  uint64                                // higher than at any earlier start; raised automatically if peers have seen a higher number
	Void         func(policy.Entry) bool               // rejects, for now, entries that a site wrote while it was declared lost; may be nil
	Obsolete     func(policy.Entry) bool               // rejects entries that have no effect anymore; may be nil
	Needed       func(policy.Entry) bool               // protects tombstones that still affect decisions from collection; may be nil
	ClockTrusted func(now time.Time) bool              // tombstones are collected only while it is true; may be nil
	VoteTTL      time.Duration                         // a vote expires unless it is refreshed within this time; 0: 3 s
	Tombstones   time.Duration                         // minimum age of a tombstone before it is collected; 0: 90 days
	Direct       int                                   // up to this many live peers get new entries directly, more get them by gossip; 0: 50
	AuditRecords int                                   // number of audit records that each node keeps, for their quota
	Rand         *rand.Rand                            // nil: seeded by the runtime
}

// Replica holds the entries of a node and synchronizes them with its peers. It is a state machine
// without clock, socket or goroutine, and is not safe for concurrent use.
type Replica struct {
	cfg      Config
	ring     *Keyring
	former   formerKeys
	revoked  revocations
	revoking bool // see finishRevocations
	seen     *seenSet
	rand     *rand.Rand
	direct   *Direct

	entries   entrySet
	tree      tree
	authors   map[policy.NodeID]int      // number of stored entries by author
	seq       uint64                     // number of merged entries
	tombs     map[policy.EntryKey]uint64 // tombstones, with the value of seq at their arrival
	unwanted  *recentEntries             // parked and obsolete entries
	collected *recentEntries             // tombstones that were removed because every node had them, and expired entries
	parked    parking
	forks     []*Sealed              // audit records that lost against another record with their number, oldest first
	cuts      map[signedChain]uint64 // highest deleted number of each audit chain

	quota    quota
	denied   uint64                      // see Denied
	deniedAt map[policy.NodeID]time.Time // of the last NoteDenied

	peers   map[policy.NodeID]*peer
	open    int // approximate number of running exchanges that this node began
	pull    pull
	met     int             // approximate number of met peers; housekeeping recounts both numbers
	order   []policy.NodeID // peers, sorted so that runs with the same seed are equal
	pending []*pendingOrder
	rumors  []*rumor

	incarnation uint64
	counter     uint64
	vote        ownVote
	timers      timers
	hinted      time.Time // last time that the digest in a vote started an exchange

	out Out
}

// Out lists the caller's duties after a call. Empty slices are nil.
type Out struct {
	Keep          []*Sealed         // entries to write to disk; orders must be on disk before Commit
	Forget        []policy.EntryKey // entries to remove from disk
	Discarded     []policy.EntryKey // those of Forget that are revoked or void; the decision gets them before Merged
	Countersigned []policy.Entry    // stored entries with another countersigner, for the decision
	Merged        []policy.Entry    // new entries of peers, for the decision
	Audit         []policy.Entry    // new audit records of peers
	Lost          []policy.Entry    // entries that lost a merge, to report conflicts
	Votes         []RawVote         // votes that count, for the decision
	Clocks        []PeerClock       // times in the votes of peers, also of those that do not count yet
	Met           []policy.NodeID   // peers with which all entries were exchanged in both directions
	Reasons       []RawValue        // evidence of a peer's vote
	Reports       []RawValue        // newest reports of peers
	ListAsks      []ListAsk         // requests for a target list: answer with SendList
	Lists         []RawValue        // answers to AskList
	AckDue        []AckDue          // orders to acknowledge with Ack once they are on disk
	Acks          []Ack             // acknowledgments of this node's orders
	Notes         []Note            // for the log, alarms and audit
	Send          []Packet          // packets for the transport
	Wake          time.Time         // call Tick at this time at the latest
}

// Packet is a packet for the transport to send.
type Packet struct {
	To       policy.NodeID // "": all other configured nodes
	Reliable bool          // needs a stream: it is too large for a datagram, or must not be lost
	Vote     bool          // is sent first, and replaces older votes in the queue
	Data     []byte
}

// RawVote is a peer's vote.
type RawVote struct {
	Node        policy.NodeID
	Incarnation uint64
	Counter     uint64 // also grows when the vote is only refreshed
	Value       []byte
}

// PeerClock is the time at which a peer sent a vote.
type PeerClock struct {
	Node    policy.NodeID
	Time    time.Time
	Trusted bool // see Config.ClockTrusted
}

// RawValue is a value from a peer that only the caller decodes.
type RawValue struct {
	Node  policy.NodeID
	Value []byte
}

// ListAsk is a peer's request for the targets that a digest stands for.
type ListAsk struct {
	Node   policy.NodeID
	Digest [32]byte
}

// NoteKind is the subject of a Note.
type NoteKind string

const (
	NoteRefused     NoteKind = "refused"     // an invalid signature, or an author without the right to write the entry
	NoteDenied      NoteKind = "denied"      // a valid signature of a node without the role for the entry, or with a full quota
	NoteParked      NoteKind = "parked"      // an entry of an unknown author, kept until the configuration has its key
	NoteFork        NoteKind = "fork"        // a node signed two different records with the same number, or two entries with the same stamp
	NoteSkew        NoteKind = "skew"        // a stamp is far ahead of this node's clock
	NoteIncarnation NoteKind = "incarnation" // peers have seen a higher incarnation of this node
)

// Note is an event that operators should see.
type Note struct {
	Kind NoteKind
	Node policy.NodeID   // author of the entry or packet
	From policy.NodeID   // sender of the entry
	Key  policy.EntryKey // zero if the note is not about an entry

	Title  string // names the entry or node, and its state
	Detail string // the reason; "" if there is none
}

// Text returns the title and the detail as one line.
func (n Note) Text() string { return words.Clauses(": ", n.Title, n.Detail) }

const maxSkew = time.Minute

// New returns a replica with the entries on disk. It leaves out entries with wrong signatures, and
// returns a note for each.
func New(cfg Config, stored []*Sealed, now time.Time) (*Replica, Out, error) {
	r := &Replica{
		entries: entrySet{}, tombs: map[policy.EntryKey]uint64{}, quota: quota{}, deniedAt: map[policy.NodeID]time.Time{},
		unwanted: newRecentEntries(4096), collected: newRecentEntries(65536), cuts: map[signedChain]uint64{}, authors: map[policy.NodeID]int{},
		former: formerKeys{}, peers: map[policy.NodeID]*peer{}, seen: newSeenSet(maxSeen), incarnation: max(cfg.Incarnation, 1),
		direct: newDirect(cfg.Self),
	}
	if err := r.configure(cfg); err != nil {
		return nil, Out{}, err
	}
	r.rand = cfg.Rand
	if r.rand == nil {
		r.rand = rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
	}
	if err := r.loadSigned(stored); err != nil {
		return nil, Out{}, err
	}
	r.applyRevocations()
	r.startTimers(now)
	return r, r.done(), nil
}

func (r *Replica) configure(cfg Config) error {
	if len(cfg.Key) != ed25519.PrivateKeySize {
		return fmt.Errorf("cluster: private key of %d octets, %d expected", len(cfg.Key), ed25519.PrivateKeySize)
	}
	self, ok := cfg.Members[cfg.Self]
	if !ok {
		return fmt.Errorf("cluster: node %q is none of the configuration", cfg.Self)
	}
	if !self.PublicKey.Equal(cfg.Key.Public()) {
		return fmt.Errorf("cluster: the key of node %q is not the one that the configuration names", cfg.Self)
	}
	ring, err := NewKeyring(cfg.Cluster, cfg.Members)
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	setDefaults(&cfg)
	r.cfg, r.ring = cfg, ring
	for id, keys := range cfg.Former {
		r.former.add(id, keys...)
	}
	for id, key := range ring.keys {
		r.former.add(id, key)
	}
	r.configurePeers()
	r.updateDirect()
	return nil
}

func setDefaults(cfg *Config) {
	if cfg.VoteTTL == 0 {
		cfg.VoteTTL = 3 * time.Second
	}
	if cfg.Tombstones == 0 {
		cfg.Tombstones = 90 * 24 * time.Hour
	}
	if cfg.Direct == 0 {
		cfg.Direct = 50
	}
	if cfg.Void == nil {
		cfg.Void = func(policy.Entry) bool { return false }
	}
	if cfg.ClockTrusted == nil {
		cfg.ClockTrusted = func(time.Time) bool { return true }
	}
	if cfg.Newcomer == nil {
		cfg.Newcomer = func(time.Time) bool { return false }
	}
	if cfg.Needed == nil {
		cfg.Needed = func(policy.Entry) bool { return false }
	}
	if cfg.Obsolete == nil {
		cfg.Obsolete = func(policy.Entry) bool { return false }
	}
}

// Reconfigure changes the configuration. It checks parked entries again, and countersigns the
// entries of nodes that left or have a new key. Incarnation and Rand stay. After an error nothing
// has changed.
func (r *Replica) Reconfigure(cfg Config, now time.Time) (Out, error) {
	old := r.ring
	if err := r.configure(cfg); err != nil {
		return Out{}, err
	}
	r.vouchAgain(old)
	r.applyRevocations()
	r.unpark(now)
	return r.done(), nil
}

// Keyring returns the keys for verifying packets. Pass it to Decoder.SetKeyring after New and each
// Reconfigure.
func (r *Replica) Keyring() *Keyring { return r.ring }

// Seal signs entries of this node in batches, but does not merge them: see Commit. If an entry
// exceeds a limit, Seal returns an error and no entries.
func (r *Replica) Seal(entries []policy.Entry) ([]*Sealed, error) {
	for _, e := range entries {
		if e.Stamp.Node != r.cfg.Self {
			return nil, fmt.Errorf("entry %s %q: stamp of node %q, %q expected", e.Kind, e.Key, e.Stamp.Node, r.cfg.Self)
		}
	}
	return seal(r.cfg.Cluster, r.cfg.Key, entries)
}

// Commit merges and sends orders that are sealed and on disk, and requests acknowledgments.
func (r *Replica) Commit(sealed []*Sealed, now time.Time) Out {
	taken := r.mergeOwn(sealed)
	r.spread(taken, true, now)
	r.awaitAcks(taken, now)
	return r.done()
}

// Write seals, merges and sends automatic entries. The caller must store them (Out.Keep).
func (r *Replica) Write(entries []policy.Entry, now time.Time) (Out, error) {
	sealed, err := r.Seal(entries)
	if err != nil {
		return Out{}, err
	}
	taken := r.mergeOwn(sealed)
	r.out.Keep = append(r.out.Keep, taken...)
	r.spread(taken, false, now)
	return r.done(), nil
}

// Publish merges and sends entries that were sealed here and are on disk. It requests no
// acknowledgments.
func (r *Replica) Publish(sealed []*Sealed, now time.Time) Out {
	r.spread(r.mergeOwn(sealed), false, now)
	return r.done()
}

// Forget removes entries that are obsolete.
func (r *Replica) Forget(keys []policy.EntryKey, now time.Time) Out {
	for _, key := range keys {
		r.forget(key)
	}
	return r.done()
}

// Expire removes entries that are past their retention. It also keeps out the copies of peers that
// have not removed them yet, until the next start.
func (r *Replica) Expire(keys []policy.EntryKey, now time.Time) Out {
	for _, key := range keys {
		if s := r.entries.get(key); s != nil {
			r.unwanted.add(itemOf(s))
			r.collect(s)
		}
	}
	return r.done()
}

// Receive processes decoded packets.
func (r *Replica) Receive(list []Message, now time.Time) Out {
	for i := range list {
		r.receive(list[i], now)
		r.finishRevocations() // the next packet may have an order for the key of a discarded entry
	}
	return r.done()
}

func (r *Replica) receive(m Message, now time.Time) {
	if m.ring != r.ring { // it was verified with the keys of an earlier configuration
		again := Decoder{self: r.cfg.Self, seen: r.seen, news: newSeenSet(1)}
		again.SetKeyring(r.ring)
		var err error
		if m, err = again.Decode(m.packet); err != nil {
			return
		}
	}
	if m.kind == typeEntries {
		r.receiveEntries(&m, now)
		return
	}
	p := r.peers[m.From]
	if p == nil || m.kind == typeDirect { // its counter is not of this window
		return
	}
	switch p.window.check(m.incarnation, m.counter) {
	case stale:
		r.sendStale(m.From, p, now)
	case fresh:
		r.dispatch(&m, p, now)
	}
}

func (r *Replica) dispatch(m *Message, p *peer, now time.Time) {
	switch m.kind {
	case typeVote:
		r.receiveVote(m, p, now)
	case typeVoteAsk:
		r.sendVoteTo(m.From, now)
	case typeReasons:
		if p.reasons.advance(m) {
			r.out.Reasons = append(r.out.Reasons, RawValue{m.From, m.value})
		}
	case typeReport:
		if p.report.advance(m) {
			r.out.Reports = append(r.out.Reports, RawValue{m.From, m.value})
		}
	case typeExchange:
		r.receiveTurn(m, p, now)
	case typeAck:
		m.ack.Node = m.From
		r.receiveAck(m.ack)
	case typeListAsk:
		r.out.ListAsks = append(r.out.ListAsks, ListAsk{m.From, m.digest})
	case typeList:
		r.out.Lists = append(r.out.Lists, RawValue{m.From, m.value})
	case typeStale:
		r.receiveStale(m, now)
	}
}

func (r *Replica) receiveEntries(m *Message, now time.Time) {
	r.noteRefused(m.refused)
	before, revokedAt := r.seq, r.lastRevocation(now)
	due := map[policy.NodeID][]policy.Stamp{}
	for _, s := range m.entries {
		held := r.holds(s)
		// A revocation may have discarded the entry that had replaced a replayed entry.
		overtaken := s.Entry.Kind != policy.KindRevoke && s.Entry.Stamp.Time().Before(revokedAt)
		if !held && !overtaken && !r.stale(s, now) {
			held = r.mergeReceived(m, s, now)
		}
		if held && m.wantAck {
			due[s.Entry.Stamp.Node] = append(due[s.Entry.Stamp.Node], s.Entry.Stamp)
		}
	}
	for _, id := range r.order {
		if stamps := due[id]; len(stamps) > 0 {
			r.out.AckDue = append(r.out.AckDue, AckDue{id, stamps})
		}
	}
	if r.seq != before && r.gossiping(now) {
		r.startRumor(m.packet, now)
	}
}

// stale reports whether an entry is too old for a direct message. Anyone can replay recorded
// messages, even after the tombstone of their entry was removed everywhere. Peers send old entries
// in an exchange, which can't be replayed.
func (r *Replica) stale(s *Sealed, now time.Time) bool {
	return now.Sub(s.Entry.Stamp.Time()) > r.cfg.Tombstones/2
}

func (r *Replica) holds(s *Sealed) bool {
	held := r.entries.get(s.Entry.EntryKey())
	return held != nil && held.hash == s.hash
}

// done returns the collected duties of a call.
func (r *Replica) done() Out {
	r.finishRevocations()
	out := r.out
	r.out = Out{}
	out.Wake = r.timers.next()
	return out
}

func (r *Replica) note(n Note) { r.out.Notes = append(r.out.Notes, n) }

func (r *Replica) send(to policy.NodeID, data []byte) {
	r.out.Send = append(r.out.Send, Packet{To: to, Reliable: len(data) > datagram, Data: data})
}

// Get returns the stored entry with a key.
func (r *Replica) Get(key policy.EntryKey) (*Sealed, bool) {
	s := r.entries.get(key)
	return s, s != nil
}

// entrySet has the stored entries by kind and key.
type entrySet map[policy.Kind]map[string]*Sealed

// get returns nil if there is no entry.
func (e entrySet) get(key policy.EntryKey) *Sealed { return e[key.Kind][key.Key] }

func (e entrySet) put(s *Sealed) {
	kind := s.Entry.Kind
	if e[kind] == nil {
		e[kind] = map[string]*Sealed{}
	}
	e[kind][s.Entry.Key] = s
}

func (e entrySet) remove(key policy.EntryKey) { delete(e[key.Kind], key.Key) }

// Entries returns the stored entries of the given kinds, or of all kinds if there are none, in no order.
func (r *Replica) Entries(kinds ...policy.Kind) iter.Seq[*Sealed] {
	return func(yield func(*Sealed) bool) {
		for kind, list := range r.entries {
			if len(kinds) > 0 && !slices.Contains(kinds, kind) {
				continue
			}
			for _, s := range list {
				if !yield(s) {
					return
				}
			}
		}
	}
}

// Told returns the entries that affect decisions: all except audit records and kinds that this
// release does not know.
func (r *Replica) Told() []policy.Entry {
	var out []policy.Entry
	for s := range r.Entries() {
		if s.understood() && s.Entry.Kind != policy.KindAudit {
			out = append(out, s.Entry)
		}
	}
	return out
}

// Digest returns the number and the hash sum of all entries. Equal replicas have equal digests.
func (r *Replica) Digest() (entries int, sum uint64) { return r.tree.root.count, r.tree.root.sum }

// Incarnation returns this node's incarnation, which its next start must exceed.
func (r *Replica) Incarnation() uint64 { return r.incarnation }
