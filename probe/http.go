package probe

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/scloudstack/pharos/policy"
)

const (
	maxHeader    = 32 << 10 // octets of an answer's header
	maxInterim   = 5        // 1xx responses before the final response
	maxRedirects = 10
	// keepFor limits the use of a connection, and of a TLS session: clients open new connections and sessions, so checks
	// must test that too.
	keepFor = time.Minute
)

// httpChecker asks over HTTP/1.1. It has its own small client, as net/http's
// costs two goroutines and some 40 µs more a check.
type httpChecker struct {
	h      HTTP
	name   string // address and port, for people
	first  *hop
	tls    *tlsClient
	body   *regexp.Regexp
	served netip.Addr // the target's address
	names  locator

	mu   sync.Mutex
	kept *httpConn // not in use
}

// hop is a request to the configured URL, or to the target of a redirect.
type hop struct {
	url       *url.URL
	host      string // the Host header
	addr      netip.AddrPort
	tls       *tls.Config // only of redirects to another name
	elsewhere bool        // a redirect has led away from the target
	method    string
	request   []byte // as sent
	read      *http.Request
}

// httpConn is a connection that can be asked again until it is old.
type httpConn struct {
	*conn
	stream io.ReadWriter // with TLS or without
	route  tlsRoute
	until  time.Time
}

func newHTTPChecker(t Target, files *tlsFiles, plain func(string) policy.PlainName) (*httpChecker, error) {
	h := *t.Check.HTTP
	u, err := h.target(t.Address)
	if err != nil {
		return nil, err
	}
	c := &httpChecker{h: h, served: t.Address, names: locator{t.Names, plain}}
	if h.Body != "" {
		c.body, err = regexp.Compile(h.Body)
		if err != nil {
			return nil, err
		}
	}
	host, err := asciiHost(cmp.Or(h.Host, hostHeader(u)))
	if err != nil {
		return nil, err
	}
	method := cmp.Or(h.Method, http.MethodGet)
	c.first = c.newHop(u, host, method, h.Headers)
	c.first.addr = netip.AddrPortFrom(t.Address, port(u))
	c.name = c.first.addr.String()
	c.tls, err = newTLSClient(h.TLS, hostname(host), files, "http/1.1")
	if err != nil {
		return nil, err
	}
	return c, nil
}

// target puts the address into the URL.
func (h *HTTP) target(a netip.Addr) (*url.URL, error) {
	text := a.String()
	if a.Is6() {
		text = "[" + strings.ReplaceAll(text, "%", "%25") + "]"
	}
	raw := strings.ReplaceAll(h.URL, "[{address}]", "{address}")
	u, err := url.Parse(strings.ReplaceAll(raw, "{address}", text))
	switch {
	case err != nil: // no error quotes the URL, which can have a token
		return nil, errors.Unwrap(err)
	case u.Scheme != "http" && u.Scheme != "https":
		return nil, errors.New("expected an http or https URL")
	case u.Hostname() == "":
		return nil, errors.New("no host in it, expected {address} or a name")
	case port(u) == 0:
		return nil, errors.New("bad port, expected 1 to 65535")
	case strings.ContainsAny(h.URL, " \t"):
		return nil, errors.New("a space in it, expected %20")
	}
	u.Host, err = asciiHost(u.Host)
	return u, err
}

// hostNames is idna.Lookup with a check of the lengths.
var hostNames = idna.New(idna.MapForLookup(), idna.BidiRule(), idna.VerifyDNSLength(true))

// asciiHost returns a host, with or without a port, as DNS, HTTP and TLS write it (RFC 5891 §4):
// "xn--bcher-kva.example" for "Bücher.example". It does not change ASCII.
func asciiHost(host string) (string, error) {
	if !strings.ContainsFunc(host, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return host, nil
	}
	name, port, hasPort := strings.Cut(host, ":")
	ascii, err := hostNames.ToASCII(name)
	if err != nil {
		return "", fmt.Errorf("%q is not a host name: %w", name, err)
	}
	if hasPort {
		ascii += ":" + port
	}
	return ascii, nil
}

// port is the port of an http or https URL; 0: none that exists.
func port(u *url.URL) uint16 {
	switch p := u.Port(); {
	case p != "":
		n, err := strconv.ParseUint(p, 10, 16)
		if err != nil {
			return 0
		}
		return uint16(n)
	case u.Scheme == "https":
		return 443
	}
	return 80
}

// hostHeader is the Host of a URL, without the zone of an address (RFC 6874 §4).
func hostHeader(u *url.URL) string {
	if before, after, ok := strings.Cut(u.Host, "%"); ok {
		_, rest, _ := strings.Cut(after, "]")
		return before + "]" + rest
	}
	return u.Host
}

// hostname is a Host header's value without port and brackets.
func hostname(host string) string {
	if h, _, err := net.SplitHostPort(host); err == nil {
		return h
	}
	return strings.Trim(host, "[]")
}

func (c *httpChecker) newHop(u *url.URL, host, method string, headers map[string]string) *hop {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s HTTP/1.1\r\nHost: %s\r\n", method, u.RequestURI(), host)
	set := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		set[strings.ToLower(name)] = true
		fmt.Fprintf(&b, "%s: %s\r\n", name, headers[name])
	}
	if !set["user-agent"] {
		b.WriteString("User-Agent: pharos\r\n")
	}
	if !set["accept"] {
		b.WriteString("Accept: */*\r\n")
	}
	switch method {
	case http.MethodPost, http.MethodPut, http.MethodPatch:
		b.WriteString("Content-Length: 0\r\n")
	}
	if !c.h.KeepAlive {
		b.WriteString("Connection: close\r\n")
	}
	b.WriteString("\r\n")
	return &hop{
		url: u, host: host, method: method, request: []byte(b.String()),
		read: &http.Request{Method: method},
	}
}

func (c *httpChecker) peer() string { return c.name }

func (c *httpChecker) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.kept != nil {
		c.kept.drop()
		c.kept = nil
	}
}

func (c *httpChecker) attempt(ctx context.Context, n int) result {
	h, name := c.first, c.name
	for redirects := 0; ; redirects++ {
		a, err := c.ask(ctx, h, n == 1 && redirects == 0)
		if err != nil {
			return judgeHTTP(err, name)
		}
		if a.location == "" || c.h.FollowRedirects == 0 {
			c.tls.presented.note(nil, time.Now()) // a former redirect may have led to HTTPS
			return c.judge(a, name)
		}
		if redirects == c.h.FollowRedirects {
			return refused(fmt.Sprintf("more than %d redirects from %s", redirects, name), "")
		}
		h, err = c.follow(ctx, h, a)
		if errors.Is(err, errOtherService) {
			return c.judgeLastRedirect(a, name)
		}
		if err != nil {
			return judgeHTTP(err, name)
		}
		name = h.addr.String()
		if h.tls != nil && !h.elsewhere {
			name += " for " + quote([]byte(h.url.Hostname())) // clients may get another address for it
		}
	}
}

// answer holds the relevant parts of an HTTP response.
type answer struct {
	status   int
	location string // of a redirect
	body     []byte // its beginning; nil unless the check has a pattern
	keep     bool   // read to its end, and the connection may be used again
}

func (c *httpChecker) judge(a answer, name string) result {
	what := strconv.Itoa(a.status) + " from " + name
	switch {
	case !c.h.Expect.Has(a.status):
		return result{outcome: policy.Refused, what: what, badStatus: true}
	case c.body != nil && !c.body.Match(a.body):
		return refused(what, "body does not match, got "+quote(a.body))
	}
	return success(what)
}

// ask makes a request, on the kept connection if there is any. The server may close a kept
// connection during the request; ask then repeats it on a new connection (RFC 9112 §9.3.1).
func (c *httpChecker) ask(ctx context.Context, h *hop, reuse bool) (answer, error) {
	if reuse {
		if kept := c.take(); kept != nil {
			kept.bind(ctx)
			a, started, err := c.exchange(kept, h)
			if err == nil || started || ctx.Err() != nil {
				return a, err
			}
		}
	}
	fresh, err := c.open(ctx, h)
	if err != nil {
		return answer{}, err
	}
	a, _, err := c.exchange(fresh, h)
	return a, err
}

// open makes a new connection.
func (c *httpChecker) open(ctx context.Context, h *hop) (*httpConn, error) {
	var err error
	config := h.tls
	if h.url.Scheme == "https" && config == nil { // before dial: without its files, the check must have no result at all
		if config, err = c.tls.get(); err != nil {
			return nil, err
		}
	}
	proxy := c.h.Proxy
	if h.elsewhere {
		proxy = 0 // the setting describes the target, and other servers reject the header
	}
	socket, err := dial(ctx, h.addr, proxy)
	if err != nil {
		return nil, err
	}
	fresh := &httpConn{conn: socket, stream: socket, route: tlsRoute{h.addr, proxy, config}, until: time.Now().Add(keepFor/2 + rand.N(keepFor/2))}
	if h.url.Scheme == "https" {
		fresh.stream, err = socket.secure(config)
		if err != nil {
			c.noteCertificates(h, fresh, err)
			socket.drop()
			return nil, err
		}
	}
	return fresh, nil
}

// noteCertificates records the certificates of a connection, unless it leads to another server.
func (c *httpChecker) noteCertificates(h *hop, conn *httpConn, err error) {
	if !h.elsewhere {
		c.tls.presented.noteHandshake(conn.route, conn.stream, err)
	}
}

// take returns the kept connection, or nil if there is no usable connection.
func (c *httpChecker) take() *httpConn {
	c.mu.Lock()
	kept := c.kept
	c.kept = nil
	c.mu.Unlock()
	if kept == nil {
		return nil
	}
	if time.Now().After(kept.until) || !kept.quiet() {
		kept.drop()
		return nil
	}
	return kept
}

// exchange sends the request and reads the answer; the connection, bound to
// the attempt, is kept or dropped after it. started says that something was
// answered.
func (c *httpChecker) exchange(conn *httpConn, h *hop) (a answer, started bool, err error) {
	c.noteCertificates(h, conn, nil) // each time, so that those of a kept connection stay
	r := newAnswerReader(conn.stream)
	defer r.free()
	if _, err = conn.stream.Write(h.request); err == nil {
		a, err = r.answer(h.read, c.body != nil)
	}
	reusable := a.keep && h == c.first && c.h.KeepAlive
	if err != nil || !reusable || !conn.free() {
		conn.drop()
		return a, r.begun, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.kept != nil {
		c.kept.drop()
	}
	c.kept = conn
	return a, r.begun, nil
}

// malformedError is the reason why an answer violates its protocol.
type malformedError struct{ error }

func (e malformedError) Unwrap() error { return e.error }

func malformed(format string, args ...any) error { return malformedError{fmt.Errorf(format, args...)} }

var errTooLong = errors.New("header too long")

func judgeHTTP(err error, name string) result {
	switch {
	case errors.Is(err, errTooLong):
		return refused("malformed answer from "+name, "header of more than "+strconv.Itoa(maxHeader)+" octets")
	case errors.As(err, new(malformedError)):
		return refused("malformed answer from "+name, err.Error())
	}
	return judge(err, name)
}

// answerReader reads an answer, of bounded length.
type answerReader struct {
	src    io.Reader
	left   int // octets that may still be read from src
	begun  bool
	failed error // of reading from src
	buf    *bufio.Reader
}

var buffers = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, 4096) }}

func newAnswerReader(src io.Reader) *answerReader {
	r := &answerReader{src: src, left: maxHeader, buf: buffers.Get().(*bufio.Reader)}
	r.buf.Reset(r)
	return r
}

func (r *answerReader) free() {
	r.buf.Reset(nil)
	buffers.Put(r.buf)
	r.buf = nil
}

// Read lets bufio read no more than is left.
func (r *answerReader) Read(p []byte) (int, error) {
	if r.left <= 0 {
		r.failed = errTooLong
		return 0, r.failed
	}
	n, err := r.src.Read(p[:min(len(p), r.left)])
	r.left -= n
	if n > 0 {
		r.begun = true
		return n, nil // an error comes again
	}
	r.failed = err
	return 0, err
}

// answer reads the answer to req, with up to maxBody octets of its body. It returns these only if they are wanted.
func (r *answerReader) answer(req *http.Request, wanted bool) (answer, error) {
	var resp *http.Response
	for interim := 0; ; interim++ {
		var err error
		resp, err = http.ReadResponse(r.buf, req)
		if r.failed != nil {
			// ReadResponse takes half a line before an error for a line.
			return answer{}, r.failed
		}
		if err != nil {
			return answer{}, malformed("%w", err)
		}
		if resp.StatusCode >= 200 {
			break
		}
		if resp.StatusCode == http.StatusSwitchingProtocols || interim == maxInterim {
			return answer{}, malformed("status %d", resp.StatusCode)
		}
	}
	a := answer{status: resp.StatusCode, keep: !resp.Close}
	switch a.status {
	case 301, 302, 303, 307, 308:
		a.location = resp.Header.Get("Location")
	}
	r.left = max(0, maxBody-r.buf.Buffered())
	var body bytes.Buffer
	sink := io.Discard
	if wanted {
		sink = &body
	}
	// A server can fail after the header, and a path can lose only large packets.
	n, err := io.Copy(sink, io.LimitReader(resp.Body, maxBody))
	// A script that has not read the request ends its answer with a reset.
	endsWithReset := resp.ContentLength < 0 && resp.TransferEncoding == nil && errors.Is(r.failed, syscall.ECONNRESET)
	switch {
	case err == nil, errors.Is(err, errTooLong), endsWithReset:
	case r.failed != nil:
		return answer{}, r.failed
	default:
		return answer{}, malformed("%w", err)
	}
	whole := err == nil && n < maxBody
	a.body, a.keep = body.Bytes(), a.keep && whole && r.buf.Buffered() == 0
	return a, nil
}
