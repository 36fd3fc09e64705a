package api

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"
)

// signIn returns the session cookie for a token.
func signIn(t *testing.T, s *Server, presented string) (*http.Cookie, error) {
	t.Helper()
	w := httptest.NewRecorder()
	if err := s.SignIn(w, httptest.NewRequest(http.MethodPost, "/login", nil), presented); err != nil {
		return nil, err
	}
	return w.Result().Cookies()[0], nil
}

// authorOf returns the author and role of a request with a cookie on a server.
func authorOf(s *Server, c *http.Cookie) string {
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	r.AddCookie(c)
	caller, err := CallerOf(s.credentials.Load().identify(r))
	if err != nil {
		return err.Error()
	}
	return caller.Author + " " + caller.Role.String()
}

func TestSessionFollowsItsToken(t *testing.T) {
	x, other := serveTLS(t), serveTLS(t) // two nodes with the same tokens
	c, err := signIn(t, x.s, operateToken)
	if err != nil {
		t.Fatal(err)
	}
	if !c.HttpOnly || !c.Secure || c.SameSite != http.SameSiteStrictMode || c.MaxAge != int(sessionTime.Seconds()) || strings.Contains(c.Value, operateToken) {
		t.Errorf("cookie: %v", c)
	}
	for _, s := range []*Server{x.s, other.s} {
		if got := authorOf(s, c); got != "token:deploy operate" {
			t.Errorf("caller: %s", got)
		}
	}
	forged := *c
	forged.Value = strings.Replace(c.Value, ".", "0.", 1)
	if got := authorOf(x.s, &forged); !strings.Contains(got, "expected a client certificate") {
		t.Errorf("a changed cookie is accepted: %s", got)
	}
	if _, ok := x.s.credentials.Load().sessionToken(requestWith(c), time.Now().Add(sessionTime+time.Second)); ok {
		t.Error("the session is valid after its expiry")
	}
	if err := os.WriteFile(other.cfg.TokensFile, []byte(readToken+" read grafana\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := other.s.Reconfigure(other.cfg); err != nil {
		t.Fatal(err)
	}
	if got := authorOf(other.s, c); !strings.Contains(got, "expected a client certificate") {
		t.Errorf("the token was removed, but its session is valid: %s", got)
	}
}

func requestWith(c *http.Cookie) *http.Request {
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	r.AddCookie(c)
	return r
}

// A browser sends its client certificate with each request, also after a sign-in with a token.
func TestSessionReplacesCertificate(t *testing.T) {
	x := serveTLS(t)
	c, err := signIn(t, x.s, operateToken)
	if err != nil {
		t.Fatal(err)
	}
	r := requestWith(c)
	r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: "mallory"}}}}}
	if caller, err := CallerOf(x.s.credentials.Load().identify(r)); err != nil || caller.Author != "token:deploy" {
		t.Errorf("caller: %+v, %v", caller, err)
	}
}

func TestFailedSignInsAreLimited(t *testing.T) {
	x := serveTLS(t)
	for i := range signInFailures + 1 {
		want := http.StatusUnauthorized
		if i == signInFailures {
			want = http.StatusTooManyRequests
		}
		if _, err := signIn(t, x.s, fmt.Sprint("guess", i)); statusOf(err) != want {
			t.Fatalf("guess %d: %v, want status %d", i+1, err, want)
		}
	}
	var e *Error
	if _, err := signIn(t, x.s, operateToken); !errors.As(err, &e) || e.Status != http.StatusTooManyRequests {
		t.Errorf("the right token after too many guesses: %v", err)
	}
}

func TestWrongBearerTokensAreLimited(t *testing.T) {
	x := serveTLS(t)
	var log strings.Builder
	s := &Server{mux: x.s.mux, log: slog.New(slog.NewTextHandler(&log, nil))}
	s.credentials.Store(x.s.credentials.Load())
	s.failures.allowed(netip.Addr{}, time.Now().Add(time.Hour)) // the window outlasts the test
	expect := func(source, token string, status int) {
		t.Helper()
		r, w := httptest.NewRequest(http.MethodGet, "/v1/status", nil), httptest.NewRecorder()
		r.RemoteAddr = source + ":1234"
		r.Header.Set("Authorization", "Bearer "+token)
		if s.serve(w, r); w.Code != status {
			t.Errorf("%s from %s: status %d, want %d", token, source, w.Code, status)
		}
	}
	for i := range signInFailures {
		expect("192.0.2.2", "removed", http.StatusUnauthorized) // counts once
		expect("192.0.2.1", readToken, http.StatusOK)
		expect("192.0.2.1", fmt.Sprint("guess", i), http.StatusUnauthorized)
	}
	expect("192.0.2.1", "guess", http.StatusTooManyRequests)
	expect("192.0.2.1", readToken, http.StatusTooManyRequests)
	expect("192.0.2.2", readToken, http.StatusOK)
	if got := log.String(); strings.Count(got, "source=192.0.2.1") != signInFailures || strings.Contains(got, "guess") {
		t.Errorf("want %d lines with the source and without the token, got %s", signInFailures, got)
	}
	s.failures.start = time.Time{}
	expect("192.0.2.1", readToken, http.StatusOK)
}

func TestForeignPagesCannotGiveOrders(t *testing.T) {
	x := serveTLS(t)
	c, err := signIn(t, x.s, operateToken)
	if err != nil {
		t.Fatal(err)
	}
	for origin, want := range map[string]int{"https://evil.example": http.StatusForbidden, "https://edge-a1.example": http.StatusOK} {
		r := httptest.NewRequest(http.MethodPost, "https://edge-a1.example/v1/orders", strings.NewReader(`{"kind":"drain","key":"site/city-a","reason":"test"}`))
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("Origin", origin)
		r.AddCookie(c)
		w := httptest.NewRecorder()
		x.s.handler.ServeHTTP(w, r)
		if w.Code != want {
			t.Errorf("order from a page of %s: status %d, want %d: %s", origin, w.Code, want, w.Body)
		}
	}
	if len(x.b.orders) != 1 {
		t.Errorf("%d orders, want 1", len(x.b.orders))
	}
}
