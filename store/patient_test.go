package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// bucketBehind returns a bucket whose server is a handler in memory.
func bucketBehind(t *testing.T, handler http.HandlerFunc) *bucket {
	keys := filepath.Join(t.TempDir(), "credentials")
	check(0, os.WriteFile(keys, []byte("access secret\n"), 0o600))
	l, web := newPipes(), &http.Server{Handler: handler}
	go func() { _ = web.Serve(l) }()
	b := check(OpenS3(S3{Endpoint: "http://127.0.0.1:1", Bucket: "vault", CredentialsFile: keys})).(*bucket)
	transport := b.skew.next.(metered).next.(watchdog).next.(*renewing).current.Load()
	transport.DialContext = l.dial
	t.Cleanup(func() {
		transport.CloseIdleConnections()
		_ = web.Close()
		time.Sleep(time.Second) // the server lingers after a request that it has not read
	})
	return b
}

// TestPatient sends requests to a server that answers late.
func TestPatient(t *testing.T) {
	u := Upload{Key: "key", ID: "1"}
	for name, tt := range map[string]struct {
		request  func(context.Context, Store) error
		answered bool
	}{
		"read": {func(ctx context.Context, s Store) error { return errorOf(s.Stat(ctx, "key")) }, false},
		"part": {func(ctx context.Context, s Store) error {
			return errorOf(s.PutPart(ctx, u, Part{Number: 1, Size: 1}, strings.NewReader("x")))
		}, false},
		"small copy": {func(ctx context.Context, s Store) error { return s.Copy(ctx, Object{Key: "other", Size: 1}, "key") }, false},
		"large copy": {func(ctx context.Context, s Store) error {
			return s.Copy(ctx, Object{Key: "other", Size: 1 << 30}, "key")
		}, true},
		"finish": {func(ctx context.Context, s Store) error {
			return errorOf(s.FinishUpload(ctx, u, []Part{{Number: 1, Size: 1 << 30}}, ""))
		}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			err := tt.request(t.Context(), bucketBehind(t, func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				select {
				case <-r.Context().Done():
				case <-time.After(50 * time.Minute):
					w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
					_, _ = fmt.Fprint(w, "<Result><Bucket>vault</Bucket></Result>")
				}
			}))
			if (err == nil) != tt.answered || err != nil && !errors.Is(err, ErrUnavailable) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

func errorOf[T any](_ T, err error) error { return err }
