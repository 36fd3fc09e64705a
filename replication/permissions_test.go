package replication

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/store/storetest"
)

// refusing returns a bucket behind a proxy that answers the matching requests with an HTTP status.
func refusing(t *testing.T, server *storetest.Server, status int, matches func(*http.Request) bool) Settings {
	t.Helper()
	forward := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", strings.TrimPrefix(server.URL, "http://")
	}}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if matches(r) {
			w.WriteHeader(status)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	s := server.Settings(t, "")
	s.Endpoint = proxy.URL
	return Settings{S3: s}
}

// TestSourceLimitedToFolder overwrites a copy with credentials that only allow the dataset's folder.
func TestSourceLimitedToFolder(t *testing.T) {
	server := storetest.StartServer(t)
	b := newBench(t)
	source := &b.cfg.Datasets[0].Source
	source.Prefix = "photos/"
	source.Settings = refusing(t, server, http.StatusForbidden, func(r *http.Request) bool {
		return !strings.Contains(r.URL.Path+r.URL.Query().Get("prefix"), "photos/")
	})
	storetest.Put(t, server.Bucket(t, ""), "photos/a", "new")
	storetest.Put(t, b.target, "a", "old")
	r, stop := b.node(t, "a")
	defer stop()
	if s := await(t, r, hasResult); s.Condition != InSync || storetest.Content(t, b.target, "a") != "new" {
		t.Errorf("%s: %s", s.Condition, s.Reason)
	}
}

func hasResult(s Status) bool { return s.Condition == InSync || !s.Troubled.IsZero() }
