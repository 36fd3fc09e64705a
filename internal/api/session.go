package api

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// A session is a cookie with the name of a token, its start and an HMAC. The key of the HMAC is derived from the hash of the
// token. So a session is valid on every node that accepts the token, and ends when the token expires or is removed.
const (
	sessionCookie = "__Host-pharos" // browsers accept this prefix only over HTTPS, and for one host
	sessionTime   = 12 * time.Hour
	readTime      = 30 * 24 * time.Hour // of the role read, for wall screens
)

// session is a sign-in with a token.
type session struct {
	token   token
	started int64 // Unix time in nanoseconds, which also identifies the session
}

// cookie returns the value of the session's cookie.
func (s session) cookie() string {
	payload := base64.RawURLEncoding.EncodeToString([]byte(s.token.name)) + "." + strconv.FormatInt(s.started, 10)
	return payload + "." + s.token.sign(payload)
}

// current reports whether the session is within its lifetime. The node that started it may have had a fast clock.
func (s session) current(now time.Time) bool {
	return now.Sub(time.Unix(0, s.started)).Abs() < s.token.sessionTime()
}

func (t token) sessionTime() time.Duration {
	if t.role == Read {
		return readTime
	}
	return sessionTime
}

func (t token) sign(payload string) string {
	key := hmac.New(sha256.New, t.hash[:])
	key.Write([]byte("pharos session key"))
	mac := hmac.New(sha256.New, key.Sum(nil))
	mac.Write([]byte(payload))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// signedSession returns the session in the cookie of a request, which may have ended. It is false without a correct HMAC.
func (a *credentials) signedSession(r *http.Request) (session, bool) {
	c, err := r.Cookie(sessionCookie)
	if err != nil {
		return session{}, false
	}
	parts := strings.Split(c.Value, ".")
	if len(parts) != 3 {
		return session{}, false
	}
	name, _ := base64.RawURLEncoding.DecodeString(parts[0]) // after an error, the cookie differs below
	started, _ := strconv.ParseInt(parts[1], 10, 64)
	t, ok := a.tokenNamed(string(name))
	s := session{t, started}
	return s, ok && hmac.Equal([]byte(s.cookie()), []byte(c.Value))
}

// sessionToken returns the token that a request's session was started with. It is false without a valid session.
func (a *credentials) sessionToken(r *http.Request, now time.Time) (token, bool) {
	s, ok := a.signedSession(r)
	return s.token, ok && s.current(now) && s.token.checkExpiry(now) == nil && !a.ended.has(s)
}

// checkToken returns the token that a caller sent, and logs unknown tokens. Failures never lock out a
// valid token, because an attacker may share the address of an operator. Tokens are too long to guess.
func (s *Server) checkToken(source, presented string) (token, error) {
	t, ok := findToken(s.credentials.Load().tokens, strings.TrimSpace(presented))
	if !ok {
		s.failedAuth.Warn("authentication failed: unknown token", "source", source)
		return token{}, newError(http.StatusUnauthorized, "unknown token")
	}
	return t, t.checkExpiry(time.Now())
}

// SignIn exchanges a token for a session cookie.
func (s *Server) SignIn(w http.ResponseWriter, r *http.Request, presented string) error {
	t, err := s.checkToken(r.RemoteAddr, presented)
	if err != nil {
		return err
	}
	s.endSession(r) // the browser replaces its cookie, so it could never end that session
	setSession(w, session{t, time.Now().UnixNano()}.cookie(), int(t.sessionTime().Seconds()))
	s.log.Info("signed in to the dashboard", "author", "token:"+t.name, "source", r.RemoteAddr)
	return nil
}

// SignOut ends the session of a request, also for copies of its cookie.
func (s *Server) SignOut(w http.ResponseWriter, r *http.Request) {
	s.endSession(r)
	setSession(w, "", -1)
}

func (s *Server) endSession(r *http.Request) {
	if found, ok := s.credentials.Load().signedSession(r); ok && s.ended.add(found.token, found.started) {
		s.log.Info("signed out of the dashboard", "author", "token:"+found.token.name)
	}
}

func setSession(w http.ResponseWriter, value string, maxAge int) {
	http.SetCookie(w, &http.Cookie{
		Name: sessionCookie, Value: value, MaxAge: maxAge, Path: "/", HttpOnly: true, Secure: true, SameSite: http.SameSiteStrictMode,
	})
}
