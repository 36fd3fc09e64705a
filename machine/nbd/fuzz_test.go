package nbd

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"testing"
)

// script is a peer that sends some bytes, and discards the answers.
type script struct {
	net.Conn
	in io.Reader
}

func (s script) Read(p []byte) (int, error) { return s.in.Read(p) }
func (script) Write(p []byte) (int, error)  { return len(p), nil }
func (script) Close() error                 { return nil }

func FuzzServer(f *testing.F) {
	withOption := func(code uint32, body []byte) []byte { return pack(option{magicOption, code, uint32(len(body))}, body) }
	structured := pack(withOption(optStructuredReply, nil), withOption(optSetMetaContext, pack("vda", uint32(1), allocation)))
	for _, options := range [][]byte{nil, structured} {
		for _, command := range []uint16{cmdRead, cmdWrite, cmdBlockStatus} {
			f.Add(pack(uint32(1), options, withOption(optGo, pack("vda", uint16(0))), request{magicRequest, 0, command, 1, 512, 512}))
		}
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		serve(t.Context(), script{in: bytes.NewReader(data)}, map[string]Export{"vda": &thin{size: 2 << 20}})
	})
}

func FuzzClient(f *testing.F) {
	f.Add(pack(chunk{magicChunk, 0, chunkData, 1, 12}, uint64(512), uint32(7), chunk{magicChunk, flagDone, chunkHole, 1, 12}, uint64(516), uint32(4)))
	f.Add(pack(chunk{magicChunk, flagDone, chunkStatus, 1, 12}, uint32(1), uint32(512), uint32(stateZero)))
	f.Add(pack(chunk{magicChunk, flagDone, chunkError, 1, 7}, uint32(5), uint16(9), byte('x')))
	f.Add(pack(magicSimpleReply, uint32(5), uint64(1)))
	f.Add(pack(greeting{magicServer, magicOption, 1}, optionReply{magicOptionReply, optStructuredReply, repAck, 0}))
	f.Fuzz(func(_ *testing.T, data []byte) {
		open := func() *connection {
			waiting := &call{offset: 512, data: make([]byte, 8), done: make(chan struct{})}
			return &connection{socket: script{}, in: bufio.NewReader(bytes.NewReader(data)), calls: map[uint64]*call{1: waiting}}
		}
		_ = open().negotiate("vda", allocation)
		for c := open(); c.receive() == nil; {
		}
	})
}
