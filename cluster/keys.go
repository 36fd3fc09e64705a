package cluster

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/memberlist"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

const (
	maxKeysFile   = 64 << 10 // bytes
	maxGossipKeys = 8        // in a keys_file; the metadata has a fingerprint of each
)

// CheckKeysFile reports why a node could not use a file of gossip keys.
func CheckKeysFile(path string) error {
	_, err := readKeys(path)
	return err
}

// readKeys reads a keys_file: one key of 16, 24 or 32 bytes per line, in base64. The node encrypts with the first key and
// decrypts with all. Empty lines and lines that begin with # are skipped.
func readKeys(path string) ([][]byte, error) {
	data, err := bounded.ReadSecret(path, maxKeysFile)
	if err != nil {
		return nil, fmt.Errorf("gossip keys: %w", err)
	}
	var keys [][]byte
	for i, line := range strings.Split(string(data), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		key, err := base64.StdEncoding.DecodeString(line)
		if err != nil {
			return nil, fmt.Errorf("gossip keys: %s:%d: found no base64 (the line is not shown because it may be a key)", path, i+1)
		}
		if err := memberlist.ValidateKey(key); err != nil {
			return nil, fmt.Errorf("gossip keys: %s:%d: found a key of %d bytes, expected 16, 24 or 32", path, i+1, len(key))
		}
		if hasKey(keys, key) {
			return nil, fmt.Errorf("gossip keys: %s:%d: found the same key twice", path, i+1)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 || len(keys) > maxGossipKeys {
		return nil, fmt.Errorf("gossip keys: %s: found %d keys, expected 1 to %d", path, len(keys), maxGossipKeys)
	}
	return keys, nil
}

func hasKey(keys [][]byte, key []byte) bool {
	return slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) })
}

// CheckKeys reports why ReloadKeys would refuse a keys_file.
func (g *Gossip) CheckKeys(path string) error {
	_, err := g.nextKeys(path)
	return err
}

// ReloadKeys installs the gossip keys of a keys_file, and announces them to the other nodes. It
// refuses a change after which this node and a reachable peer could not decrypt each other.
func (g *Gossip) ReloadKeys(path string) error {
	next, err := g.nextKeys(path)
	if err != nil {
		return err
	}
	before := g.fingerprints()
	if err := installKeys(g.keys, next); err != nil {
		return fmt.Errorf("gossip keys: %w", err)
	}
	g.streamKeys.Store(&next)
	now := g.fingerprints()
	if slices.Equal(now, before) {
		return nil
	}
	g.log.Info("gossip keys changed", "before", before, "now", now)
	if err := g.list.UpdateNode(announceTimeout); err != nil {
		g.log.Warn("gossip: other nodes may not know the new keys of this node yet", "error", err)
	}
	return nil
}

// installKeys makes a keyring hold exactly the given keys. At every moment it can decrypt with all keys that stay.
func installKeys(ring *memberlist.Keyring, keys [][]byte) error {
	for _, key := range keys {
		if err := ring.AddKey(key); err != nil {
			return err
		}
	}
	if err := ring.UseKey(keys[0]); err != nil {
		return err
	}
	for _, key := range slices.Backward(ring.GetKeys()) { // RemoveKey moves the keys that follow the removed key
		if !hasKey(keys, key) {
			if err := ring.RemoveKey(key); err != nil {
				return err
			}
		}
	}
	return nil
}

func (g *Gossip) nextKeys(path string) ([][]byte, error) {
	keys, err := readKeys(path)
	if err != nil {
		return nil, err
	}
	peers := g.KeysByNode()
	delete(peers, g.self)
	return keys, checkKeyChange(g.fingerprints(), fingerprintsOf(keys), peers)
}

// checkKeyChange reports why a node must not change its keys yet. peers has the keys of the
// reachable nodes. Each node encrypts with the first key of its list.
func checkKeyChange(before, next []Fingerprint, peers map[policy.NodeID][]Fingerprint) error {
	var lacking, sending []string
	for node, keys := range peers {
		switch {
		case len(keys) == 0:
		case next[0] != before[0] && !slices.Contains(keys, next[0]):
			lacking = append(lacking, string(node))
		case slices.Contains(before, keys[0]) && !slices.Contains(next, keys[0]):
			sending = append(sending, fmt.Sprintf("%s (key %s)", node, keys[0]))
		}
	}
	slices.Sort(lacking)
	slices.Sort(sending)
	switch {
	case len(lacking) > 0:
		return fmt.Errorf("key %s can't be the first one yet, because these nodes do not have it: %s; "+
			"add it to the end of their keys_file and run 'pharos reload' there first", next[0], strings.Join(lacking, ", "))
	case len(sending) > 0:
		return fmt.Errorf("can't remove a key that these nodes still send with: %s; "+
			"move key %s to the first line of their keys_file and run 'pharos reload' there first", strings.Join(sending, ", "), next[0])
	}
	return nil
}

// fingerprints returns the fingerprints of this node's keys. It encrypts with the first key.
func (g *Gossip) fingerprints() []Fingerprint { return fingerprintsOf(g.keys.GetKeys()) }

func fingerprintsOf(keys [][]byte) []Fingerprint {
	list := make([]Fingerprint, len(keys))
	for i, key := range keys {
		list[i] = FingerprintOf(key)
	}
	return list
}

// KeysByNode returns the fingerprints of the gossip keys of this node and of every reachable node.
// Each node encrypts with the first key of its list.
func (g *Gossip) KeysByNode() map[policy.NodeID][]Fingerprint {
	out := map[policy.NodeID][]Fingerprint{g.self: g.fingerprints()}
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, m := range g.up {
		out[id] = m.keys
	}
	return out
}
