package store_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestRetries reads an object over connections that break, and restarts the server during other requests.
func TestRetries(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	settings := server.Settings(t, "")
	settings.Endpoint = server.Unreliable(t, 1<<20)
	open := func() store.Store {
		s, err := store.OpenS3(settings)
		if err != nil {
			t.Fatal(err)
		}
		return store.WithRetries(s)
	}
	s := open()
	want := make([]byte, 5<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want)
	storetest.Put(t, s, "large", string(want))
	for r, want := range map[store.Range][]byte{{}: want, {Offset: 1e6}: want[1e6:], {Offset: 1e6, Length: 3e6}: want[1e6:4e6]} {
		body, _, err := s.Open(t.Context(), "large", r)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%v: read %d bytes, %v", r, len(got), err)
		}
		_ = body.Close()
	}

	server.Kill()
	start := time.Now()
	if _, err := open().Stat(t.Context(), "large"); err == nil {
		t.Error("a request without a server succeeded")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := s.Stat(ctx, "large"); err == nil {
		t.Error("a canceled request succeeded")
	}
	if took := time.Since(start); took > time.Minute {
		t.Errorf("errors of an unreachable store and of a canceled request took %v", took)
	}
	listed, written := make(chan error, 1), make(chan error, 1)
	go func() {
		var all error
		for _, err := range s.List(t.Context(), "", "") {
			all = errors.Join(all, err)
		}
		listed <- all
	}()
	go func() {
		_, err := s.Put(t.Context(), store.Write{Key: "small", Body: bytes.NewReader(want[:10]), Size: 10})
		written <- err
	}()
	time.Sleep(2 * time.Second) // longer than the retries of each request
	server.Restart(t)
	if err := errors.Join(<-listed, <-written); err != nil {
		t.Error(err)
	}
	if _, err := s.Stat(t.Context(), "absent"); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("got %v, want %v", err, store.ErrNotFound)
	}
	if _, _, err := s.Open(t.Context(), "large", store.Range{Offset: 6 << 20, Length: 1}); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("behind the end: got %v, want %v", err, store.ErrNotFound)
	}
}
