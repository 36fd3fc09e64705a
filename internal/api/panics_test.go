package api

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

func TestPanicOfARequest(t *testing.T) {
	s := New(Config{}, &recorded{}, quiet(), prometheus.NewRegistry())
	s.Handle("GET /bug", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var g supervise.WaitGroup
		g.Go(r.Context(), func() { panic("bug") })
		g.Wait()
	}))
	w := httptest.NewRecorder()
	s.handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/bug", nil))
	if p := s.Panics(); w.Code != http.StatusInternalServerError || p.Count != 1 || p.Value != "bug" {
		t.Errorf("found status %d and %+v, want 500 and one panic", w.Code, p)
	}
}
