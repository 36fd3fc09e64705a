package cluster

import "crypto/ed25519"

// These functions check an entry outside of a cluster. The caller decides which keys it trusts.

// Signer returns the key that has signed a stored entry.
func (r *Replica) Signer(s *Sealed) ed25519.PublicKey { return r.ring.signer(s) }

// HasSignature reports whether a key has signed the entry for a cluster. If the entry names a former
// key of its author, no other key counts.
func (s *Sealed) HasSignature(cluster string, key ed25519.PublicKey) bool {
	named := s.countSig == nil || s.former.Equal(key)
	return named && len(key) == ed25519.PublicKeySize && verifies(key, batchStatement(cluster, int(s.count), s.root()), s.sig[:])
}

// HasCountersignature reports whether a key has countersigned the entry for a cluster.
func (s *Sealed) HasCountersignature(cluster string, key ed25519.PublicKey) bool {
	return s.countSig != nil && len(key) == ed25519.PublicKeySize && verifies(key, counterStatement(cluster, s), s.countSig[:])
}
