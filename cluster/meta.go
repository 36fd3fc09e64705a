package cluster

import (
	"crypto/sha256"
	"encoding/hex"

	"github.com/scloudstack/pharos/policy"
)

// meta is the metadata of a node in the membership; memberlist carries 512 octets at most:
//
//	protocol versions, least and most (1, 1) · cluster (string) · site (string) · fingerprint of the node's public key (8) ·
//	gossip keys: count, each fingerprint (8); the node encrypts with the first
//
// A later protocol version keeps these fields and appends its own. If it shares no version with
// this node, it keeps at least the versions and the cluster's name.
type meta struct {
	least   uint8
	most    uint8
	cluster string
	site    policy.SiteID
	key     [8]byte
	keys    []Fingerprint
}

// Fingerprint identifies a gossip key without revealing it.
type Fingerprint [8]byte

func (f Fingerprint) String() string { return hex.EncodeToString(f[:]) }

// MarshalText returns the same text as String, for logs in JSON.
func (f Fingerprint) MarshalText() ([]byte, error) { return []byte(f.String()), nil }

// FingerprintOf returns the fingerprint of a gossip key.
func FingerprintOf(key []byte) Fingerprint {
	h := sha256.Sum256(append([]byte("pharos gossip key\x00"), key...))
	return Fingerprint(h[:8])
}

func keyPrint(public []byte) [8]byte {
	h := sha256.Sum256(append([]byte("pharos node key\x00"), public...))
	return [8]byte(h[:8])
}

const (
	maxCluster = 64
)

func (m meta) encode() []byte {
	b := putBytes([]byte{m.least, m.most}, m.cluster)
	b = putBytes(b, m.site)
	b = append(b, m.key[:]...)
	b = putUvarint(b, uint64(len(m.keys)))
	for _, k := range m.keys {
		b = append(b, k[:]...)
	}
	return b
}

func decodeMeta(b []byte) (m meta, err error) {
	r := reader{b: b}
	m.least, m.most = r.u8("least protocol version"), r.u8("most protocol version")
	m.cluster = r.str(maxCluster, "cluster")
	if r.err != nil || !m.understood() {
		return m, r.err
	}
	m.site = policy.SiteID(r.str(maxNode, "site"))
	copy(m.key[:], r.take(len(m.key), "key"))
	for n := r.count(maxGossipKeys, 8, "gossip keys"); n > 0; n-- {
		m.keys = append(m.keys, Fingerprint(r.take(8, "fingerprint")))
	}
	if m.most > protocolVersion {
		return m, r.err // the rest belongs to a later version
	}
	return m, r.end("metadata")
}

// understood reports whether the node and this node share a protocol version.
func (m meta) understood() bool { return m.least <= protocolVersion && m.most >= oldestProtocol }
