package nbd

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Export is a disk that Serve offers. Its methods are called concurrently, and only for ranges inside of the disk. The
// client gets each error as EIO.
type Export interface {
	// Size returns the size in bytes.
	Size() int64
	// Read fills p.
	Read(ctx context.Context, p []byte, offset int64) error
}

// Serve offers the exports by their names, read-only, until ctx ends: then it returns nil. It closes the listener and all
// connections.
//
// It does not offer the block status, which would fail whenever the server is gone. During a block pull, QEMU 7.2
// takes that failure for the end of the disk: it skips the range, and the guest reads zeros without an error.
func Serve(ctx context.Context, l net.Listener, exports map[string]Export) error {
	var sessions supervise.WaitGroup
	defer sessions.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	sessions.Go(ctx, func() {
		<-ctx.Done()
		_ = l.Close()
	})
	for {
		socket, err := l.Accept()
		if err != nil && ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("accept an NBD client: %w", err)
		}
		sessions.Go(ctx, func() { serve(ctx, socket, exports) })
	}
}

// session is the connection of a client to the server.
type session struct {
	socket     net.Conn // each message is one Write, so messages do not mix
	in         *bufio.Reader
	exports    map[string]Export
	export     Export // nil until the handshake ends
	structured bool
}

// serve returns when the client has left. A client that violates the protocol is disconnected.
func serve(ctx context.Context, socket net.Conn, exports map[string]Export) {
	const parallel = 16 // as many as QEMU sends
	ctx, cancel := context.WithCancel(ctx)
	replies, ctx := supervise.WithContext(ctx)
	replies.SetLimit(parallel)
	defer func() { cancel(); _ = socket.Close(); _ = replies.Wait() }()
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	s := &session{socket: socket, in: bufio.NewReader(socket), exports: exports}
	if s.negotiate() != nil {
		return
	}
	for {
		var r request
		if binary.Read(s.in, order, &r) != nil || r.Magic != magicRequest || r.Type == cmdDisconnect {
			return
		}
		if r.Type == cmdWrite {
			_, _ = s.in.Discard(int(r.Length)) // the next read fails too
		}
		replies.Go(func() error {
			_, err := socket.Write(s.reply(ctx, r))
			return err
		})
	}
}

func (s *session) negotiate() error {
	_, err := s.socket.Write(pack(greeting{magicServer, magicOption, flagFixedNewstyle}))
	if err == nil {
		_, err = s.in.Discard(4) // the flags of the client
	}
	for err == nil && s.export == nil {
		var o option
		if err := binary.Read(s.in, order, &o); err != nil || o.Magic != magicOption || o.Code == optAbort {
			return errors.Join(err, io.EOF)
		}
		var body []byte
		if body, err = readBody(s.in, o.Length, maxOption); err == nil {
			_, err = s.socket.Write(s.answer(o.Code, body))
		}
	}
	return err
}

// answer applies an option, and returns its replies.
func (s *session) answer(code uint32, body []byte) []byte {
	reply := func(kind uint32, payload []byte) []byte {
		return pack(optionReply{magicOptionReply, code, kind, uint32(len(payload))}, payload)
	}
	ack := reply(repAck, nil)
	name, valid := firstString(body)
	export := s.exports[name]
	switch {
	case code == optStructuredReply:
		s.structured = true
		return ack
	case code == optSetMetaContext: // with none of the wanted contexts
		return ack
	case code != optGo && code != optInfo:
		return reply(repUnsupported, nil)
	case !valid:
		return reply(repInvalid, nil)
	case export == nil:
		return reply(repUnknown, []byte("there is no such disk"))
	case code == optGo:
		s.export = export
	}
	return append(reply(repInfo, pack(infoExport, export.Size(), flagsOfExport)), ack...)
}

// reply carries out a request, and returns its reply.
func (s *session) reply(ctx context.Context, r request) []byte {
	size := uint64(s.export.Size())
	switch inside := r.Length > 0 && r.Offset <= size && uint64(r.Length) <= size-r.Offset; {
	case r.Type == cmdRead && inside && r.Length <= maxPayload:
		return s.read(ctx, r)
	case r.Type == cmdWrite:
		return s.refusal(r, syscall.EPERM)
	}
	return s.refusal(r, syscall.EINVAL)
}

func (s *session) read(ctx context.Context, r request) []byte {
	head := pack(magicSimpleReply, uint32(0), r.Cookie)
	if s.structured {
		head = pack(chunk{magicChunk, flagDone, chunkData, r.Cookie, 8 + r.Length}, r.Offset)
	}
	message := append(head, make([]byte, r.Length)...)
	if s.export.Read(ctx, message[len(head):], int64(r.Offset)) != nil {
		return s.refusal(r, syscall.EIO)
	}
	if s.structured && bytes.Count(message[len(head):], []byte{0}) == int(r.Length) {
		return pack(chunk{magicChunk, flagDone, chunkHole, r.Cookie, 12}, r.Offset, r.Length)
	}
	return message
}

func (s *session) refusal(r request, code syscall.Errno) []byte {
	if s.structured {
		return pack(chunk{magicChunk, flagDone, chunkError, r.Cookie, 6}, uint32(code), uint16(0))
	}
	return pack(magicSimpleReply, uint32(code), r.Cookie)
}
