package store

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"syscall"
	"time"
)

// A node serves directories over HTTP/2. Each method of Store is a POST to remotePath and its name. Both bodies consist of
// frames: a kind, a length of 4 bytes, and as many bytes. A request is one message, followed by the plain content of a
// write. A response is any number of messages and data, and then a message with End. Without that it is incomplete.
const (
	remotePath = "/store/2/" // a server of version 1 would take the update of an attribute for an empty file

	messageFrame = 'm' // JSON
	dataFrame    = 'd'
	frameHeader  = 5       // bytes
	longestFrame = 2 << 20 // bytes; enough for the 10,000 parts of an upload
	portion      = 256 << 10
)

// Peer is a node that serves directories or uses them.
type Peer struct {
	Name    string
	Address netip.AddrPort // on which it serves
	Key     ed25519.PublicKey
}

// call has the arguments of a method. Keys are bytes, because JSON would change file names that are not UTF-8.
type call struct {
	Store  string
	Key    []byte            // or the prefix
	Other  []byte            `json:",omitempty"` // List: after; Copy: to
	ETag   string            `json:",omitempty"` // or the condition
	Upload string            `json:",omitempty"`
	Range  Range             `json:",omitzero"`
	Part   Part              `json:",omitzero"` // Put uses its size
	Parts  []Part            `json:",omitempty"`
	MD5    []byte            `json:",omitempty"`
	Header map[string]string `json:",omitempty"`

	Tree         *Tree `json:",omitzero"` // nil unless the store is used as one
	KeepsContent bool  `json:",omitzero"`
}

// reply is a result of a method, or an element of a listing.
type reply struct {
	Key    []byte `json:",omitempty"`
	Object Object `json:",omitzero"` // without its key. Also the size from PartSize and the start of an upload
	Upload string `json:",omitempty"`
	Parts  []Part `json:",omitempty"`
	Error  string `json:",omitempty"` // without End, that of an UnlistedError
	Kind   string `json:",omitempty"` // see errorKinds
	End    bool   `json:",omitempty"`
}

// clockHeader has the time of the server when it received the request, in nanoseconds since 1970.
const clockHeader = "Pharos-Clock"

var errorKinds = []struct {
	name string
	err  error
}{
	{"changed", ErrChanged},
	{"in-the-way", ErrInTheWay},
	{"key", ErrKey},
	{"rejected", ErrRejected},
	{"denied", ErrCredentials},
	{"full", ErrFull},
	{"read-only", ErrReadOnly},
	{"unavailable", ErrUnavailable},
	{"not-found", ErrNotFound},
	{"io", syscall.EIO}, // a bad sector is damage
}

func objectReply(o Object) reply {
	key := []byte(o.Key)
	o.Key = ""
	return reply{Key: key, Object: o}
}

// withError returns the reply with the text and the kind of an error, which may be nil.
func (r reply) withError(err error) reply {
	if err == nil {
		return r
	}
	r.Error = err.Error()
	for _, k := range errorKinds {
		if errors.Is(err, k.err) {
			r.Kind = k.name
			break
		}
	}
	return r
}

// remoteError is an error of another node, or of the connection to it.
type remoteError struct {
	text string
	kind error // nil if callers do not distinguish it
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.kind }

func appendFrameHeader(to []byte, kind byte, length int) []byte {
	return binary.BigEndian.AppendUint32(append(to, kind), uint32(length))
}

func encodeMessage(v any) ([]byte, error) {
	text, err := json.Marshal(v)
	return append(appendFrameHeader(nil, messageFrame, len(text)), text...), err
}

// readFrameHeader never returns io.EOF: only a message ends a stream.
func readFrameHeader(r io.Reader) (kind byte, length int, err error) {
	var h [frameHeader]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return 0, 0, unexpectedEOF(err)
	}
	n := binary.BigEndian.Uint32(h[1:])
	if n > longestFrame || h[0] != messageFrame && h[0] != dataFrame {
		return 0, 0, fmt.Errorf("found an invalid frame of the kind %q with %d bytes", h[0], n)
	}
	return h[0], int(n), nil
}

// readMessage decodes the content of a frame. It needs only as much memory as the sender really sends.
func readMessage(r io.Reader, length int, v any) error {
	text, err := io.ReadAll(io.LimitReader(r, int64(length)))
	if err != nil {
		return err
	}
	if len(text) < length {
		return io.ErrUnexpectedEOF
	}
	return json.Unmarshal(text, v)
}

func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// remoteTLS returns the settings of both sides. The certificates only carry the keys of the nodes, so neither names nor
// dates count. accept receives the key that the other side must prove in the handshake.
func remoteTLS(own ed25519.PrivateKey, accept func(ed25519.PublicKey) error) (*tls.Config, error) {
	template := &x509.Certificate{}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, own.Public(), own)
	if err != nil {
		return nil, fmt.Errorf("create a certificate: %w", err)
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"}, SessionTicketsDisabled: true,
		Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: own}},
		ClientAuth:   tls.RequireAnyClientCert, InsecureSkipVerify: true, // VerifyConnection decides
		VerifyConnection: func(s tls.ConnectionState) error { return accept(keyOf(s)) },
	}, nil
}

// keyOf returns the key of the other side, or nil if it has another type.
func keyOf(s tls.ConnectionState) (key ed25519.PublicKey) {
	if len(s.PeerCertificates) > 0 {
		key, _ = s.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	}
	return key
}

// remoteHTTP returns the settings of both sides. Pings end the requests to a node that has lost power.
func remoteHTTP() (*http.Protocols, *http.HTTP2Config) {
	const window = 4<<20 - 1 // bytes in flight; the most that package http permits
	only := new(http.Protocols)
	only.SetHTTP2(true)
	return only, &http.HTTP2Config{
		MaxConcurrentStreams: mostRequests, MaxReadFrameSize: portion, MaxReceiveBufferPerStream: window,
		SendPingTimeout: 5 * time.Second, PingTimeout: 10 * time.Second, WriteByteTimeout: time.Minute,
	}
}
