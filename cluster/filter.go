package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net/netip"
)

// The format of memberlist's encrypted messages. A datagram is one message. On a stream, each message follows the byte
// encryptedFrame and its length in four bytes.
//
// The first byte of a message is its version, which is not authenticated. memberlist removes the
// padding of version 0 without checking its length, so a recorded message with a changed first byte
// makes it panic.
const (
	encryptionVersion = 1
	shortestMessage   = 1 + 12 + 1 + 16 // version, nonce, type of the content, tag
	encryptedFrame    = 10
	frameHeader       = 5
)

var (
	errStranger   = errors.New("no node in the configuration has this address")
	errEncryption = errors.New("the message does not have encryption version 1")
)

// filter selects the senders whose messages reach memberlist.
type filter struct {
	isNode func(netip.Addr) bool
	keys   func() [][]byte // for the handshake of streams
	// pathTo returns the state of the path to a node, for the answer to its echo.
	pathTo func(netip.AddrPort) pathState
	// dropped is called for each datagram or stream that is rejected.
	dropped func(from netip.Addr, reason error)
}

// hostOf returns an address in the form in which hosts are compared.
func hostOf(addr netip.AddrPort) netip.Addr { return addr.Addr().Unmap().WithZone("") }

// allowsSender reports whether an address belongs to a node. It ignores the port, which streams
// choose freely.
func (f filter) allowsSender(from netip.AddrPort) bool {
	if !f.isNode(hostOf(from)) {
		f.dropped(hostOf(from), errStranger)
		return false
	}
	return true
}

// allowsDatagram reports whether memberlist may read a datagram.
func (f filter) allowsDatagram(from netip.AddrPort, message []byte) bool {
	if !f.allowsSender(from) {
		return false
	}
	if len(message) < shortestMessage || message[0] != encryptionVersion {
		f.dropped(hostOf(from), errEncryption)
		return false
	}
	return true
}

// frameReader reads a stream up to the first message with another encryption version.
type frameReader struct {
	stream io.Reader
	frame  io.LimitedReader // the rest of the current frame
	err    error            // ends the stream
	reject func()
}

func (r *frameReader) Read(p []byte) (int, error) {
	if r.err == nil && r.frame.N == 0 {
		r.err = r.nextFrame()
	}
	if r.err != nil {
		return 0, r.err
	}
	return r.frame.Read(p)
}

func (r *frameReader) nextFrame() error {
	head := make([]byte, frameHeader+1)
	if _, err := io.ReadFull(r.stream, head); err != nil {
		return err
	}
	size := int64(binary.BigEndian.Uint32(head[1:]))
	if head[0] != encryptedFrame || size < shortestMessage || head[frameHeader] != encryptionVersion {
		r.reject()
		return errEncryption
	}
	r.frame = io.LimitedReader{R: io.MultiReader(bytes.NewReader(head), r.stream), N: frameHeader + size}
	return nil
}

// filter returns the filter for the nodes of the current configuration.
func (g *Gossip) filter() filter {
	return filter{
		isNode: func(host netip.Addr) bool { return g.settings.Load().hosts[host] },
		keys:   func() [][]byte { return *g.streamKeys.Load() },
		pathTo: g.pathTo,
		dropped: func(from netip.Addr, reason error) {
			g.stats.refused.Add(1)
			if errors.Is(reason, ErrWrongKey) {
				g.logWrongKey(from.String())
				return
			}
			// One line per minute for all senders, because the addresses of datagrams can be forged.
			g.warnOnce("dropped "+reason.Error(), "gossip: messages are dropped", "from", from, "reason", reason)
		},
	}
}
