package cluster

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
)

// Each stream starts with a handshake in which both sides prove that they have a gossip key.
// memberlist would read up to 20 MiB before it checks a key. The nonces prevent replays.
//
//	client  "pharos\x00\x01" · nonce (16)
//	server  nonce (16) · proof (32)
//	client  proof (32)
//
// A proof is an HMAC-SHA256 of the sender's side and both nonces, with its first key. The receiver
// accepts all its keys, as it does for messages.
const (
	handshakeMagic = "pharos\x00\x01"
	nonceSize      = 16
)

var (
	errHandshake = errors.New("the stream does not start with a handshake")
	errWrongKey  = errors.New("the handshake has a gossip key that is not installed")
)

func newNonce() []byte {
	nonce := make([]byte, nonceSize)
	rand.Read(nonce)
	return nonce
}

func proof(key []byte, side string, nonces []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte("pharos gossip handshake of the " + side))
	mac.Write(nonces)
	return mac.Sum(nil)
}

func checkProof(keys [][]byte, side string, nonces, given []byte) error {
	if !slices.ContainsFunc(keys, func(key []byte) bool { return hmac.Equal(given, proof(key, side, nonces)) }) {
		return errWrongKey
	}
	return nil
}

// clientHandshake returns nil if the server has one of the keys.
func clientHandshake(stream io.ReadWriter, keys [][]byte) error {
	nonce, answer := newNonce(), make([]byte, nonceSize+sha256.Size)
	if _, err := stream.Write(append([]byte(handshakeMagic), nonce...)); err != nil {
		return err
	}
	if _, err := io.ReadFull(stream, answer); err != nil {
		return err
	}
	nonces := slices.Concat(nonce, answer[:nonceSize])
	if _, err := stream.Write(proof(keys[0], "client", nonces)); err != nil { // first, so that both sides log a wrong key
		return err
	}
	return checkProof(keys, "server", nonces, answer[nonceSize:])
}

// serverHandshake returns nil if the client has one of the keys.
func serverHandshake(stream io.ReadWriter, keys [][]byte) error {
	hello, given := make([]byte, len(handshakeMagic)+nonceSize), make([]byte, sha256.Size)
	if _, err := io.ReadFull(stream, hello); err != nil {
		return err
	}
	theirs, ok := bytes.CutPrefix(hello, []byte(handshakeMagic))
	if !ok {
		return errHandshake
	}
	nonce := newNonce()
	nonces := slices.Concat(theirs, nonce)
	if _, err := stream.Write(append(nonce, proof(keys[0], "server", nonces)...)); err != nil {
		return err
	}
	if _, err := io.ReadFull(stream, given); err != nil {
		return err
	}
	return checkProof(keys, "client", nonces, given)
}
