package cluster

import (
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"sync"

	"github.com/scloudstack/pharos/policy"
)

// Member is a node of the configuration.
type Member struct {
	Site      policy.SiteID
	Address   string // host:port of its gossip
	PublicKey ed25519.PublicKey
	Roles     policy.NodeRoles
}

// Keyring holds the public keys of a configuration, to verify signatures. It is immutable.
type Keyring struct {
	cluster string
	keys    map[policy.NodeID]ed25519.PublicKey
	origins map[policy.NodeID]origin
	voters  map[policy.NodeID]bool // nodes with the role plan
	home    origin                 // origin of the cluster, without an address
}

// origin identifies a node by its own settings: the first 4 bytes of the SHA-256 of the cluster's
// name, and of its address. It reveals a node with valid keys that was started by mistake as a copy
// of another node, or with the name of another cluster.
type origin [8]byte

func originOf(cluster, address string) (o origin) {
	if addr, err := netip.ParseAddrPort(address); err == nil {
		address = unmapped(addr).String()
	}
	name, at := sha256.Sum256([]byte("pharos cluster\x00"+cluster)), sha256.Sum256([]byte("pharos address\x00"+address))
	copy(o[:4], name[:])
	copy(o[4:], at[:])
	return o
}

// checkOrigin returns an error if the origin in a packet does not match the node. For an unknown node
// it checks only the cluster.
func (k *Keyring) checkOrigin(node policy.NodeID, from origin) error {
	want, known := k.origins[node]
	if !known {
		want = k.home
	}
	switch {
	case want == from:
		return nil
	case [4]byte(want[:4]) != [4]byte(from[:4]):
		return fmt.Errorf("it is of another cluster than %q", k.cluster)
	case known:
		return errors.New("it takes itself to be at another address than the configuration has: two nodes may be started under its name")
	}
	return nil
}

// head returns the header of a packet.
func (k *Keyring) head(kind uint8, self policy.NodeID) []byte {
	from := k.origins[self]
	return append(putBytes([]byte{protocolVersion, kind}, self), from[:]...)
}

// NewKeyring returns the keyring of a configuration.
func NewKeyring(cluster string, members map[policy.NodeID]Member) (*Keyring, error) {
	k := &Keyring{
		cluster: cluster, keys: make(map[policy.NodeID]ed25519.PublicKey, len(members)),
		origins: make(map[policy.NodeID]origin, len(members)), voters: map[policy.NodeID]bool{}, home: originOf(cluster, ""),
	}
	for id, m := range members {
		if len(m.PublicKey) != ed25519.PublicKeySize {
			return nil, fmt.Errorf("node %s: public key of %d octets, %d expected", id, len(m.PublicKey), ed25519.PublicKeySize)
		}
		k.keys[id], k.origins[id] = m.PublicKey, originOf(cluster, m.Address)
		k.voters[id] = m.Roles.Plan && !m.Roles.Exposed
	}
	return k, nil
}

var (
	errUnknownAuthor = errors.New("its author is no node of the configuration")
	errSignature     = errors.New("the signature is not its author's")
)

// check verifies the signature of an entry, and the countersignature if it names a former key. The
// replica checks that its author had that key. It returns errUnknownAuthor if no key is known.
func (k *Keyring) check(s *Sealed, seen *seenSet) error {
	key := k.signer(s)
	switch {
	case key == nil:
		return errUnknownAuthor
	case !k.signedBy(key, s, seen):
		return errSignature
	case key.Equal(k.keys[s.Entry.Stamp.Node]):
		return nil
	}
	return k.checkCounter(s)
}

// signedBy reports whether an entry has the signature of a key.
func (k *Keyring) signedBy(key ed25519.PublicKey, s *Sealed, seen *seenSet) bool {
	statement := batchStatement(k.cluster, int(s.count), s.root())
	id := seenKey(key, statement, s.sig)
	if seen.has(id) {
		return true
	}
	valid := verifies(key, statement, s.sig[:])
	if valid {
		seen.add(id)
	}
	return valid
}

func (k *Keyring) checkCounter(s *Sealed) error {
	by, present := k.keys[s.countBy]
	switch {
	case s.countSig == nil || !present:
		return errUnknownAuthor
	case !verifies(by, counterStatement(k.cluster, s), s.countSig[:]):
		return errors.New("the countersignature is not " + string(s.countBy) + "'s")
	}
	return nil
}

// seenSet is a set of the most recently added hashes. It is safe for concurrent use.
type seenSet struct {
	mu   sync.Mutex
	set  map[hash]struct{}
	ring []hash
	next int
	size int
}

// maxSeen is the number of cached valid signatures: further entries of a batch then cost only a
// hash. maxSeenPackets is the number of cached packets of entries, which gossip delivers
// repeatedly.
const (
	maxSeen        = 8192
	maxSeenPackets = 1024
)

func newSeenSet(size int) *seenSet { return &seenSet{set: map[hash]struct{}{}, size: size} }

func seenKey(author ed25519.PublicKey, statement []byte, sig *signature) hash {
	h := sha256.New()
	h.Write(author)
	h.Write(sig[:])
	h.Write(statement)
	return hash(h.Sum(nil))
}

func (c *seenSet) has(key hash) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, ok := c.set[key]
	return ok
}

func (c *seenSet) add(key hash) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.set[key]; ok {
		return
	}
	if len(c.ring) < c.size {
		c.ring = append(c.ring, key)
	} else {
		delete(c.set, c.ring[c.next])
		c.ring[c.next] = key
		c.next = (c.next + 1) % c.size
	}
	c.set[key] = struct{}{}
}
