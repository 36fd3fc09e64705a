package store_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestStalledRequestsAreRepeated stops one connection to an S3 server in the middle of each kind of request.
func TestStalledRequestsAreRepeated(t *testing.T) {
	tier.Soak(t, 40*time.Second)
	server := storetest.StartServer(t)
	large := make([]byte, 20<<20) // more than the buffers of sockets take
	_, _ = rand.NewChaCha8([32]byte{}).Read(large)
	direct := server.Bucket(t, "")
	storetest.Put(t, direct, "in/large", string(large))
	stored, err := direct.Stat(t.Context(), "in/large")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	var all sync.WaitGroup
	defer all.Wait()
	stalled := func(name, marker string, after int, request func(store.Store) error) {
		proxy := testkit.StartHangingProxy(t, strings.TrimPrefix(server.URL, "http://"))
		proxy.HangOnce(marker, after)
		s := store.WithRetries(bucketAt(t, server, "http://"+proxy.Address))
		all.Go(func() {
			if err := request(s); err != nil || proxy.Hung.Load() != 1 {
				t.Errorf("%s: found %v after %d stalls, expected success after 1", name, err, proxy.Hung.Load())
			}
		})
	}
	stalled("upload", "PUT /", 1<<20, func(s store.Store) error {
		_, err := s.Put(ctx, store.Write{Key: "out", Body: bytes.NewReader(large), Size: int64(len(large))})
		return err
	})
	stalled("download", "HTTP/1.1 200", 1<<20, func(s store.Store) error {
		body, _, err := s.Open(ctx, stored.Key, store.Range{})
		if err != nil {
			return err
		}
		defer func() { _ = body.Close() }()
		got, err := io.ReadAll(body)
		if err == nil && !bytes.Equal(got, large) {
			err = fmt.Errorf("%d other bytes", len(got))
		}
		return err
	})
	stalled("listing", "<Contents>", 0, func(s store.Store) error {
		var keys []string
		for o, err := range s.List(ctx, "in/", "") {
			if err != nil {
				return err
			}
			keys = append(keys, o.Key)
		}
		if len(keys) != 1 {
			return fmt.Errorf("the keys %q", keys)
		}
		return nil
	})
	stalled("headers", "HTTP/1.1 200", 0, func(s store.Store) error {
		_, err := s.Stat(ctx, stored.Key)
		return err
	})
	o, err := direct.Put(ctx, store.Write{Key: "small", Body: strings.NewReader("x"), Size: 1})
	if err != nil {
		t.Fatal(err)
	}
	stalled("copy", "X-Amz-Copy-Source", 0, func(s store.Store) error { return s.Copy(ctx, o, "copied") })
}

// TestSlowServerIsNoStall uploads to a server that takes a body slowly. The buffer of the
// socket must not hide that progress.
func TestSlowServerIsNoStall(t *testing.T) {
	tier.Soak(t, 80*time.Second)
	server := storetest.StartServer(t)
	pass := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", strings.TrimPrefix(server.URL, "http://")
	}}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body bytes.Buffer
		for err := error(nil); err == nil; time.Sleep(100 * time.Millisecond) {
			_, err = io.CopyN(&body, r.Body, 4<<10)
		}
		r.Body = io.NopCloser(&body)
		pass.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	const size = 3 << 20
	once := io.MultiReader(bytes.NewReader(make([]byte, size))) // it can't be sent again
	if _, err := bucketAt(t, server, proxy.URL).Put(t.Context(), store.Write{Key: "slow", Body: once, Size: size}); err != nil {
		t.Error(err)
	}
}

// bucketAt returns the bucket of the test behind a proxy.
func bucketAt(t *testing.T, server *storetest.Server, proxy string) store.Store {
	t.Helper()
	settings := server.Settings(t, "")
	settings.Endpoint = proxy
	s, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	return s
}
