// Package nbd has the parts of the Network Block Device protocol that backups and starts of machines need: a client that
// reads a disk and its dirty bitmap from QEMU, and a read-only server. Both use Unix sockets, and have no authentication.
//
// The names are those of doc/proto.md of the NBD project. A Client owns its goroutines until Close, and Serve until it returns.
package nbd

import (
	"encoding/binary"
	"fmt"
	"io"
)

const (
	magicServer      uint64 = 0x4e42444d41474943
	magicOption      uint64 = 0x49484156454f5054
	magicOptionReply uint64 = 0x3e889045565a9
	magicRequest     uint32 = 0x25609513
	magicSimpleReply uint32 = 0x67446698
	magicChunk       uint32 = 0x668e33ef
)

// Options of the handshake, and the types of their replies.
const (
	optAbort           uint32 = 2
	optInfo            uint32 = 6
	optGo              uint32 = 7
	optStructuredReply uint32 = 8
	optSetMetaContext  uint32 = 10

	repAck         uint32 = 1
	repInfo        uint32 = 3
	repError       uint32 = 1 << 31
	repUnsupported        = repError + 1
	repInvalid            = repError + 3
	repUnknown            = repError + 6

	infoExport uint16 = 0
)

// Commands, and the types of the chunks of their replies.
const (
	cmdRead        uint16 = 0
	cmdWrite       uint16 = 1
	cmdDisconnect  uint16 = 2
	cmdBlockStatus uint16 = 7

	chunkNone   uint16 = 0
	chunkData   uint16 = 1
	chunkHole   uint16 = 2
	chunkStatus uint16 = 5
	chunkError  uint16 = 1<<15 + 1
)

const (
	flagFixedNewstyle = 1 // of the handshake
	flagDone          = 1 // of a chunk
	// flagsOfExport are HAS_FLAGS, READ_ONLY and CAN_MULTI_CONN.
	flagsOfExport uint16 = 1 | 2 | 1<<8

	allocation = "base:allocation"
	stateZero  = 2
	stateDirty = 1 // of a dirty bitmap

	maxPayload = 32 << 20
	maxOption  = 64 << 10
)

type (
	greeting struct {
		Magic, Style uint64
		Flags        uint16
	}
	option struct {
		Magic        uint64
		Code, Length uint32
	}
	optionReply struct {
		Magic              uint64
		Code, Type, Length uint32
	}
	request struct {
		Magic          uint32
		Flags, Type    uint16
		Cookie, Offset uint64
		Length         uint32
	}
	chunk struct {
		Magic       uint32
		Flags, Type uint16
		Cookie      uint64
		Length      uint32
	}
)

var order = binary.BigEndian

// pack encodes values of fixed size, and strings with their length.
func pack(values ...any) (data []byte) {
	for _, v := range values {
		if s, is := v.(string); is {
			data = append(order.AppendUint32(data, uint32(len(s))), s...)
		} else {
			data, _ = binary.Append(data, order, v) // it fails only for other types
		}
	}
	return data
}

// firstString returns the string at the start of data.
func firstString(data []byte) (s string, ok bool) {
	if len(data) < 4 || uint64(order.Uint32(data)) > uint64(len(data)-4) {
		return "", false
	}
	return string(data[4:][:order.Uint32(data)]), true
}

// readBody reads the payload of a message.
func readBody(r io.Reader, length, limit uint32) ([]byte, error) {
	if length > limit {
		return nil, fmt.Errorf("found a message of %d bytes, expected at most %d", length, limit)
	}
	data := make([]byte, length)
	_, err := io.ReadFull(r, data)
	return data, err
}
