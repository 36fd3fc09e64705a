package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

// remote is a directory that other nodes serve. It asks one of them, and the next if that node is unreachable.
type remote struct {
	name, dir string
	nodes     []*servingNode
	preferred *atomic.Int32
	tree      *Tree // nil unless it is one
}

// Remote reports whether another node serves a store. Each request then takes a round trip, but many can be in flight.
func Remote(s Store) bool {
	_, is := s.(*remote)
	return is
}

func (s *remote) String() string { return s.nodes[0].Name + ":" + s.dir }

// connect returns a connection to the first node that accepts it.
func (s *remote) connect(ctx context.Context, contents bool) (n *servingNode, conn *http.ClientConn, err error) {
	first := int(s.preferred.Load())
	for i := first; i < first+len(s.nodes); i++ {
		n = s.nodes[i%len(s.nodes)]
		if conn, err = n.connect(ctx, contents); err == nil {
			return n, conn, nil
		}
		if !errors.Is(ctx.Err(), context.Canceled) {
			s.preferred.Store(int32((i + 1) % len(s.nodes)))
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, nil, n.unreachable(ctx, err)
}

// start sends a request, and returns the response, which must be closed. content is nil for requests without any.
func (s *remote) start(ctx context.Context, method string, c call, content io.Reader) (*response, error) {
	c.Store = s.name
	c.Tree = s.tree
	if s.tree != nil && method != "list" { // only listings need the patterns
		c.Tree = &Tree{InUse: s.tree.InUse}
	}
	message, err := encodeMessage(c)
	if err != nil {
		return nil, err
	}
	contents := (content != nil || method == "open") && !bytes.HasPrefix(c.Key, []byte(Folder))
	n, conn, err := s.connect(ctx, contents)
	if err != nil {
		return nil, err
	}
	if small, is := content.(*bytes.Reader); is && small.Len() <= portion { // in one frame, which saves system calls
		all := bytes.NewBuffer(message)
		_, _ = small.WriteTo(all) // it never fails
		message, content = all.Bytes(), nil
	}
	var body io.Reader = bytes.NewReader(message)
	source := &watchedReader{Reader: content}
	release := func() {}
	if content != nil { // without a length, so that the request is complete only if the content ends without an error
		content, release = lend(source)
		body = io.MultiReader(body, content)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+n.Address.String()+remotePath+method, body)
	if err != nil {
		return nil, err
	}
	sent := time.Now()
	resp, err := watchdog{conn, stallTime}.RoundTrip(req)
	if err == nil {
		if err = n.compareClocks(sent, resp.Header); err == nil {
			return &response{ctx: ctx, node: n, body: resp.Body, release: release, behind: time.Duration(n.behind.Load())}, nil
		}
		_ = resp.Body.Close()
	}
	release()
	if source.err != nil {
		return nil, fmt.Errorf("%s: write %q: %w", s, c.Key, source.err)
	}
	return nil, n.unreachable(ctx, err)
}

// watchedReader keeps the error of a content, which is no fault of the connection.
type watchedReader struct {
	io.Reader
	err error
}

func (r *watchedReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

// response reads the frames of a response.
type response struct {
	ctx  context.Context
	node *servingNode
	body io.ReadCloser
	// release ends the use of the request's content. If that came earlier, it would reset the stream of an early answer.
	release func()
	behind  time.Duration // the clock of the node; constant for a listing
	data    int           // bytes that are left in the current frame
	left    int64         // bytes of content that must follow
	end     error         // of Read
}

func (r *response) Close() error {
	defer r.release()
	return r.body.Close()
}

// next returns the next message with its error. If data follows instead, the reply is empty. A broken response has End.
func (r *response) next() (m reply, err error) {
	kind, length, err := readFrameHeader(r.body)
	switch {
	case err != nil:
	case kind == messageFrame:
		err = readMessage(r.body, length, &m)
	case length == 0 || int64(length) > r.left:
		err = errors.New("it sent more data than expected")
	default:
		r.data = length
	}
	if err == nil && (m.Object.Size < 0 || m.Object.Size > largestObject) {
		err = fmt.Errorf("it sent the size %d", m.Object.Size)
	}
	if err != nil {
		return reply{End: true}, r.node.unreachable(r.ctx, err)
	}
	m.Object.Key, m.Object.Modified = string(m.Key), m.Object.Modified.Add(r.behind).Local()
	if m.Error == "" {
		return m, nil
	}
	const longest = 2000 // characters; the text gets into the status
	failed := &remoteError{text: fmt.Sprintf("node %s: %.*s", r.node.Name, longest, m.Error)}
	for _, k := range errorKinds {
		if k.name == m.Kind {
			failed.kind = k.err
		}
	}
	return m, failed
}

// Read reads the content of an object. It returns io.EOF only if all has arrived, and the node has confirmed that.
func (r *response) Read(p []byte) (int, error) {
	if r.data == 0 && r.end == nil {
		m, err := r.next()
		switch {
		case err != nil:
			r.end = err
		case m.End && r.left == 0:
			r.end = io.EOF
		case r.data == 0:
			r.end = r.node.unreachable(r.ctx, fmt.Errorf("%d bytes are missing", r.left))
		}
	}
	if r.end != nil {
		return 0, r.end
	}
	n, err := r.body.Read(p[:min(len(p), r.data)])
	r.data, r.left = r.data-n, r.left-int64(n)
	if err != nil {
		r.end = r.node.unreachable(r.ctx, unexpectedEOF(err))
	}
	return n, r.end
}

// do carries out a request that has one reply.
func (s *remote) do(ctx context.Context, method string, c call, content io.Reader) (reply, error) {
	r, err := s.start(ctx, method, c, content)
	if err != nil {
		return reply{}, err
	}
	defer func() { _ = r.Close() }()
	m, err := r.next()
	if err != nil {
		return reply{}, err
	}
	_, _ = r.body.Read(make([]byte, 1)) // the end of the stream, which Close would otherwise reset
	return m, nil
}

// elements returns the replies of a request for a list. After an error that is no UnlistedError, it ends.
func (s *remote) elements(ctx context.Context, method string, c call) iter.Seq2[reply, error] {
	return func(yield func(reply, error) bool) {
		r, err := s.start(ctx, method, c, nil)
		if err != nil {
			yield(reply{}, err)
			return
		}
		defer func() { _ = r.Close() }()
		for {
			m, err := r.next()
			switch {
			case m.End && err == nil:
				return
			case m.End:
			case err != nil:
				m, err = reply{}, &UnlistedError{string(m.Key), err}
			case !strings.HasPrefix(m.Object.Key, string(c.Key)):
				m, err = reply{End: true}, fmt.Errorf("%s: lists %q below %q", s, m.Key, c.Key)
			}
			if !yield(m, err) || m.End {
				return
			}
		}
	}
}

func (s *remote) IsBucket() bool { return false }

func (s *remote) IsTree() bool { return s.tree != nil }

func (s *remote) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		for m, err := range s.elements(ctx, "list", call{Key: []byte(prefix), Other: []byte(after)}) {
			if !yield(m.Object, err) {
				return
			}
		}
	}
}

func (s *remote) Stat(ctx context.Context, key string) (Object, error) {
	m, err := s.do(ctx, "stat", call{Key: []byte(key)}, nil)
	return m.Object, err
}

func (s *remote) Open(ctx context.Context, key string, part Range) (io.ReadCloser, Object, error) {
	r, err := s.start(ctx, "open", call{Key: []byte(key), Range: part}, nil)
	if err != nil {
		return nil, Object{}, err
	}
	m, err := r.next()
	if err != nil {
		_ = r.Close()
		return nil, Object{}, err
	}
	r.left = max(0, m.Object.Size-part.Offset)
	if part.Length > 0 {
		r.left = min(r.left, part.Length)
	}
	return r, m.Object, nil
}

func (s *remote) Put(ctx context.Context, w Write) (Object, error) {
	m, err := s.do(ctx, "put", call{Key: []byte(w.Key), Part: Part{Size: w.Size}, MD5: w.MD5, Header: w.Header, ETag: w.If, KeepsContent: w.KeepsContent}, w.Body)
	return m.Object, err
}

func (s *remote) Copy(ctx context.Context, from Object, to string) error {
	_, err := s.do(withStallLimit(ctx, answerTime), "copy", call{Key: []byte(from.Key), ETag: from.ETag, Other: []byte(to)}, nil)
	return err
}

func (s *remote) Delete(ctx context.Context, key, etag string) error {
	_, err := s.do(ctx, "delete", call{Key: []byte(key), ETag: etag}, nil)
	return err
}

func (s *remote) StartUpload(ctx context.Context, key string, header map[string]string) (Upload, error) {
	m, err := s.do(ctx, "start-upload", call{Key: []byte(key), Header: header}, nil)
	return Upload{Key: key, ID: m.Upload}, err
}

func (s *remote) PutPart(ctx context.Context, u Upload, p Part, body io.Reader) (Part, error) {
	m, err := s.do(ctx, "put-part", call{Key: []byte(u.Key), Upload: u.ID, Part: p}, body)
	p.ETag = m.Object.ETag
	return p, err
}

func (s *remote) Parts(ctx context.Context, u Upload) ([]Part, error) {
	m, err := s.do(ctx, "parts", call{Key: []byte(u.Key), Upload: u.ID}, nil)
	return m.Parts, err
}

func (s *remote) FinishUpload(ctx context.Context, u Upload, parts []Part, condition string) (Object, error) {
	m, err := s.do(ctx, "finish-upload", call{Key: []byte(u.Key), Upload: u.ID, Parts: parts, ETag: condition}, nil)
	return m.Object, err
}

func (s *remote) AbortUpload(ctx context.Context, u Upload) error {
	_, err := s.do(ctx, "abort-upload", call{Key: []byte(u.Key), Upload: u.ID}, nil)
	return err
}

func (s *remote) Uploads(ctx context.Context, prefix string) ([]Upload, error) {
	const most = 100_000
	var all []Upload
	for m, err := range s.elements(ctx, "uploads", call{Key: []byte(prefix)}) {
		if err != nil {
			return nil, err
		}
		if all = append(all, Upload{Key: m.Object.Key, ID: m.Upload, Started: m.Object.Modified}); len(all) > most {
			return nil, fmt.Errorf("%s: lists more than %d uploads", s, most)
		}
	}
	return all, nil
}

func (s *remote) PartSize(ctx context.Context, key string) (int64, error) {
	m, err := s.do(ctx, "part-size", call{Key: []byte(key)}, nil)
	return m.Object.Size, err
}

func (s *remote) Versioned(context.Context) (bool, error) { return false, nil }

func (s *remote) Sync(ctx context.Context) error {
	_, err := s.do(withStallLimit(ctx, answerTime), "sync", call{}, nil)
	return err
}
