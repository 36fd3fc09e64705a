package store

import (
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// pipes is a listener in memory, so that the clock of a test can be simulated.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
}

func newPipes() pipes { return pipes{make(chan net.Conn, 16), make(chan struct{})} }

func (l pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (l pipes) Close() error {
	close(l.closed)
	return nil
}

func (l pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l pipes) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	l.conns <- server
	return client, nil
}

// TestStalledNode uses a node that answers pings, but stops in the middle of each request.
func TestStalledNode(t *testing.T) {
	for name, request := range map[string]func(context.Context, Store) error{
		"upload": func(ctx context.Context, s Store) error { return putText(ctx, s, "x", strings.Repeat("x", 8<<20)) },
		"download": func(ctx context.Context, s Store) error {
			body, _, err := s.Open(ctx, "x", Range{})
			if err != nil {
				return err
			}
			defer func() { _ = body.Close() }()
			_, err = io.ReadAll(body)
			return err
		},
		"listing": func(ctx context.Context, s Store) error {
			_, err := listAll(ctx, s, "")
			return err
		},
		"sync": func(ctx context.Context, s Store) error { return s.Sync(ctx) },
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newPipes()
			web := &http.Server{
				TLSConfig: check(remoteTLS(nodeKey("server"), func(ed25519.PublicKey) error { return nil })),
				Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if name == "download" || name == "listing" {
						w.Header().Set(clockHeader, strconv.FormatInt(time.Now().UnixNano(), 10))
						_ = sendReply(w, objectReply(Object{Key: "x", Size: 1}))
						_ = http.NewResponseController(w).Flush()
					}
					<-r.Context().Done()
				}),
			}
			go func() { _ = web.ServeTLS(l, "", "") }()
			defer func() { _ = web.Close() }()
			peer := peerAt("server", nil)
			peer.Address = netip.MustParseAddrPort("127.0.0.1:1")
			s := connectAs(t, "client", peer)
			s.(*remote).nodes[0].transport.DialContext = l.dial
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			want, begun := stallTime, time.Now()
			if name == "sync" {
				want = answerTime
			}
			if err := request(ctx, s); !errors.Is(err, ErrUnavailable) || time.Since(begun) != want {
				t.Errorf("%s: found %v after %s, expected an unavailable store after %s", name, err, time.Since(begun), want)
			}
		})
	}
}
