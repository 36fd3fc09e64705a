package web

import (
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"net/http"
	"strings"
	"sync"

	"github.com/scloudstack/pharos/safeguard/admit"
)

// Local lets one browser on this machine use a handler. The browser proves with a key that its user can read the output of
// 'pharos dashboard': other users of the machine can connect to the port, too.
type Local struct {
	next   http.Handler
	host   string // address and port of the listener
	cookie string // name; cookies ignore ports, so each port needs its own
	secret string // value of the cookie

	mu  sync.Mutex
	key string // "" once it was used
}

// NewLocal returns the handler for a loopback listener with the given address.
func NewLocal(address string, next http.Handler) *Local {
	_, port, _ := strings.Cut(address, ":")
	return &Local{next: next, host: address, cookie: "pharos-" + port, secret: rand.Text(), key: rand.Text()}
}

// URL returns the address to open. It works once.
func (l *Local) URL() string { return fmt.Sprintf("http://%s/?key=%s", l.host, l.key) }

func (l *Local) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Host != l.host { // a page of another host whose name resolves to this address
		http.Error(w, "expected the address http://"+l.host, http.StatusMisdirectedRequest)
		return
	}
	if l.useKey(r.URL.Query().Get("key")) {
		http.SetCookie(w, &http.Cookie{Name: l.cookie, Value: l.secret, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode})
		refresh(w, "0; url=/")
		return
	}
	c, err := r.Cookie(l.cookie)
	if err != nil || subtle.ConstantTimeCompare([]byte(c.Value), []byte(l.secret)) == 0 {
		http.Error(w, "This address works once, in one browser. Run 'pharos dashboard' again.", http.StatusForbidden)
		return
	}
	admit.Authenticated(r.Context(), "browser")
	l.next.ServeHTTP(w, r)
}

// useKey reports whether the key is right and was not used before.
func (l *Local) useKey(key string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.key == "" || subtle.ConstantTimeCompare([]byte(key), []byte(l.key)) == 0 {
		return false
	}
	l.key = ""
	return true
}
