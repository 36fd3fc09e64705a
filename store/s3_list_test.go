package store_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestListAfterFailure lists a bucket although the server refuses the second page at first.
func TestListAfterFailure(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	settings := server.Settings(t, "")
	var want []string
	for i := range 2100 { // S3 returns 1000 at a time
		want = append(want, fmt.Sprintf("k&%04d", i))
		if err := os.WriteFile(filepath.Join(server.Dir, settings.Bucket, want[i]), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	to, err := url.Parse(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	var requests atomic.Int32
	proxy := httputil.NewSingleHostReverseProxy(to)
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	proxy.Transport = transport
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == 2 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	defer front.Close()
	settings.Endpoint = front.URL
	s, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, storetest.Keys(t, s, "")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if n := requests.Load(); n != 4 {
		t.Errorf("%d requests, expected 3 pages and the failed one", n)
	}
}
