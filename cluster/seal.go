package cluster

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/scloudstack/pharos/policy"
)

// Sealed is an entry with the signature of its author node. The signature covers the root of a hash
// tree with the entry as a leaf. A Sealed is immutable; a countersignature makes a copy.
//
// Bytes writes, DecodeSealed reads:
//
//	1 (format) · leaf (string) · leaves in the tree (uvarint) · index of this leaf (uvarint) · path (32 each) ·
//	signature (64) · countersigner (string, empty for none)
//	with a countersigner: countersignature (64) · former key of the author (string, empty for its current key)
type Sealed struct {
	// Entry is the signed entry. If it has a later format than this release, only Kind, Key, Rank
	// and Stamp are set.
	Entry policy.Entry

	rule     policy.Merge
	later    bool // of a later format
	leaf     []byte
	hash     hash
	count    uint32 // leaves in the tree
	index    uint32 // index of this leaf
	path     []byte
	sig      *signature // shared by all leaves of the tree
	countBy  policy.NodeID
	countSig *signature
	former   ed25519.PublicKey // made sig; nil if the current key of the author did
}

type signature = [ed25519.SignatureSize]byte

const (
	sealedFormat = 1
	maxBatch     = 64   // leaves under one signature
	datagram     = 1200 // largest packet that is sent as a datagram, in octets
	fewDatagrams = 4    // up to this number of datagrams, a stream is not needed
	batchRoom    = datagram - 160
)

// seal signs entries in batches that are sent together.
func seal(cluster string, key ed25519.PrivateKey, entries []policy.Entry) ([]*Sealed, error) {
	out := make([]*Sealed, 0, len(entries))
	total := 0
	for _, e := range entries {
		leaf, err := encodeLeaf(e)
		if err != nil {
			return nil, err
		}
		if e, _, _, err = decodeLeaf(leaf); err != nil { // peers decode the same bytes
			return nil, err
		}
		total += len(leaf)
		out = append(out, &Sealed{Entry: e, rule: e.Kind.Info().Merge, leaf: leaf, hash: hashLeaf(leaf)})
	}
	room := 1 << 30
	if total <= fewDatagrams*batchRoom {
		room = batchRoom
	}
	for rest := out; len(rest) > 0; {
		n, size := 0, 0
		for n < min(len(rest), maxBatch) && (n == 0 || size+len(rest[n].leaf) <= room) {
			size += len(rest[n].leaf) + 2
			n++
		}
		signBatch(cluster, key, rest[:n])
		rest = rest[n:]
	}
	return out, nil
}

func signBatch(cluster string, key ed25519.PrivateKey, batch []*Sealed) {
	leaves := make([]hash, len(batch))
	for i, s := range batch {
		leaves[i] = s.hash
	}
	root, paths := treePaths(leaves)
	sig := signature(signs(key, batchStatement(cluster, len(batch), root)))
	for i, s := range batch {
		s.count, s.index, s.path, s.sig = uint32(len(batch)), uint32(i), paths[i], &sig
	}
}

// batchStatement returns the bytes that an author signs for a batch.
func batchStatement(cluster string, count int, root hash) []byte {
	b := append(make([]byte, 0, 128), "pharos entries\x00"...)
	b = append(b, sealedFormat)
	b = putBytes(b, cluster)
	b = putU32(b, uint32(count))
	return append(b, root[:]...)
}

// counterStatement returns the bytes that a configured node signs for an entry that it vouches for.
func counterStatement(cluster string, s *Sealed) []byte {
	b := append(make([]byte, 0, 128), "pharos countersigned entry\x00"...)
	b = append(b, sealedFormat)
	b = putBytes(b, cluster)
	b = putBytes(b, s.former)
	return append(b, s.hash[:]...)
}

// countersign returns a copy of the entry with the countersignature of the node by.
func (s *Sealed) countersign(cluster string, by policy.NodeID, key ed25519.PrivateKey) *Sealed {
	c := *s
	sig := signature(signs(key, counterStatement(cluster, s)))
	c.setCountersignature(by, &sig)
	return &c
}

func (s *Sealed) setCountersignature(by policy.NodeID, sig *signature) {
	s.countBy, s.countSig = by, sig
	if s.former != nil {
		s.Entry.Countersigner = by
	}
}

func (s *Sealed) root() hash { return pathRoot(s.hash, int(s.index), int(s.count), s.path) }

// Beats reports whether s wins over held, another entry with its key. The merge rule is part of
// the entry, so nodes that do not know its kind decide the same. Two entries of one node with the
// same stamp are ordered by their hashes.
func (s *Sealed) Beats(held *Sealed) bool {
	if s.rule != held.rule {
		return s.rule > held.rule
	}
	order := s.Entry.Stamp.Compare(held.Entry.Stamp)
	switch s.rule {
	case policy.MergeHighest:
		if s.Entry.Rank != held.Entry.Rank {
			return s.Entry.Rank > held.Entry.Rank
		}
		order = -order
	case policy.MergeFirst:
		order = -order
	}
	return order > 0 || order == 0 && bytes.Compare(s.hash[:], held.hash[:]) > 0
}

// understood reports whether this release knows the entry's format and merge rule. Only then does the
// decision merge the entry as this package does.
func (s *Sealed) understood() bool { return !s.later && s.rule == s.Entry.Kind.Info().Merge }

// Bytes encodes the sealed entry for the disk and for peers.
func (s *Sealed) Bytes() []byte { return s.append(make([]byte, 0, len(s.leaf)+len(s.path)+160)) }

func (s *Sealed) append(b []byte) []byte {
	b = append(b, sealedFormat)
	b = putBytes(b, s.leaf)
	b = putUvarint(b, uint64(s.count))
	b = putUvarint(b, uint64(s.index))
	b = append(b, s.path...)
	b = append(b, s.sig[:]...)
	b = putBytes(b, s.countBy)
	if s.countSig != nil {
		b = putBytes(append(b, s.countSig[:]...), s.former)
	}
	return b
}

// DecodeSealed decodes the result of Bytes. It checks only the format; the replica verifies the
// signatures.
func DecodeSealed(data []byte) (*Sealed, error) {
	r := reader{b: bytes.Clone(data)}
	s := readSealed(&r)
	return s, r.end("sealed entry")
}

func readSealed(r *reader) *Sealed {
	if format := r.u8("sealed format"); r.err == nil && format != sealedFormat {
		r.fail("sealed format %d: %d expected", format, sealedFormat)
	}
	s := readLeaf(r)
	s.count = uint32(r.uvarint(maxBatch, "leaves"))
	s.index = uint32(r.uvarint(maxBatch, "place"))
	if r.err == nil && s.index >= s.count {
		r.fail("place %d among %d leaves", s.index, s.count)
	}
	s.path = r.take(pathLength(int(s.index), int(s.count))*sha256.Size, "path")
	s.sig = readSignature(r)
	if by := r.node("countersigner"); by != "" {
		sig := readSignature(r)
		if size := int(r.uvarint(ed25519.PublicKeySize, "former key")); size == ed25519.PublicKeySize {
			s.former = bytes.Clone(r.take(size, "former key")) // it may outlive the packet
		} else if size > 0 {
			r.fail("former key: %d octets, %d expected", size, ed25519.PublicKeySize)
		}
		s.setCountersignature(by, sig)
	}
	return s
}

func readLeaf(r *reader) *Sealed {
	s := &Sealed{leaf: r.bytes(maxLeaf, "leaf")}
	if r.err != nil {
		return s
	}
	var err error
	s.Entry, s.rule, s.later, err = decodeLeaf(s.leaf)
	if err != nil {
		r.fail("%w", err)
		return s
	}
	s.hash = hashLeaf(s.leaf)
	return s
}

func readSignature(r *reader) *signature {
	b := r.take(ed25519.SignatureSize, "signature")
	if b == nil {
		return &signature{}
	}
	sig := signature(b)
	return &sig
}

// appendBatch encodes all leaves of a signature. The peer computes the root and the paths.
func appendBatch(b []byte, batch []*Sealed) []byte {
	b = append(b, batch[0].sig[:]...)
	b = putUvarint(b, uint64(len(batch)))
	for _, s := range batch {
		b = putBytes(b, s.leaf)
	}
	return b
}

func readBatch(r *reader) []*Sealed {
	sig := readSignature(r)
	n := r.count(maxBatch, 2, "leaves")
	if r.err == nil && n == 0 {
		r.fail("a batch of no leaves")
	}
	batch, leaves := make([]*Sealed, 0, n), make([]hash, 0, n)
	for i := range n {
		s := readLeaf(r)
		if r.err == nil && s.Entry.Stamp.Node != batchAuthor(batch, s) {
			r.fail("leaf of %q in a batch of %q", s.Entry.Stamp.Node, batch[0].Entry.Stamp.Node)
		}
		if r.err != nil {
			return nil
		}
		s.count, s.index, s.sig = uint32(n), uint32(i), sig
		batch, leaves = append(batch, s), append(leaves, s.hash)
	}
	if r.err != nil {
		return nil
	}
	_, paths := treePaths(leaves)
	for i, s := range batch {
		s.path = paths[i]
	}
	return batch
}

func batchAuthor(batch []*Sealed, s *Sealed) policy.NodeID {
	if len(batch) == 0 {
		return s.Entry.Stamp.Node
	}
	return batch[0].Entry.Stamp.Node
}

// String names the entry for logs.
func (s *Sealed) String() string {
	return fmt.Sprintf("%s %.80q of %s", s.Entry.Kind, s.Entry.Key, s.Entry.Stamp)
}

// short returns the part of a hash by which entries are compared and summed.
func short(h hash) uint64 { return binary.BigEndian.Uint64(h[:]) }
