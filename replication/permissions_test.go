package replication

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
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
	tier.System(t)
	server := storetest.StartServer(t)
	b := newBench(t)
	source := &b.cfg.Datasets[0].Source
	source.Prefix = "photos/"
	source.Settings = refusing(t, server, http.StatusForbidden, func(r *http.Request) bool {
		return !strings.Contains(r.URL.Path+r.URL.Query().Get("prefix"), "photos/")
	})
	storetest.Put(t, server.Bucket(t, ""), "photos/a", "new")
	former := storetest.OpenDir(t, t.TempDir())
	storetest.Put(t, former, "a", "old")
	pass(t, objects.Place{Store: former}, objects.Place{Store: b.target})
	r, stop := b.node(t, "a")
	defer stop()
	if s := await(t, r, hasResult); s.Condition != InSync || storetest.Content(t, b.target, "a") != "new" {
		t.Errorf("%s: %s", s.Condition, s.Reason)
	}
}

func hasResult(s Status) bool { return s.Condition == InSync || !s.Troubled.IsZero() }

// TestLimitedTarget copies to targets that refuse optional requests.
func TestLimitedTarget(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	for status, matches := range map[int]func(*http.Request) bool{
		http.StatusForbidden: func(r *http.Request) bool { return r.URL.Query().Has("versioning") },
		http.StatusNotImplemented: func(r *http.Request) bool {
			return r.Method == http.MethodPost && r.Header.Get("If-None-Match") != ""
		},
	} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			b := newBench(t)
			b.cfg.Datasets[0].Targets[0].Settings = refusing(t, server, status, matches)
			storetest.Upload(t, b.source, "large", make([]byte, 5<<20), 5<<20)
			r, stop := b.node(t, "a")
			defer stop()
			if s := await(t, r, hasResult); s.Condition != InSync || s.Features.Versioning {
				t.Errorf("%s: %s (%s)", s.Condition, s.Reason, s.Features)
			}
		})
	}
}

func TestFailedCheckLeavesNoObject(t *testing.T) {
	tier.System(t)
	target := openLocation(t, refusing(t, storetest.StartServer(t), http.StatusForbidden, func(r *http.Request) bool {
		return r.URL.Query().Has("uploads")
	}))
	if _, err := store.Check(t.Context(), target.Store); err == nil {
		t.Error("a target without multipart uploads was accepted")
	}
	if keys := storetest.Keys(t, target.Store, store.Folder); len(keys) > 0 {
		t.Errorf("the target has %q", keys)
	}
}
