package api

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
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

// Guesses and other requests without a role lock out no valid token of their address, and write a bounded log.
func TestFailuresLockNobodyOut(t *testing.T) {
	cfg := serveTLS(t).cfg
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		s := New(cfg, &recorded{}, slog.New(slog.NewTextHandler(&log, nil)), prometheus.NewRegistry())
		if err := s.Reconfigure(cfg); err != nil {
			t.Fatal(err)
		}
		expect := func(method, path, token, site string, status int) {
			t.Helper()
			r, w := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
			r.Header.Set("Authorization", "Bearer "+token)
			r.Header.Set("Sec-Fetch-Site", site)
			s.handler.ServeHTTP(w, r)
			if w.Code != status {
				t.Fatalf("%s with %s: status %d, want %d", method, token, w.Code, status)
			}
		}
		long := "/" + strings.Repeat("x", 10_000)
		for i := range 50 {
			expect(http.MethodGet, "/v1/status", fmt.Sprint("guess", i), "", http.StatusUnauthorized)
			expect(http.MethodPost, long, "guess", "", http.StatusNotFound)
			expect(http.MethodPost, long, "guess", "cross-site", http.StatusForbidden)
			if _, err := signIn(t, s, fmt.Sprint("guess", i)); statusOf(err) != http.StatusUnauthorized {
				t.Fatalf("sign-in %d: %v", i, err)
			}
		}
		if got := log.String(); strings.Count(got, "\n") != 20 || strings.Count(got, "unknown token") != 10 || len(got) > 6000 || !strings.Contains(got, "source=192.0.2.1") || strings.Contains(got, "guess") {
			t.Errorf("want 10 short lines of each kind, with the source and without the token, got %s", got)
		}
		expect(http.MethodGet, "/v1/status", readToken, "", http.StatusOK)
		if _, err := signIn(t, s, operateToken); err != nil {
			t.Errorf("the right token after many guesses: %v", err)
		}
	})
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
