package replication

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestBadSource damages a source after its first copy. Nothing may be overwritten or deleted, and the status names the cause.
func TestBadSource(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	for reason, c := range map[string]struct {
		condition Condition
		damage    func(t *testing.T, source *Settings, root string)
	}{
		"wrong credentials": {Failing, func(t *testing.T, source *Settings, _ string) {
			source.S3.CredentialsFile = filepath.Join(t.TempDir(), "credentials")
			if err := os.WriteFile(source.S3.CredentialsFile, []byte("nobody secret"), 0o600); err != nil {
				t.Fatal(err)
			}
		}},
		"connection refused": {Failing, func(_ *testing.T, source *Settings, _ string) { source.S3.Endpoint = "http://127.0.0.1:1" }},
		"unexpected EOF":     {Failing, func(t *testing.T, source *Settings, _ string) { source.S3.Endpoint = server.Unreliable(t, 3000) }}, // within the listing
		"the bucket does not exist": {Failing, func(t *testing.T, _ *Settings, root string) {
			if err := os.Rename(root, root+"-renamed"); err != nil {
				t.Fatal(err)
			}
		}},
		"source is empty, nothing deleted": {Blocked, func(t *testing.T, _ *Settings, root string) {
			if err := os.RemoveAll(filepath.Join(root, "photos")); err != nil {
				t.Fatal(err)
			}
		}},
		"54 of 60 objects would be overwritten or deleted, more than max_change 20%": {Blocked, func(t *testing.T, source *Settings, _ string) {
			putAll(t, *source, 54, "encrypted by ransomware")
		}},
	} {
		t.Run(strings.ReplaceAll(reason, "%", ""), func(t *testing.T) {
			b := newBench(t)
			cfg := b.cfg
			cfg.Node = "a"
			source := &cfg.Datasets[0].Source.Settings
			*source = Settings{S3: server.Settings(t, "source")}
			putAll(t, *source, 60, "good")
			before := contents(t, objects.Place{Store: openLocation(t, *source).Store})

			r := New(cfg, b.cluster.of("a"), slog.New(slog.DiscardHandler))
			ctx, stop := context.WithCancel(t.Context())
			done := make(chan error)
			go func() { done <- r.Run(ctx) }()
			defer func() {
				stop()
				<-done
			}()
			runNow(t, r, 1)
			damaged := cfg
			damaged.Datasets = []Dataset{cfg.Datasets[0]}
			c.damage(t, &damaged.Datasets[0].Source.Settings, filepath.Join(server.Dir, source.S3.Bucket))
			r.Reconfigure(damaged)
			if s := runNow(t, r, 2); s.Condition != c.condition || !strings.Contains(s.Reason, reason) {
				t.Errorf("%s: %s", s.Condition, s.Reason)
			}
			if diff := cmp.Diff(before, contents(t, objects.Place{Store: b.target})); diff != "" {
				t.Errorf("the copy changed (-before +after):\n%s", diff)
			}
		})
	}
}

func openLocation(t *testing.T, s Settings) objects.Place {
	t.Helper()
	at, err := Location{Settings: s}.Open()
	if err != nil {
		t.Fatal(err)
	}
	return at
}

func putAll(t *testing.T, to Settings, count int, text string) {
	t.Helper()
	at := openLocation(t, to)
	for i := range count {
		storetest.Put(t, at.Store, fmt.Sprintf("photos/%02d", i), text)
	}
}

// runNow orders a run with this number, and returns the state after its end.
func runNow(t *testing.T, r *Replicator, number uint64) Status {
	t.Helper()
	return await(t, r, func(s Status) bool {
		if s.Done < number && s.Condition != Copying {
			_ = r.Order(t.Context(), "photos", "", func(o *Orders) { o.Run = number }) // fails while the job starts
		}
		return s.Done == number && s.Condition != Copying && s.Condition != Waiting
	})
}
