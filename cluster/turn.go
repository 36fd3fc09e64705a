package cluster

// turn is a message of an exchange. The initiator sends the even steps, the peer the odd steps.
// Each turn answers all requests of the previous turn. The exchange ends when both sides set end.
//
//	mine (8) · yours (8) · step (uvarint) · flags (1) · held: count (uvarint), sum (8) ·
//	sums: count, each prefix, 16 × {count (uvarint), sum (8) if count > 0} ·
//	lists: count, each prefix, pairs (count, each key hash (8), entry hash (8)) ·
//	want: count, each key hash (8) · all: count, each prefix · collected: count, each entry hash (8) · entries: count, each sealed
//
// A prefix is its depth (1) and its digits (8).
type turn struct {
	mine, yours uint64 // nonces of the sender and the recipient, which reveal old packets
	step        uint64
	end         bool  // the sender has nothing to request or to send
	partial     bool  // not all differences fit into the turn: another exchange must follow
	held        total // all entries of the sender

	sums      []sums    // sums of the sender below these prefixes
	lists     []list    // the sender's entries under these prefixes
	want      []uint64  // requests the entries with these key hashes
	all       []prefix  // requests all entries under these prefixes
	collected []uint64  // tombstones that the sender has collected
	entries   []*Sealed // requested or missing entries
	size      int       // octets of entries
}

type sums struct {
	at   prefix
	kids [fan]total
}

type list struct {
	at    prefix
	pairs []pair
}

type pair struct{ key, hash uint64 }

const (
	turnEnd = 1 << iota
	turnPartial
)

const (
	maxTurnSums = 2048
	maxTurnList = 4096
	maxTurnWant = 65536
	// maxTurnBytes limits the entries of a message; a larger entry is sent alone. memberlist closes
	// a stream after tcpTimeout, so a message must arrive in that time on a narrow link too.
	maxTurnBytes = 64 << 10
	maxUnasked   = 64 // entries that a turn sends without a request
	listBelow    = 64 // up to this many entries on both sides are listed instead of summed
)

func (t *turn) empty() bool {
	return len(t.sums)+len(t.lists)+len(t.want)+len(t.all)+len(t.collected)+len(t.entries) == 0
}

func (t *turn) append(b []byte) []byte {
	b = putU64(b, t.mine)
	b = putU64(b, t.yours)
	b = putUvarint(b, t.step)
	b = append(b, bit(t.end)*turnEnd|bit(t.partial)*turnPartial)
	b = putUvarint(b, uint64(t.held.count))
	b = putU64(b, t.held.sum)
	b = putUvarint(b, uint64(len(t.sums)))
	for _, s := range t.sums {
		b = putPrefix(b, s.at)
		for _, k := range s.kids {
			if b = putUvarint(b, uint64(k.count)); k.count > 0 {
				b = putU64(b, k.sum)
			}
		}
	}
	b = putUvarint(b, uint64(len(t.lists)))
	for _, l := range t.lists {
		b = putPrefix(b, l.at)
		b = putUvarint(b, uint64(len(l.pairs)))
		for _, p := range l.pairs {
			b = putU64(putU64(b, p.key), p.hash)
		}
	}
	b = putHashes(b, t.want)
	b = putUvarint(b, uint64(len(t.all)))
	for _, p := range t.all {
		b = putPrefix(b, p)
	}
	b = putHashes(b, t.collected)
	b = putUvarint(b, uint64(len(t.entries)))
	for _, s := range t.entries {
		b = s.append(b)
	}
	return b
}

func putPrefix(b []byte, p prefix) []byte { return putU64(append(b, uint8(p.depth)), p.bits) }

func putHashes(b []byte, list []uint64) []byte {
	b = putUvarint(b, uint64(len(list)))
	for _, h := range list {
		b = putU64(b, h)
	}
	return b
}

func readTurn(r *reader) (t turn) {
	t.mine, t.yours = r.u64("nonce"), r.u64("nonce")
	t.step = r.uvarint(1<<32, "step")
	flags := r.u8("flags")
	t.end, t.partial = flags&turnEnd != 0, flags&turnPartial != 0
	t.held = total{int(r.uvarint(1<<40, "entries held")), r.u64("sum")}
	for n := r.count(maxTurnSums, 9+fan, "sums"); n > 0 && r.err == nil; n-- {
		s := sums{at: readPrefix(r)}
		if s.at.depth == maxDepth {
			r.fail("sums below the deepest prefix")
		}
		for i := range s.kids {
			s.kids[i].count = int(r.uvarint(1<<40, "entries"))
			if s.kids[i].count > 0 {
				s.kids[i].sum = r.u64("sum")
			}
		}
		t.sums = append(t.sums, s)
	}
	for n := r.count(maxTurnList, 10, "lists"); n > 0 && r.err == nil; n-- {
		l := list{at: readPrefix(r)}
		for n := r.count(maxTurnWant, 16, "pairs"); n > 0; n-- {
			l.pairs = append(l.pairs, pair{r.u64("key hash"), r.u64("entry hash")})
		}
		t.lists = append(t.lists, l)
	}
	t.want = readHashes(r, "wanted keys")
	for n := r.count(maxTurnList, 9, "prefixes"); n > 0 && r.err == nil; n-- {
		t.all = append(t.all, readPrefix(r))
	}
	t.collected = readHashes(r, "collected tombstones")
	for n := r.count(maxPacket, 64, "entries"); n > 0 && r.err == nil; n-- {
		t.entries = append(t.entries, readSealed(r))
	}
	return t
}

func readPrefix(r *reader) (p prefix) {
	p.depth = int(r.u8("depth"))
	if p.depth > maxDepth {
		r.fail("depth %d, %d at most expected", p.depth, maxDepth)
	}
	p.bits = r.u64("prefix")
	return p
}

func readHashes(r *reader, what string) (out []uint64) {
	for n := r.count(maxTurnWant, 8, what); n > 0; n-- {
		out = append(out, r.u64(what))
	}
	return out
}

// answer returns the reply to a message of an exchange. For each difference it compares smaller
// prefixes, sends entries or requests them.
func (r *Replica) answer(in *turn) (out turn) {
	for _, s := range in.sums {
		r.answerSums(s, &out)
	}
	for _, l := range in.lists {
		r.answerList(l, &out)
	}
	for _, key := range in.want {
		p := prefix{key, maxDepth}
		for it := range r.tree.under(p) {
			r.addEntry(it, &out)
		}
	}
	for _, p := range in.all {
		r.addEntries(p, &out)
	}
	for _, s := range in.entries {
		if r.collected.has(short(s.hash)) {
			out.collected = append(out.collected, short(s.hash))
		}
	}
	return out
}

func (r *Replica) answerSums(theirs sums, out *turn) {
	mine := r.tree.totals(theirs.at)
	for i, kid := range theirs.kids {
		p := theirs.at.child(i)
		switch {
		case kid == mine[i]:
		case kid.count == 0 && len(out.entries)+mine[i].count <= maxUnasked:
			r.addEntries(p, out)
		case kid.count+mine[i].count <= listBelow || p.depth == maxDepth:
			r.addList(p, out)
		case mine[i].count == 0:
			if len(out.all) < maxTurnList {
				out.all = append(out.all, p)
			} else {
				out.partial = true
			}
		default:
			r.addSums(p, out)
		}
	}
}

// answerList sends the entries that the peer lacks under a prefix, and requests those that are
// missing here.
func (r *Replica) answerList(theirs list, out *turn) {
	has := make(map[pair]bool, len(theirs.pairs))
	for _, p := range theirs.pairs {
		has[p] = true
	}
	for it := range r.tree.under(theirs.at) {
		p := pair{it.key, it.hash}
		switch {
		case has[p]:
		case len(out.entries) < maxUnasked:
			r.addEntry(it, out)
		default:
			r.offerEntry(it, out)
		}
		delete(has, p)
	}
	for _, p := range theirs.pairs {
		switch {
		case !has[p]:
		case r.collected.has(p.hash):
			out.collected = append(out.collected, p.hash)
		case r.unwanted.has(p.hash):
		case len(out.want) < maxTurnWant:
			out.want = append(out.want, p.key)
		default:
			out.partial = true
		}
	}
}

func (r *Replica) addSums(p prefix, out *turn) {
	if len(out.sums) == maxTurnSums {
		out.partial = true
		return
	}
	out.sums = append(out.sums, sums{p, r.tree.totals(p)})
}

// addList lists the stored and the unwanted entries under a prefix, so that the peer does not send
// them again.
func (r *Replica) addList(p prefix, out *turn) {
	if len(out.lists) == maxTurnList {
		out.partial = true
		return
	}
	l := list{at: p}
	for it := range r.tree.under(p) {
		l.pairs = append(l.pairs, pair{it.key, it.hash})
	}
	l.pairs = append(l.pairs, r.unwanted.under(p)...)
	if len(l.pairs) > maxTurnWant {
		out.partial = true
		return
	}
	out.lists = append(out.lists, l)
}

// addEntry adds an entry to a turn. If the turn is full, it offers the entry instead.
func (r *Replica) addEntry(it item, out *turn) {
	if !r.forwards(it.sealed) {
		return
	}
	if out.size >= maxTurnBytes {
		r.offerEntry(it, out)
		return
	}
	s := it.sealed
	out.entries = append(out.entries, s)
	out.size += len(s.leaf) + len(s.path) + 160
}

// offerEntry lists the hash of an entry, so that the peer can request the entry.
func (r *Replica) offerEntry(it item, out *turn) {
	if len(out.lists) == maxTurnList {
		out.partial = true
		return
	}
	out.lists = append(out.lists, list{prefix{it.key, maxDepth}, []pair{{it.key, it.hash}}})
}

// isBulkRequest reports whether a turn is a bulk request, which only one peer at a time should get.
func (t *turn) isBulkRequest() bool { return len(t.all) > 0 || len(t.want) > maxUnasked }

// addEntries sends all entries under a prefix. If there is no room, it sends the sums, so that the
// peer requests the missing entries.
func (r *Replica) addEntries(p prefix, out *turn) {
	if out.size >= maxTurnBytes && p.depth < maxDepth {
		r.addSums(p, out)
		return
	}
	if p.depth < maxDepth && r.tree.at(p).count > listBelow {
		for i, kid := range r.tree.totals(p) {
			if kid.count > 0 {
				r.addEntries(p.child(i), out)
			}
		}
		return
	}
	for it := range r.tree.under(p) {
		r.addEntry(it, out)
	}
}
