package api

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// A session is a cookie with the name of a token, an expiry and an HMAC. The key of the HMAC is derived from the hash of the
// token. So a session is valid on every node that accepts the token, and ends when the token is removed.
const (
	sessionCookie = "__Host-pharos" // browsers accept this prefix only over HTTPS, and for one host
	sessionTime   = 12 * time.Hour
	readTime      = 30 * 24 * time.Hour // of the role read, for wall screens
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

// checkToken returns the token that a caller sent, and logs unknown tokens. Failures never lock out a
// valid token, because an attacker may share the address of an operator. Tokens are too long to guess.
func (s *Server) checkToken(source, presented string) (token, error) {
	t, ok := findToken(s.credentials.Load().tokens, strings.TrimSpace(presented))
	if !ok {
		s.anonymous.Warn("authentication failed: unknown token", "source", source)
		return token{}, newError(http.StatusUnauthorized, "unknown token")
	}
	return t, nil
}

// SignIn exchanges a token for a session cookie.
func (s *Server) SignIn(w http.ResponseWriter, r *http.Request, presented string) error {
	t, err := s.checkToken(r.RemoteAddr, presented)
	if err != nil {
		return err
	}
	valid := sessionTime
	if t.role == Read {
		valid = readTime
	}
	setSession(w, newSession(t, time.Now().Add(valid)), int(valid.Seconds()))
	s.log.Info("signed in to the dashboard", "author", "token:"+t.name, "source", r.RemoteAddr)
	return nil
}

// SignOut deletes the session cookie.
func SignOut(w http.ResponseWriter) { setSession(w, "", -1) }

func setSession(w http.ResponseWriter, value string, maxAge int) {
	http.SetCookie(w, &http.Cookie{
		Name: sessionCookie, Value: value, MaxAge: maxAge, Path: "/", HttpOnly: true, Secure: true, SameSite: http.SameSiteStrictMode,
	})
}
