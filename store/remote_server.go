package store

import (
	"bufio"
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/safeguard/admit"
)

const (
	mostRequests = 1024 // of one node at the same time
	// requestBytes of a message count as one more request. Decoded, a message can need many times its size.
	requestBytes  = 8 << 10
	mostAnonymous = 64 // connections in the TLS handshake
	handshakeTime = 10 * time.Second
	largestObject = 1 << 46 // bytes
	// stallTime ends a request whose content does not flow. Copies that share a low bandwidth pause for many seconds.
	stallTime = 5 * time.Minute
)

// Export is a directory that a node serves.
type Export struct {
	Dir string
	// Folders are the prefixes of the keys that other nodes may use, beside Folder. Each is empty or ends with "/".
	Folders []string
	// ReadOnly are the prefixes that they may only read. Without Folders, they may write nothing but Leases.
	ReadOnly []string
}

// Served are the directories of a node, and the nodes that may use them.
type Served struct {
	Stores  map[string]Export // by name
	Clients []Peer
}

// Traffic counts the bytes that a node has served, and the connections that it has rejected.
type Traffic struct{ Sent, Received, Rejected atomic.Uint64 }

type server struct {
	Served
	dirs     map[string]Store
	requests []atomic.Int32 // running, in the order of Clients
	traffic  *Traffic
}

// Serve serves directories on l until ctx ends. It then closes l and all connections, so that a node that is no longer a
// client loses its access at once.
func Serve(ctx context.Context, l net.Listener, key ed25519.PrivateKey, served Served, traffic *Traffic, log *slog.Logger) error {
	defer func() { _ = l.Close() }()
	s := &server{Served: served, dirs: map[string]Store{}, requests: make([]atomic.Int32, len(served.Clients)), traffic: traffic}
	secured, err := remoteTLS(key, func(key ed25519.PublicKey) error {
		if s.client(key) < 0 {
			traffic.Rejected.Add(1)
			return errors.New("its key belongs to no node with the role replicate")
		}
		return nil
	})
	for name, e := range served.Stores {
		if err == nil {
			s.dirs[name], err = OpenDir(e.Dir, slices.Concat(e.Folders, e.ReadOnly)...)
		}
	}
	if err != nil {
		return err
	}
	web := &http.Server{
		Handler: s, TLSConfig: secured, ConnContext: admit.ConnContext, ReadHeaderTimeout: handshakeTime, MaxHeaderBytes: 4 << 10,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ErrorLog:    slog.NewLogLogger(admit.Log(log).Handler(), slog.LevelWarn),
	}
	web.Protocols, web.HTTP2 = remoteHTTP()
	web.HTTP2.MaxReceiveBufferPerConnection = web.HTTP2.MaxReceiveBufferPerStream
	defer func() { _ = web.Close() }()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	err = web.ServeTLS(admit.Listen(tunedListener{l}, mostAnonymous, log), "", "")
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// tunedListener prepares its connections for long lines.
type tunedListener struct{ net.Listener }

func (l tunedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		tune(conn)
	}
	return conn, err
}

// client returns the index of the node with this key, or -1.
func (s *server) client(key ed25519.PublicKey) int {
	return slices.IndexFunc(s.Clients, func(p Peer) bool { return key != nil && key.Equal(p.Key) })
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i := s.client(keyOf(*r.TLS)) // the handshake has rejected all others
	admit.Authenticated(r.Context(), s.Clients[i].Name)
	w.Header().Set(clockHeader, strconv.FormatInt(time.Now().UnixNano(), 10))
	x := &request{w: w, body: r.Body, control: http.NewResponseController(w), traffic: s.traffic}
	last, err := s.handle(r.Context(), strings.TrimPrefix(r.URL.Path, remotePath), x, &s.requests[i])
	if r.Context().Err() != nil && err != nil {
		err = &remoteError{"the node has stopped serving", ErrUnavailable}
	}
	last.End = true
	_ = x.send(last.withError(err)) // the client notices that the end is missing
}

// handle reads a call, checks it and carries it out. It returns the last reply. running counts the requests of its node.
func (s *server) handle(ctx context.Context, method string, x *request, running *atomic.Int32) (reply, error) {
	busy := &remoteError{"too many requests", ErrUnavailable}
	defer running.Add(-1)
	if running.Add(1) > mostRequests {
		return reply{}, busy
	}
	var c call
	_, length, err := readFrameHeader(x)
	more := int32(length / requestBytes)
	defer running.Add(-more)
	if running.Add(more) > mostRequests {
		return reply{}, busy
	}
	if err == nil {
		err = readMessage(x, length, &c)
	}
	if err == nil {
		err = c.validate(method)
	}
	if err != nil {
		return reply{}, fmt.Errorf("invalid request: %w", err)
	}
	dir, served := s.dirs[c.Store]
	if !served {
		return reply{}, &remoteError{fmt.Sprintf("it does not serve the store %q: reload the same configuration on both nodes", c.Store), ErrUnavailable}
	}
	e := s.Stores[c.Store]
	if method != "sync" && method != "uploads" { // they name no object
		err = e.permit(method, string(c.Key))
	}
	if method == "copy" {
		err = cmp.Or(err, e.permit(method, string(c.Other)))
	}
	if err != nil {
		return reply{}, err
	}
	if c.Tree != nil {
		dir = AsTree(dir, *c.Tree)
	}
	return x.carryOut(ctx, dir, e, method, c)
}

// validate checks the arguments that a directory takes on trust. It checks the keys itself.
func (c call) validate(method string) error {
	for _, n := range []int64{c.Range.Offset, c.Range.Length, c.Part.Offset, c.Part.Size, int64(c.Part.Number)} {
		if n < 0 || n > largestObject {
			return fmt.Errorf("found the size or position %d", n)
		}
	}
	const idLetters = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567" // of rand.Text. The ID becomes a part of a path
	needsID := slices.Contains([]string{"put-part", "parts", "finish-upload", "abort-upload"}, method)
	if needsID && (c.Upload == "" || strings.Trim(c.Upload, idLetters) != "") {
		return errors.New("found an invalid ID of an upload")
	}
	return nil
}

// permit returns an error unless other nodes may call a method with a key or a prefix.
func (e Export) permit(method, key string) error {
	inside := func(folder string) bool { return strings.HasPrefix(key, folder) }
	own := Folder
	if len(e.Folders) == 0 {
		own = Leases // operators give their orders there, from any node
	}
	reads := method == "list" || method == "open" || method == "stat"
	switch {
	case isInternal(key):
	case inside(own), slices.ContainsFunc(e.Folders, inside):
		return nil
	case slices.ContainsFunc(e.ReadOnly, inside) && reads:
		return nil
	case slices.ContainsFunc(e.ReadOnly, inside):
		return &remoteError{fmt.Sprintf("%s: other nodes may only read %q", e.Dir, key), ErrCredentials}
	}
	return &remoteError{fmt.Sprintf("%s: %q is not in the folder of a dataset, so only this node can use it", e.Dir, key), ErrCredentials}
}

// request is a running request with its response. Each read and write must end within stallTime.
type request struct {
	w        io.Writer
	body     io.Reader
	control  *http.ResponseController
	traffic  *Traffic
	extended time.Time // when the deadlines were last set
}

func (x *request) extend() {
	if now := time.Now(); now.Sub(x.extended) > time.Second {
		x.extended = now
		_ = errors.Join(x.control.SetReadDeadline(now.Add(stallTime)), x.control.SetWriteDeadline(now.Add(stallTime))) // HTTP/2 has both
	}
}

// suspend lifts the limit until the next write, for work on the disk that may take longer.
func (x *request) suspend() {
	x.extended = time.Time{}
	_ = x.control.SetWriteDeadline(time.Time{})
}

func (x *request) Read(p []byte) (int, error) {
	x.extend()
	n, err := x.body.Read(p)
	x.traffic.Received.Add(uint64(n))
	return n, err
}

func (x *request) Write(p []byte) (int, error) {
	x.extend()
	n, err := x.w.Write(p)
	x.traffic.Sent.Add(uint64(n))
	return n, err
}

func (x *request) send(r reply) error { return sendReply(x, r) }

func sendReply(w io.Writer, r reply) error {
	frame, err := encodeMessage(r)
	if err == nil {
		_, err = w.Write(frame)
	}
	return err
}

// carryOut calls a method of the directory.
func (x *request) carryOut(ctx context.Context, dir Store, e Export, method string, c call) (r reply, err error) {
	key := string(c.Key)
	u, content := Upload{Key: key, ID: c.Upload}, http.MaxBytesReader(nil, io.NopCloser(x), c.Part.Size)
	var o Object
	switch method {
	case "list":
		return r, x.list(ctx, dir, key, string(c.Other))
	case "open":
		return r, x.open(ctx, dir, key, c.Range)
	case "uploads":
		return r, x.uploads(ctx, dir, e, key)
	case "stat":
		o, err = dir.Stat(ctx, key)
	case "put":
		o, err = dir.Put(ctx, Write{Key: key, Body: content, Size: c.Part.Size, MD5: c.MD5, Header: c.Header, If: c.ETag, KeepsContent: c.KeepsContent})
	case "copy":
		x.suspend()
		err = dir.Copy(ctx, Object{Key: key, ETag: c.ETag}, string(c.Other))
	case "delete":
		err = dir.Delete(ctx, key, c.ETag)
	case "start-upload":
		u, err = dir.StartUpload(ctx, key, c.Header)
		return reply{Upload: u.ID}, err
	case "put-part":
		p, err := dir.PutPart(ctx, u, c.Part, content)
		return reply{Object: Object{ETag: p.ETag}}, err
	case "parts":
		r.Parts, err = dir.Parts(ctx, u)
		return r, err
	case "finish-upload":
		o, err = dir.FinishUpload(ctx, u, c.Parts, c.ETag)
	case "abort-upload":
		err = dir.AbortUpload(ctx, u)
	case "part-size":
		o.Size, err = dir.PartSize(ctx, key)
	case "sync":
		x.suspend()
		err = dir.Sync(ctx)
	default:
		err = fmt.Errorf("unknown request %q: the nodes run different releases", method)
	}
	return objectReply(o), err
}

func (x *request) list(ctx context.Context, dir Store, prefix, after string) error {
	out, flushed := bufio.NewWriterSize(x, 32<<10), time.Now()
	for o, err := range dir.List(ctx, prefix, after) {
		if time.Since(flushed) > time.Second { // a listing that reads files must show the client its progress
			flushed = time.Now()
			if err := out.Flush(); err != nil {
				return err
			}
		}
		if u, skipped := errors.AsType[*UnlistedError](err); skipped {
			o.Key = u.Key
		} else if err != nil {
			return cmp.Or(out.Flush(), err)
		}
		if err := sendReply(out, objectReply(o).withError(err)); err != nil {
			return err
		}
	}
	return out.Flush()
}

var portions = sync.Pool{New: func() any { return new([portion]byte) }}

func (x *request) open(ctx context.Context, dir Store, key string, r Range) error {
	body, o, err := dir.Open(ctx, key, r)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()
	buffer := portions.Get().(*[portion]byte)
	defer portions.Put(buffer)
	for err = x.send(objectReply(o)); err == nil; {
		var n int
		if n, err = body.Read(buffer[frameHeader:]); n > 0 {
			appendFrameHeader(buffer[:0], dataFrame, n)
			if _, err := x.Write(buffer[:frameHeader+n]); err != nil {
				return err
			}
		}
	}
	if err == io.EOF {
		return nil
	}
	return err
}

func (x *request) uploads(ctx context.Context, dir Store, e Export, prefix string) error {
	all, err := dir.Uploads(ctx, prefix)
	for _, u := range all {
		if err == nil && e.permit("uploads", u.Key) == nil {
			err = x.send(reply{Key: []byte(u.Key), Upload: u.ID, Object: Object{Modified: u.Started}})
		}
	}
	return err
}
