package api

import (
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"
)

// Unauthenticated clients at the address of an operator neither end its connection nor keep out its next one.
func TestAnonymousConnectionsKeepNobodyOut(t *testing.T) {
	x := serveTLS(t, func(s *Server) { // only the limit may close connections
		s.tune = func(h *http.Server) { h.ReadHeaderTimeout, h.ReadTimeout, h.WriteTimeout, h.IdleTimeout = 0, 0, 0, 0 }
	})
	operator, connections := x.client(t, readToken, ""), 0
	status := func(c *Client) {
		t.Helper()
		trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
			if !info.Reused {
				connections++
			}
		}}
		if _, err := c.Status(httptrace.WithClientTrace(deadline(t), trace)); err != nil {
			t.Fatal(err)
		}
	}
	status(operator)
	const excess = 200
	closed := make(chan struct{}, maxAnonymous+excess)
	for range cap(closed) {
		c, err := net.Dial("tcp", x.s.Addrs()[0].String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, _ = c.Write([]byte{22}) // the first byte of a TLS handshake
		go func() {
			_, _ = io.Copy(io.Discard, c)
			closed <- struct{}{}
		}()
	}
	timeout := deadline(t).Done()
	for i := range excess {
		select {
		case <-closed:
		case <-timeout:
			t.Fatalf("%d connections were closed, want %d", i, excess)
		}
	}
	status(operator)
	status(x.client(t, "", "alice"))
	if connections != 2 {
		t.Errorf("two clients needed %d connections", connections)
	}
}

// TestRemovedAuthority: a connection that stays open does not outlive the
// authority of its certificate.
func TestRemovedAuthority(t *testing.T) {
	x := serveTLS(t)
	c := x.client(t, "", "alice")
	if _, err := c.Status(deadline(t)); err != nil {
		t.Fatal(err)
	}
	cfg := x.cfg
	cfg.TLS.ClientCAFile = newAuthority(t).file
	if err := x.s.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Status(deadline(t)); statusOf(err) != 401 {
		t.Errorf("got %v, want 401", err)
	}
}

func TestFIFOsAreRefused(t *testing.T) {
	x := serveTLS(t)
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := unix.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, set := range map[string]func(*Config){
		"tokens_file":    func(c *Config) { c.TokensFile = fifo },
		"cert_file":      func(c *Config) { c.TLS.CertFile = fifo },
		"key_file":       func(c *Config) { c.TLS.KeyFile = fifo },
		"client_ca_file": func(c *Config) { c.TLS.ClientCAFile = fifo },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := x.cfg
			set(&cfg)
			done := make(chan error, 1)
			go func() { done <- x.s.Reconfigure(cfg) }()
			select {
			case err := <-done:
				if err == nil || !strings.Contains(err.Error(), "regular file") {
					t.Errorf("got %v", err)
				}
			case <-time.After(time.Minute):
				t.Fatal("it waits for a writer")
			}
		})
	}
}

// An HTTP/2 connection ends after a few large requests without a role. Requests with a role have no such limit.
func TestAnonymousRequestsHaveABudget(t *testing.T) {
	x := serveTLS(t)
	for token, want := range map[string]string{readToken: "..........", "unknown": "....ggggxx"} {
		conn, other := net.Pipe()
		defer other.Close()
		ctx, got := x.s.connContext(t.Context(), tls.Server(conn, nil)), ""
		for range len(want) {
			r, w := httptest.NewRequestWithContext(ctx, http.MethodGet, "/healthz?"+strings.Repeat("x", 9000), nil), httptest.NewRecorder()
			r.ProtoMajor = 2
			r.Header.Set("Authorization", "Bearer "+token)
			x.s.handler.ServeHTTP(w, r)
			switch {
			case conn.SetDeadline(time.Time{}) != nil:
				got += "x"
			case w.Header().Get("Connection") == "close":
				got += "g"
			default:
				got += "."
			}
		}
		if got != want {
			t.Errorf("%s: found %s, want %s (g: GOAWAY, x: closed)", token, got, want)
		}
	}
}

func TestOtherEventsDoNotHideUnknownTokens(t *testing.T) {
	var log strings.Builder
	s := New(Config{}, &recorded{}, slog.New(slog.NewTextHandler(&log, nil)), prometheus.NewRegistry())
	for range 20 {
		s.handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/x", nil))
	}
	err := s.SignIn(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil), "a guess")
	if got := log.String(); err == nil || !strings.Contains(got, "POST /x") || !strings.Contains(got, "unknown token") {
		t.Errorf("found %v and the log\n%s", err, got)
	}
}
