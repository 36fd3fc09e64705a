package web

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"html/template"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// Backend is the part of the node that the dashboard needs.
type Backend interface {
	api.StatusBackend
	api.OrderBackend
	api.EventBackend
	api.PlanBackend
	api.DrillBackend
	BackupBackend
	Replication(ctx context.Context) ([]replication.Status, error)
	// StoreSites returns the site of each store; "" if it has none.
	StoreSites() map[string]string
	// Dashboards returns the addresses of the other nodes' dashboards.
	Dashboards() []Link
}

// Link is the address of a node's dashboard.
type Link struct {
	Node policy.NodeID
	URL  string
}

// Dashboard serves the page.
type Dashboard struct {
	backend   Backend
	server    *api.Server
	log       *slog.Logger
	started   time.Time
	history   history
	hours     history
	saveHours func(hours []byte)
	catalog   *catalog
	save      func(charts []byte)
	views     map[api.Role]*view // by the role of their viewers
}

// New returns the dashboard of a node. Each minute it passes the values of its charts to save; saved are those of the last
// process, nil if there was none.
func New(b Backend, log *slog.Logger, saved []byte, save func(charts []byte)) *Dashboard {
	d := &Dashboard{backend: b, log: log, started: time.Now(), hours: history{hourly: true}, catalog: newCatalog(b), save: save, views: map[api.Role]*view{}}
	for role := api.Read; role <= api.Admin; role++ {
		d.views[role] = &view{backend: b, history: &d.history, role: role, elements: map[string]*element{}, updates: map[int64]update{}}
	}
	if err := d.history.decode(saved); err != nil {
		log.Warn("charts start anew", "error", err)
	}
	return d
}

// Register adds the pages to the node's API server.
func (d *Dashboard) Register(s *api.Server) {
	d.server = s
	for pattern, h := range map[string]http.HandlerFunc{
		"GET /{$}":               d.requireRole(d.showPage),
		"GET /live":              d.stream,
		"GET /order":             d.requireRole(d.showOrder),
		"POST /order":            d.requireRole(d.giveOrder),
		"GET /run":               d.requireRole(d.showRun),
		"POST /run":              d.requireRole(d.changeRun),
		"GET /dry-run":           d.requireRole(d.showDryRun),
		"GET /backups":           d.showPart(d.backupsPage),
		"GET /backups/{dataset}": d.showPart(d.datasetPage),
		"GET /machines":          d.showPart(d.machinesPage),
		"GET /zones":             d.showPart(zonesPage),
		"GET /history":           d.showPart(d.historyPage),
		"POST /drill":            d.requireRole(d.startDrill),
		"GET /login":             func(w http.ResponseWriter, r *http.Request) { d.showLogin(w, r, http.StatusOK, "") },
		"POST /login":            d.signIn,
		"POST /logout":           d.signOut,
		"GET /explain/{service}": d.requireRole(d.showExplanation),
		"GET /assets/{name}":     serveAsset,
	} {
		s.Handle(pattern, withHeaders(h))
	}
}

// withHeaders forbids everything that the dashboard does not need: requests to other hosts, inline code and styles, frames.
func withHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "same-origin") // with no-referrer, forms have no origin that the node could check
		h.Set("Cache-Control", "no-store")
		next.ServeHTTP(w, r)
	})
}

// requireRole sends unknown callers to the sign-in, and answers callers without a role with an error page.
func (d *Dashboard) requireRole(next func(http.ResponseWriter, *http.Request, api.Caller)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		caller, err := api.CallerOf(r.Context())
		if err != nil && api.ToError(err).Status == http.StatusUnauthorized {
			if r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Site") == "cross-site" {
				refresh(w, "0")
				return
			}
			http.Redirect(w, r, "/login", http.StatusSeeOther)
			return
		}
		if err == nil {
			err = caller.Authorize(api.Read, "the dashboard")
		}
		if err != nil {
			d.showError(w, r, err)
			return
		}
		next(w, r, caller)
	}
}

// refresh sends a page that loads itself again, or the address after "0; url=". After a link on another site, browsers send strict
// cookies only then, and not after a redirect.
func refresh(w http.ResponseWriter, content string) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = fmt.Fprintf(w, `<!doctype html><meta http-equiv="refresh" content="%s"><link rel="icon" href="/assets/icon.svg"><title>Pharos</title>`, content) // fails only if the client disconnected
}

// showPage sends the complete page. The parameter open names the service whose explanation is shown.
func (d *Dashboard) showPage(w http.ResponseWriter, r *http.Request, caller api.Caller) {
	var explanation template.HTML
	open := r.URL.Query().Get("open")
	if open != "" {
		var err error
		if explanation, err = d.explain(r.Context(), caller.Role, open); err != nil {
			d.showError(w, r, err)
			return
		}
	}
	p, err := d.views[caller.Role].snapshot(r.Context(), caller, open, explanation)
	if err != nil {
		d.showError(w, r, err)
		return
	}
	d.send(w, r, http.StatusOK, "page", p)
}

// showExplanation sends the row with the reasons for a service's answers.
func (d *Dashboard) showExplanation(w http.ResponseWriter, r *http.Request, caller api.Caller) {
	row, err := d.explain(r.Context(), caller.Role, r.PathValue("service"))
	if err != nil {
		d.showError(w, r, err)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = w.Write([]byte(row)) // fails only if the client disconnected
}

// showError sends an error as a page, of which a dialog shows the text. Callers without the necessary role can sign in with a
// token, which has priority over their client certificate.
func (d *Dashboard) showError(w http.ResponseWriter, r *http.Request, err error) {
	e := api.ToError(err)
	d.send(w, r, e.Status, "error", struct {
		Assets, Text string
		SignIn       bool
	}{assetsVersion, words.Sentence(e.Detail), e.Status == http.StatusForbidden && r.TLS != nil})
}

// send renders a template, compressed if the browser accepts that.
func (d *Dashboard) send(w http.ResponseWriter, r *http.Request, status int, name string, data any) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Vary", "Accept-Encoding")
	var err error
	public := name == "login" || name == "error" // anyone can request them: no compressor of 1 MB, and no line in the log
	if !public && strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Header().Set("Content-Encoding", "gzip")
		w.WriteHeader(status)
		z := gzip.NewWriter(w)
		err = errors.Join(templates.ExecuteTemplate(z, name, data), z.Close())
	} else {
		w.WriteHeader(status)
		err = templates.ExecuteTemplate(w, name, data)
	}
	if err != nil && !public && r.Context().Err() == nil {
		d.log.Warn("dashboard page was not sent", "page", r.URL.Path, "error", err)
	}
}

// explain renders the reasons for the answers of a service.
func (d *Dashboard) explain(ctx context.Context, role api.Role, service string) (template.HTML, error) {
	status, err := d.backend.Status(ctx)
	if err != nil {
		return "", err
	}
	for _, svc := range status.Summary.Services {
		if string(svc.Service) != service {
			continue
		}
		list := make([]policy.Explanation, len(svc.Names))
		for i, name := range svc.Names {
			list[i], err = d.backend.Explain(ctx, policy.Query{Name: api.Canonical(name)})
			if err != nil {
				return "", err
			}
		}
		return renderExplanation(&state{Status: status, role: role}, svc, list)
	}
	return "", api.ErrNotFound.Errorf("there is no service %s", service)
}

// showLogin sends the form for a token. problem is the reason why the last token was rejected; "" if there was none.
func (d *Dashboard) showLogin(w http.ResponseWriter, r *http.Request, status int, problem string) {
	d.send(w, r, status, "login", struct{ Assets, Problem string }{assetsVersion, problem})
}

// maxSignIn limits the form with the token, which anyone can send, in bytes.
const maxSignIn = 4 << 10

// signIn starts a session.
func (d *Dashboard) signIn(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxSignIn)
	if err := d.server.SignIn(w, r, r.PostFormValue("token")); err != nil {
		e := api.ToError(err)
		d.showLogin(w, r, e.Status, words.Sentence(e.Detail))
		return
	}
	http.Redirect(w, r, "/", http.StatusSeeOther)
}

// signOut ends the session of this browser. Its event streams end before their next message.
func (d *Dashboard) signOut(w http.ResponseWriter, r *http.Request) {
	d.server.SignOut(w, r)
	http.Redirect(w, r, "/login", http.StatusSeeOther)
}
