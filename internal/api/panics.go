package api

import (
	"context"
	"net/http"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// catchPanics answers a request with an error if its handler, or a goroutine of that handler, panics.
func (s *Server) catchPanics(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		aborted := false
		ok := s.requests.Call(r.Context(), func(ctx context.Context) {
			defer func() {
				p := recover()
				if aborted = p == http.ErrAbortHandler; p != nil && !aborted {
					panic(p)
				}
			}()
			next.ServeHTTP(w, r.WithContext(ctx))
		})
		if aborted {
			panic(http.ErrAbortHandler) // no bug: the handler breaks the connection on purpose
		}
		if !ok {
			writeError(w, newError(http.StatusInternalServerError, "internal error: the request may be partially applied; see the node's log"))
		}
	})
}

// Panics returns the panics of requests, including those of the dashboard.
func (s *Server) Panics() supervise.Panics { return s.requests.Panics() }
