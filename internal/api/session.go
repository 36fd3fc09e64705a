package api

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A session is a cookie with the name of a token, an expiry and an HMAC. The key of the HMAC is derived from the hash of the
// token. So a session is valid on every node that accepts the token, and ends when the token is removed.
const (
	sessionCookie = "__Host-pharos" // browsers accept this prefix only over HTTPS, and for one host
	sessionTime   = 12 * time.Hour
	readTime      = 30 * 24 * time.Hour // of the role read, for wall screens

	signInWindow   = time.Minute
	signInFailures = 10 // of a source address in a window
)

// newSession returns the value of the cookie for a token.
func newSession(t token, expires time.Time) string {
	payload := base64.RawURLEncoding.EncodeToString([]byte(t.name)) + "." + strconv.FormatInt(expires.Unix(), 10)
	return payload + "." + t.sign(payload)
}

func (t token) sign(payload string) string {
	key := hmac.New(sha256.New, t.hash[:])
	key.Write([]byte("pharos session key"))
	mac := hmac.New(sha256.New, key.Sum(nil))
	mac.Write([]byte(payload))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// sessionToken returns the token that a request's session was started with. It is false without a valid session.
func (a *credentials) sessionToken(r *http.Request, now time.Time) (token, bool) {
	c, err := r.Cookie(sessionCookie)
	if err != nil {
		return token{}, false
	}
	parts := strings.Split(c.Value, ".")
	if len(parts) != 3 {
		return token{}, false
	}
	name, err := base64.RawURLEncoding.DecodeString(parts[0])
	expires, expiryErr := strconv.ParseInt(parts[1], 10, 64)
	if err != nil || expiryErr != nil || !now.Before(time.Unix(expires, 0)) {
		return token{}, false
	}
	for _, t := range a.tokens {
		if t.name == string(name) {
			want := t.sign(parts[0] + "." + parts[1])
			return t, subtle.ConstantTimeCompare([]byte(want), []byte(parts[2])) == 1
		}
	}
	return token{}, false
}

// checkToken returns the token that a caller sent, and counts and logs unknown tokens. After too many,
// it rejects valid tokens from that source too: otherwise guessing could continue.
func (s *Server) checkToken(source netip.Addr, presented string) (token, error) {
	if !s.failures.allowed(source, time.Now()) {
		return token{}, newError(http.StatusTooManyRequests, "too many unknown tokens from %s: wait a minute", source)
	}
	t, ok := findToken(s.credentials.Load().tokens, strings.TrimSpace(presented))
	if !ok {
		if s.failures.add(source, presented) {
			s.log.Warn("authentication failed: unknown token", "source", source.String())
		}
		return token{}, newError(http.StatusUnauthorized, "unknown token")
	}
	return t, nil
}

// SignIn exchanges a token for a session cookie.
func (s *Server) SignIn(w http.ResponseWriter, r *http.Request, presented string) error {
	source := sourceOf(r.RemoteAddr)
	t, err := s.checkToken(source, presented)
	if err != nil {
		return err
	}
	valid := sessionTime
	if t.role == Read {
		valid = readTime
	}
	setSession(w, newSession(t, time.Now().Add(valid)), int(valid.Seconds()))
	s.log.Info("signed in to the dashboard", "author", "token:"+t.name, "source", source.String())
	return nil
}

// SignOut deletes the session cookie.
func SignOut(w http.ResponseWriter) { setSession(w, "", -1) }

func setSession(w http.ResponseWriter, value string, maxAge int) {
	http.SetCookie(w, &http.Cookie{
		Name: sessionCookie, Value: value, MaxAge: maxAge, Path: "/", HttpOnly: true, Secure: true, SameSite: http.SameSiteStrictMode,
	})
}

// failedSignIns has the hashes of unknown tokens by source in the current window. Each counts once,
// so that a script with a removed token does not lock out the operators on its host.
type failedSignIns struct {
	mu       sync.Mutex
	start    time.Time // of the window
	bySource map[netip.Addr][][sha256.Size]byte
}

func (f *failedSignIns) allowed(source netip.Addr, now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.Sub(f.start) > signInWindow {
		f.start, f.bySource = now, map[netip.Addr][][sha256.Size]byte{}
	}
	return len(f.bySource[source]) < signInFailures
}

// add counts an unknown token, and reports whether it is new. allowed was called before.
func (f *failedSignIns) add(source netip.Addr, token string) bool {
	hash := sha256.Sum256([]byte(token))
	f.mu.Lock()
	defer f.mu.Unlock()
	if slices.Contains(f.bySource[source], hash) {
		return false
	}
	f.bySource[source] = append(f.bySource[source], hash)
	return true
}
