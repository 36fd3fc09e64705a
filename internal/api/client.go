package api

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/scloudstack/pharos/safeguard/bounded"
)

// maxAnswer limits the size of an answer in memory, in bytes.
const maxAnswer = 64 << 20

// Client sends requests to a node. Its errors are *Error if the node answered, or *Unreachable.
type Client struct {
	address string // socket path or URL, for error messages
	base    string
	token   string
	http    *http.Client
}

// Unreachable is the error of a node that did not answer.
type Unreachable struct {
	Where string // the socket's path or the URL
	Sent  bool   // the request was sent, so the node may have executed it
	Err   error
}

func (u *Unreachable) Error() string {
	if u.Sent {
		return fmt.Sprintf("the connection to %s broke before the answer arrived: %s", u.Where, u.Err)
	}
	return fmt.Sprintf("no node answers at %s: %s", u.Where, u.Err)
}

func (u *Unreachable) Unwrap() error { return u.Err }

// NewSocketClient returns a client for the node with this Unix socket.
func NewSocketClient(path string) *Client {
	dialer := &net.Dialer{}
	return &Client{address: path, base: "http://pharos", http: &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", path)
		},
	}}}
}

// Remote is the address of a node over HTTPS, with the credentials of the client.
type Remote struct {
	URL       string // https://edge-a1.example:8443
	TokenFile string // file with the bearer token; empty if there is none
	CertFile  string // client certificate, with KeyFile
	KeyFile   string
	CAFile    string // certificate authority of the node; empty for those of the system
}

// NewRemoteClient returns a client for a node over HTTPS.
func NewRemoteClient(r Remote) (*Client, error) {
	u, err := url.Parse(r.URL)
	if err != nil || u.Scheme != "https" || u.Host == "" {
		return nil, fmt.Errorf("server %q: expected a URL like https://edge-a1.example:8443", r.URL)
	}
	t := &tls.Config{MinVersion: tls.VersionTLS12}
	if r.CAFile != "" {
		pem, err := bounded.ReadFile(r.CAFile, maxFileSize)
		if err != nil {
			return nil, fmt.Errorf("certificate authority: %w", err)
		}
		t.RootCAs = x509.NewCertPool()
		if !t.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("certificate authority %s: the file has no certificate", r.CAFile)
		}
	}
	if (r.CertFile == "") != (r.KeyFile == "") {
		return nil, errors.New("a client certificate needs both a certificate file and a key file")
	}
	if r.CertFile != "" {
		cert, err := r.certificate()
		if err != nil {
			return nil, fmt.Errorf("client certificate: %w", err)
		}
		t.Certificates = []tls.Certificate{cert}
	}
	c := &Client{address: r.URL, base: strings.TrimSuffix(r.URL, "/"), http: &http.Client{Transport: &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: t, ForceAttemptHTTP2: true,
	}}}
	if r.TokenFile != "" {
		data, err := bounded.ReadSecret(r.TokenFile, maxFileSize)
		if err != nil {
			return nil, fmt.Errorf("token: %w", err)
		}
		c.token = strings.TrimSpace(string(data))
		if c.token == "" {
			return nil, fmt.Errorf("token file %s is empty", r.TokenFile)
		}
	}
	return c, nil
}

// certificate reads the client certificate and its key.
func (r Remote) certificate() (tls.Certificate, error) {
	cert, err := bounded.ReadFile(r.CertFile, maxFileSize)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := bounded.ReadSecret(r.KeyFile, maxFileSize)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// ServeHTTP forwards a request to the node, with the credentials of this client.
func (c *Client) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	target, err := url.Parse(c.base)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	proxy := httputil.ReverseProxy{
		Transport: c.http.Transport,
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(target)
			p.Out.Host = p.In.Host // the node compares it with the origin of the page
			if c.token != "" {
				p.Out.Header.Set("Authorization", "Bearer "+c.token)
			}
		},
		FlushInterval: -1, // event streams
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, (&Unreachable{Where: c.address, Err: err}).Error(), http.StatusBadGateway)
		},
	}
	proxy.ServeHTTP(w, r)
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

func (c *Client) get[T any](ctx context.Context, path string, q url.Values) (T, error) {
	return c.call[T](ctx, http.MethodGet, path, q, nil)
}

func (c *Client) post[T any](ctx context.Context, path string, in any) (T, error) {
	return c.call[T](ctx, http.MethodPost, path, nil, in)
}

func (c *Client) call[T any](ctx context.Context, method, path string, q url.Values, in any) (T, error) {
	var out T
	resp, err := c.send(ctx, method, path, q, in)
	if err != nil {
		return out, err
	}
	defer func() { _ = resp.Body.Close() }()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil { // the node was killed while it answered
		return out, &Unreachable{Where: c.address, Sent: true, Err: err}
	}
	if err := json.Unmarshal(data, &out); err != nil {
		return out, fmt.Errorf("%s %s: invalid answer from %s: %w", method, path, c.address, err)
	}
	return out, nil
}

// send sends a request. Any status other than success is an error.
func (c *Client) send(ctx context.Context, method, path string, q url.Values, in any) (*http.Response, error) {
	var content io.Reader
	if in != nil {
		data, err := json.Marshal(in)
		if err != nil {
			return nil, fmt.Errorf("%s %s: %w", method, path, err)
		}
		content = bytes.NewReader(data)
	}
	target := c.base + path
	if len(q) > 0 {
		target += "?" + q.Encode()
	}
	req, err := http.NewRequestWithContext(ctx, method, target, content)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, path, err)
	}
	req.Header.Set("Accept", "application/json")
	if in != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	var sent atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sent.Store(true) }}
	resp, err := c.http.Do(req.WithContext(httptrace.WithClientTrace(ctx, trace)))
	if err != nil {
		if u, ok := errors.AsType[*url.Error](err); ok {
			err = u.Err // without the URL, which is made up for sockets
		}
		return nil, &Unreachable{Where: c.address, Sent: sent.Load(), Err: err}
	}
	if resp.StatusCode/100 == 2 {
		return resp, nil
	}
	defer func() { _ = resp.Body.Close() }()
	return nil, readError(resp)
}

func readError(resp *http.Response) error {
	e := &Error{}
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err == nil {
		err = json.Unmarshal(data, e)
	}
	if err != nil || e.Status == 0 {
		return newError(resp.StatusCode, "the node answered %s: %s", resp.Status, strings.TrimSpace(string(data)))
	}
	return e
}
