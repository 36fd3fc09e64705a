package nbd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// connection is that of a client to an export, with structured replies and one metadata context.
type connection struct {
	socket    net.Conn
	in        *bufio.Reader
	size      int64
	release   func() bool // from the context
	receiving supervise.WaitGroup

	mu     sync.Mutex       // guards the fields below
	calls  map[uint64]*call // by cookie
	cookie uint64
	err    error // that has ended the connection
}

// call is a request that waits for its reply. Its fields belong to receive until that closes done.
type call struct {
	offset  int64
	data    []byte // of a read
	filled  int    // bytes of data
	extents []byte // of a block status
	err     error
	done    chan struct{}
}

func connect(ctx context.Context, path, export, metaContext string) (*connection, error) {
	socket, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	c := &connection{socket: socket, in: bufio.NewReader(socket), calls: map[uint64]*call{}}
	c.release = context.AfterFunc(ctx, func() { _ = socket.Close() })
	if err := c.negotiate(export, metaContext); err != nil {
		c.release()
		_ = socket.Close()
		return nil, cmp.Or(ctx.Err(), err)
	}
	c.receiving.Go(ctx, func() {
		err := errors.New("panic")
		defer func() { c.end(cmp.Or(ctx.Err(), err)) }()
		for err = c.receive(); err == nil; err = c.receive() {
		}
	})
	return c, nil
}

func (c *connection) close() {
	c.release()
	_, _ = c.socket.Write(pack(request{Magic: magicRequest, Type: cmdDisconnect})) // or QEMU logs an error
	_ = c.socket.Close()
	c.receiving.Wait()
}

func (c *connection) negotiate(export, metaContext string) error {
	var g greeting
	if err := binary.Read(c.in, order, &g); err != nil {
		return err
	}
	if g.Magic != magicServer || g.Style != magicOption || g.Flags&flagFixedNewstyle == 0 {
		return errors.New("found another protocol, expected NBD with the fixed newstyle handshake")
	}
	if _, err := c.socket.Write(pack(uint32(flagFixedNewstyle))); err != nil {
		return err
	}
	if _, err := c.option(optStructuredReply, nil); err != nil {
		return err
	}
	contexts, err := c.option(optSetMetaContext, pack(export, uint32(1), metaContext))
	switch {
	case err != nil:
		return err
	case len(contexts) != 1 && metaContext != allocation: // an unknown context is no error for the server
		return ErrNoBitmap
	}
	infos, err := c.option(optGo, pack(export, uint16(0)))
	for _, info := range infos {
		if len(info) == 12 && order.Uint16(info) == infoExport {
			c.size = int64(order.Uint64(info[2:]))
			if c.size >= 0 {
				return nil
			}
		}
	}
	return cmp.Or(err, errors.New("found no size in the handshake"))
}

// option sends an option, and returns the payloads of its replies.
func (c *connection) option(code uint32, data []byte) (replies [][]byte, _ error) {
	const most = 16
	if _, err := c.socket.Write(pack(option{magicOption, code, uint32(len(data))}, data)); err != nil {
		return nil, err
	}
	for len(replies) < most {
		var r optionReply
		if err := binary.Read(c.in, order, &r); err != nil {
			return nil, err
		}
		body, err := readBody(c.in, r.Length, maxOption)
		switch {
		case err != nil:
			return nil, err
		case r.Type&repError != 0:
			return nil, fmt.Errorf("the server rejects option %d: %q", code, body)
		case r.Type == repAck:
			return replies, nil
		}
		replies = append(replies, body)
	}
	return nil, fmt.Errorf("found more than %d replies to option %d", most, code)
}

// do sends a request, and waits for the whole reply.
func (c *connection) do(command uint16, length int64, waiting *call) error {
	waiting.done = make(chan struct{})
	c.mu.Lock()
	c.cookie++
	cookie, err := c.cookie, c.err
	if err == nil {
		c.calls[cookie] = waiting
	}
	c.mu.Unlock()
	if err != nil {
		return err
	}
	if _, err := c.socket.Write(pack(request{magicRequest, 0, command, cookie, uint64(waiting.offset), uint32(length)})); err != nil {
		_ = c.socket.Close() // receive fails, and ends the call
	}
	<-waiting.done
	return waiting.err
}

// end fails all calls, also later ones.
func (c *connection) end(err error) {
	_ = c.socket.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = fmt.Errorf("the NBD connection has ended: %w", err)
	for _, waiting := range c.calls {
		waiting.err = c.err
		close(waiting.done)
	}
	c.calls = nil
}

// receive passes a chunk of a reply to its call. An error ends the connection.
func (c *connection) receive() error {
	h, refusal, err := c.header()
	if err != nil {
		return err
	}
	c.mu.Lock()
	waiting := c.calls[h.Cookie]
	c.mu.Unlock()
	if waiting == nil {
		return errors.New("found a reply without a request")
	}
	waiting.err = cmp.Or(waiting.err, refusal)
	if err := waiting.add(h, c.in); err != nil || h.Flags&flagDone == 0 {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.calls, h.Cookie)
	close(waiting.done)
	return nil
}

// header reads the header of a chunk. A simple reply can only be a refusal, and becomes an empty last chunk.
func (c *connection) header() (h chunk, refusal, err error) {
	start, err := c.in.Peek(16)
	switch {
	case err != nil:
	case order.Uint32(start) == magicChunk:
		err = binary.Read(c.in, order, &h)
	case order.Uint32(start) == magicSimpleReply && order.Uint32(start[4:]) != 0:
		h, refusal = chunk{Flags: flagDone, Type: chunkNone, Cookie: order.Uint64(start[8:])}, syscall.Errno(order.Uint32(start[4:]))
		_, err = c.in.Discard(len(start))
	default:
		err = fmt.Errorf("found %x, expected a structured reply", start)
	}
	return h, refusal, err
}

// add reads the payload of a chunk. Data goes straight to the buffer of the caller.
func (c *call) add(h chunk, in io.Reader) error {
	length := h.Length
	if h.Type == chunkData {
		length = min(length, 8)
	}
	body, err := readBody(in, length, maxPayload)
	var part []byte
	switch {
	case err != nil, h.Type == chunkNone:
	case h.Type == chunkData && len(body) == 8:
		if part, err = c.part(order.Uint64(body), h.Length-8); err == nil {
			_, err = io.ReadFull(in, part)
		}
	case h.Type == chunkHole && len(body) == 12:
		part, err = c.part(order.Uint64(body), order.Uint32(body[8:]))
		clear(part)
	case h.Type == chunkStatus && len(body) >= 12:
		c.extents = body[4:]
	case h.Type>>15 == 1 && len(body) >= 6:
		text := body[6:min(6+int(order.Uint16(body[4:])), len(body))]
		c.err = fmt.Errorf("%w: %q", syscall.Errno(order.Uint32(body)), text)
	default:
		err = fmt.Errorf("found an invalid chunk of type %d with %d bytes", h.Type, h.Length)
	}
	return err
}

// part returns the part of the buffer that a chunk fills.
func (c *call) part(offset uint64, length uint32) ([]byte, error) {
	from := offset - uint64(c.offset)
	if from > uint64(len(c.data)) || uint64(length) > uint64(len(c.data))-from {
		return nil, fmt.Errorf("found %d bytes at %d, which were not requested", length, offset)
	}
	c.filled += int(length)
	return c.data[from:][:length], nil
}
