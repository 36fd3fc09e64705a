package node

import (
	"crypto/ed25519"
	"encoding/json"
	"slices"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

// keyHistory has the public keys that this node has run with, newest last. It is kept on disk.
type keyHistory struct {
	Listed map[policy.NodeID][]ed25519.PublicKey // by a configuration
	// Unlisted are keys of this node that its configuration did not have, such as temporary keys.
	// No peer has accepted their signatures.
	Unlisted []ed25519.PublicKey
}

// maxKnownKeys limits the stored keys of a node. The newest keys stay.
const maxKnownKeys = 8

// readKeyHistory returns an empty history if the stored one is missing or invalid.
func readKeyHistory(stored []byte) keyHistory {
	var h keyHistory
	if json.Unmarshal(stored, &h) != nil || h.Listed == nil {
		return keyHistory{Listed: map[policy.NodeID][]ed25519.PublicKey{}}
	}
	return h
}

func (h *keyHistory) encode() []byte {
	text, _ := json.Marshal(h) // these types always encode
	return text
}

// add adds the keys of a configuration, and the key of this node.
func (h *keyHistory) add(settings *config.Settings, own ed25519.PrivateKey) {
	with := func(keys []ed25519.PublicKey, key ed25519.PublicKey) []ed25519.PublicKey {
		keys = append(slices.DeleteFunc(keys, func(k ed25519.PublicKey) bool { return k.Equal(key) }), key)
		return keys[max(0, len(keys)-maxKnownKeys):]
	}
	for _, n := range settings.Nodes {
		if len(n.PublicKey) > 0 {
			h.Listed[n.Name] = with(h.Listed[n.Name], n.PublicKey)
		}
	}
	if public := own.Public().(ed25519.PublicKey); !public.Equal(settings.Node.PublicKey) {
		h.Unlisted = with(h.Unlisted, public)
	}
}
