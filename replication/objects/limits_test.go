package objects

import (
	"bytes"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// behind returns a bucket of a server behind a proxy that refuses some requests.
func behind(t *testing.T, server *storetest.Server, word string, refuse func(*http.Request) (int, string)) Place {
	t.Helper()
	settings := server.Settings(t, word)
	settings.Endpoint = server.Refusing(t, refuse)
	s, err := store.OpenS3(settings)
	if err != nil {
		t.Fatal(err)
	}
	return Place{s, ""}
}

// TestRulesOfAWS has the refusals that only AWS has, in front of another server.
func TestRulesOfAWS(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	source, large := Place{storetest.OpenTree(t, t.TempDir()), ""}, bytes.Repeat([]byte("large"), 4<<20)
	storetest.Upload(t, source.Store, "large", large, 2<<20, 2<<20, 2<<20, 2<<20, 2<<20, 2<<20, 2<<20, 2<<20, 2<<20, 2<<20) // too small for S3
	isPart := func(r *http.Request) bool { return r.Method == http.MethodPut && r.URL.Query().Has("partNumber") }
	t.Run("default retention", func(t *testing.T) {
		target := behind(t, server, "retention", func(r *http.Request) (int, string) {
			switch {
			case r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "":
				return http.StatusBadRequest, "InvalidRequest"
			case isPart(r) && r.URL.Query().Get("partNumber") == "1" && r.ContentLength < smallestPart:
				return http.StatusBadRequest, "EntityTooSmall"
			}
			return 0, ""
		})
		if err := pass(t, source, target, nil); err != nil || storetest.Content(t, target.Store, "large") != string(large) {
			t.Errorf("found %v, expected a copy", err)
		}
	})
	t.Run("rejected for good", func(t *testing.T) {
		var attempts atomic.Int64
		target := behind(t, server, "rejected", func(r *http.Request) (int, string) {
			if r.Method == http.MethodPost && r.URL.Query().Has("uploads") {
				attempts.Add(1)
				return http.StatusBadRequest, "MetadataTooLarge"
			}
			return 0, ""
		})
		if err := pass(t, source, target, nil); err == nil || !strings.Contains(err.Error(), "MetadataTooLarge") || attempts.Load() != 1 {
			t.Errorf("found %v after %d attempts, expected the reason after one", err, attempts.Load())
		}
	})
	t.Run("archive class", func(t *testing.T) {
		archive := behind(t, server, "archive", func(r *http.Request) (int, string) {
			if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, "/old") {
				return http.StatusForbidden, "InvalidObjectState"
			}
			return 0, ""
		})
		storetest.Put(t, archive.Store, "old", "text")
		if err := pass(t, archive, Place{storetest.OpenTree(t, t.TempDir()), ""}, nil); err == nil || !strings.Contains(err.Error(), "read old: the object is in an archive class") {
			t.Errorf("found %v", err)
		}
	})
}

// TestOverloadedTarget copies to a server that refuses all requests for some seconds, and then a third of them.
func TestOverloadedTarget(t *testing.T) {
	tier.System(t)
	t.Parallel()
	server, source := storetest.StartServer(t), Place{storetest.OpenTree(t, t.TempDir()), ""}
	const count = 30
	for i := range count {
		storetest.Put(t, source.Store, strconv.Itoa(i), strings.Repeat("x", i<<12))
	}
	for name, code := range map[string]string{"slow-down": "SlowDown", "busy": ""} {
		var until atomic.Pointer[time.Time]
		target := behind(t, server, name, func(*http.Request) (int, string) {
			if end := until.Load(); end != nil && (time.Now().Before(*end) || rand.IntN(3) == 0) {
				return http.StatusServiceUnavailable, code
			}
			return 0, ""
		})
		storetest.Keys(t, target.Store, "")
		until.Store(new(time.Now().Add(4 * time.Second)))
		err := pass(t, source, target, nil)
		until.Store(nil)
		if err != nil || len(storetest.Keys(t, target.Store, "")) != count {
			t.Errorf("%s: found %v, expected all copies", name, err)
		}
	}
}
