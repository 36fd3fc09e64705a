package cluster

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"net/netip"
	"slices"
)

// Each stream starts with a handshake in which both sides prove that they have a gossip key.
// memberlist would read up to 20 MiB before it checks a key. The nonces prevent replays. The
// address that the client has dialed prevents that its handshake is relayed to another node.
//
//	client  "pharos\x00\x01" · dialed address (16) and port (2) · nonce (16)
//	server  nonce (16) · proof (32)
//	client  proof (32)
//
// A proof is an HMAC-SHA256 of the sender's side, the address and both nonces, with its first key. The
// receiver accepts all its keys, as it does for messages.
const (
	handshakeMagic = "pharos\x00\x01"
	nonceSize      = 16
	addressSize    = 18
)

var (
	errHandshake = errors.New("the stream does not start with a handshake")
	errWrongNode = errors.New("the handshake is for the address of another node")
	// ErrWrongKey is the error of a handshake with a node that has another gossip key.
	ErrWrongKey = errors.New("the handshake has a gossip key that is not installed")
)

func newNonce() []byte {
	nonce := make([]byte, nonceSize)
	rand.Read(nonce)
	return nonce
}

func addressBytes(addr netip.AddrPort) []byte {
	host := addr.Addr().As16()
	return binary.BigEndian.AppendUint16(host[:], addr.Port())
}

func proof(key []byte, side string, transcript []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte("pharos gossip handshake of the " + side))
	mac.Write(transcript)
	return mac.Sum(nil)
}

func checkProof(keys [][]byte, side string, transcript, given []byte) error {
	if !slices.ContainsFunc(keys, func(key []byte) bool { return hmac.Equal(given, proof(key, side, transcript)) }) {
		return ErrWrongKey
	}
	return nil
}

// clientHandshake returns nil if the server has one of the keys and the dialed address.
func clientHandshake(stream io.ReadWriter, keys [][]byte, dialed netip.AddrPort) error {
	hello, answer := append(addressBytes(dialed), newNonce()...), make([]byte, nonceSize+sha256.Size)
	if _, err := stream.Write(append([]byte(handshakeMagic), hello...)); err != nil {
		return err
	}
	if _, err := io.ReadFull(stream, answer); err != nil {
		return err
	}
	transcript := slices.Concat(hello, answer[:nonceSize])
	if _, err := stream.Write(proof(keys[0], "client", transcript)); err != nil { // first, so that both sides log a wrong key
		return err
	}
	return checkProof(keys, "server", transcript, answer[nonceSize:])
}

// serverHandshake returns nil if the client has one of the keys and has dialed own.
func serverHandshake(stream io.ReadWriter, keys [][]byte, own netip.AddrPort) error {
	hello, given := make([]byte, len(handshakeMagic)+addressSize+nonceSize), make([]byte, sha256.Size)
	if _, err := io.ReadFull(stream, hello); err != nil {
		return err
	}
	theirs, ok := bytes.CutPrefix(hello, []byte(handshakeMagic))
	if !ok {
		return errHandshake
	}
	if !bytes.HasPrefix(theirs, addressBytes(own)) {
		return errWrongNode
	}
	nonce := newNonce()
	transcript := slices.Concat(theirs, nonce)
	if _, err := stream.Write(append(nonce, proof(keys[0], "server", transcript)...)); err != nil {
		return err
	}
	if _, err := io.ReadFull(stream, given); err != nil {
		return err
	}
	return checkProof(keys, "client", transcript, given)
}
