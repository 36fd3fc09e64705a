package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/scloudstack/pharos/safeguard/admit"
)

// router is a ServeMux that lists its patterns.
type router struct {
	http.ServeMux
	patterns []string
}

func (m *router) Handle(pattern string, h http.Handler) {
	m.patterns = append(m.patterns, pattern)
	m.ServeMux.Handle(pattern, h)
}

func (m *router) HandleFunc(pattern string, h func(http.ResponseWriter, *http.Request)) {
	m.Handle(pattern, http.HandlerFunc(h))
}

// Routes returns the method and path of everything that the server offers. docs/roles.md must list each with its role.
func (s *Server) Routes() []string { return slices.Clone(s.mux.patterns) }

// newMux returns the operations of the API, health and metrics.
func newMux(b Backend, log *slog.Logger, gatherer prometheus.Gatherer) *router {
	mux := &router{}
	newAPI(mux, b)
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "ok\n") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if r := b.Ready(); !r.Ready {
			http.Error(w, r.Why, http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "ready\n")
	})
	mux.Handle("GET /metrics", requireRole(Read, "metrics", promhttp.HandlerFor(gatherer, promhttp.HandlerOpts{
		ErrorLog:      slog.NewLogLogger(log.Handler(), slog.LevelWarn),
		ErrorHandling: promhttp.ContinueOnError, // a wrong metric must not hide the others
	})))
	mux.ServeMux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if allow := allowedMethods(mux, r); allow != "" {
			w.Header().Set("Allow", allow)
			writeError(w, newError(http.StatusMethodNotAllowed, "%s does not support %s: expected %s", r.URL.Path, r.Method, allow))
			return
		}
		writeError(w, newError(http.StatusNotFound, "unknown operation %s: see /openapi.yaml", operationOf(r)))
	})
	return mux
}

// allowedMethods returns the methods of the operations with this path.
func allowedMethods(mux *router, r *http.Request) string {
	var all []string
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		other := r.Clone(r.Context())
		other.Method = method
		if _, pattern := mux.Handler(other); strings.HasPrefix(pattern, method+" ") {
			all = append(all, method)
		}
	}
	return strings.Join(all, ", ")
}

// serve identifies the caller and logs each request that changes something, failed requests as
// warnings.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	identify := func() context.Context { return s.credentials.Load().identify(r) }
	r = r.WithContext(context.WithValue(s.authenticate(r), againKey{}, identify))
	caller, _ := CallerOf(r.Context()) // without a role after an error
	log := s.log
	if caller.Role > NoRole {
		admit.Authenticated(r.Context(), caller.Author)
	} else {
		log = s.anonymous
		chargeAnonymous(w, r)
	}
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		s.mux.ServeHTTP(w, r)
		return
	}
	started, rec := time.Now(), &statusRecorder{ResponseWriter: w, status: http.StatusOK}
	s.mux.ServeHTTP(rec, r)
	level := slog.LevelDebug // the node logs successful changes
	if rec.status >= http.StatusBadRequest {
		level = slog.LevelWarn
	}
	log.Log(r.Context(), level, "api request", "author", cmp.Or(caller.Author, "unknown"), "operation", operationOf(r),
		"status", rec.status, "took", time.Since(started).Round(time.Microsecond))
}

// operationOf returns the method and path of a request for messages, with a limited length.
func operationOf(r *http.Request) string { return fmt.Sprintf("%.20s %.300s", r.Method, r.URL.Path) }

// denyCrossOrigin rejects a change that a page of another host requested, with the cookie or certificate of its reader.
func (s *Server) denyCrossOrigin(w http.ResponseWriter, r *http.Request) {
	chargeAnonymous(w, r)
	s.anonymous.Warn("request of a page of another host was rejected", "operation", operationOf(r), "origin", fmt.Sprintf("%.200s", r.Header.Get("Origin")))
	writeError(w, newError(http.StatusForbidden, "the request comes from a page of another host: %s", r.Header.Get("Origin")))
}

// requireRole protects a handler that is not an operation of the API.
func requireRole(role Role, subject string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, err := CallerOf(r.Context())
		if err == nil {
			err = c.Authorize(role, subject)
		}
		if err != nil {
			writeError(w, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// writeError sends an error as problem details.
func writeError(w http.ResponseWriter, err error) {
	e := ToError(err)
	if e.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="pharos"`)
	}
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(e.Status)
	_ = json.NewEncoder(w).Encode(e) // fails only if the client disconnected
}

// statusRecorder records the status of the response.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

func (r *statusRecorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

// Unwrap lets http.ResponseController reach the connection.
func (r *statusRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
