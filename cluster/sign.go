//go:build !simulation

package cluster

import "crypto/ed25519"

// signs and verifies make and check all signatures of this package (RFC 8032). Builds for the
// simulation replace them.

func signs(key ed25519.PrivateKey, statement []byte) []byte { return ed25519.Sign(key, statement) }

func verifies(key ed25519.PublicKey, statement, sig []byte) bool {
	return ed25519.Verify(key, statement, sig)
}
