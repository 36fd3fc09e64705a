package web

import (
	"net/http"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy/words"
)

// showLogin sends the form for a token. problem is the reason why the last token was rejected; "" if there was none.
func (d *Dashboard) showLogin(w http.ResponseWriter, r *http.Request, status int, problem string) {
	d.send(w, r, status, "login", struct{ Assets, Problem string }{assetsVersion, problem})
}

// signIn starts a session.
func (d *Dashboard) signIn(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	if err := d.server.SignIn(w, r, r.PostFormValue("token")); err != nil {
		e := api.ToError(err)
		d.showLogin(w, r, e.Status, words.Sentence(e.Detail))
		return
	}
	http.Redirect(w, r, "/", http.StatusSeeOther)
}

// signOut ends the session of this browser.
func (d *Dashboard) signOut(w http.ResponseWriter, r *http.Request) {
	api.SignOut(w)
	http.Redirect(w, r, "/login", http.StatusSeeOther)
}
