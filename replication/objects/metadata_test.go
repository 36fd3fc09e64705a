package objects

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// direction is a source and a target, with the state that lasts from one run to the next.
type direction struct {
	from, to Ledger
	follows  bool      // the dataset follows a service
	since    time.Time // see Options.Since
	findings Findings
}

// newDirection returns the direction from a new bucket a to a new bucket b.
func newDirection(t *testing.T, server *storetest.Server, follows bool) *direction {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	ledger := func(name string) Ledger {
		return Ledger{
			Dataset: "photos", Name: name, Store: server.Bucket(t, "site-"+name),
			Sign:   func(message []byte) (string, []byte) { return "n1", ed25519.Sign(private, message) },
			Verify: func(_ string, message, signature []byte) bool { return ed25519.Verify(public, message, signature) },
		}
	}
	return &direction{from: ledger("a"), to: ledger("b"), follows: follows}
}

// run runs a pass, which must succeed.
func (d *direction) run(t *testing.T, full bool) Result {
	t.Helper()
	source, features := Place{d.from.Store, "data/"}, store.Features{PlainETags: true}
	r := NewPass(Options{
		Dataset: "photos", From: source, To: Place{d.to.Store, "data/"}, Source: d.from.Name, Target: d.to.Name, Features: features,
		Since: d.since, Full: full, Deletes: true, MaxChange: 0.2, Trash: time.Hour, Confirm: func(context.Context) error { return nil },
		SpoolDir: t.TempDir(), Limiter: meter.NewLimiter(0), Progress: &meter.Progress{Started: time.Now()},
	})
	if d.follows {
		if err := r.Collect(t.Context(), d.from, d.to, false, func(bool) (Place, store.Features) { return source, features }); err != nil {
			t.Fatal(err)
		}
	}
	r.Begin(&d.findings, d.findings.History.Checked.IsZero(), false)
	result, err := r.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	r.Finish(&d.findings, nil)
	return result
}

// putHeader writes an object that always has the same content.
func putHeader(t *testing.T, at Ledger, key, name, value string) {
	t.Helper()
	w := store.Write{Key: "data/" + key, Body: strings.NewReader("x"), Size: 1, Header: map[string]string{name: value}}
	if _, err := at.Store.Put(t.Context(), w); err != nil {
		t.Fatal(err)
	}
}

// TestMetadataAcrossAMove changes metadata at the source, and then at the former source. Runs must come to rest in
// between, although the target drops the redirect from each copy.
func TestMetadataAcrossAMove(t *testing.T) {
	tier.System(t)
	const name, redirect = "X-Amz-Meta-Key", "X-Amz-Website-Redirect-Location"
	server := storetest.StartServer(t)
	for _, follows := range []bool{false, true} {
		t.Run(fmt.Sprint("follows=", follows), func(t *testing.T) {
			t.Parallel()
			d := newDirection(t, server, follows)
			d.to.Store = withoutRedirects{d.to.Store}
			putHeader(t, d.from, "a", name, "first")
			d.run(t, false)
			putHeader(t, d.from, "a", name, "second")
			putHeader(t, d.from, "page", redirect, "/new.html")
			d.run(t, false)
			if found := stat(t, Place{d.to.Store, "data/"}, "a").Header[name]; found != "second" {
				t.Errorf("found %q at the target, expected the second value", found)
			}
			copied := time.Now()
			time.Sleep(clockError + time.Second) // listings can have whole seconds
			// This run may copy the page again, which is about as old as the last run.
			d.run(t, false)
			if result := d.run(t, false); result.Copied > 0 || result.Warning != "" {
				t.Errorf("found %+v, expected a run without a copy or a warning", result)
			}

			putHeader(t, d.from, "a", name, "late")
			d = &direction{from: d.to, to: d.from, follows: follows, since: copied}
			d.run(t, false)
			result := d.run(t, true)
			if kept := d.findings.Conflicts; follows && (kept == nil || kept.Count != 1) {
				t.Errorf("found the conflicts %+v, expected the late change", kept)
			}
			if !follows && !strings.Contains(result.Warning, "metadata") {
				t.Errorf("found the warning %q, expected one of the late change", result.Warning)
			}
			if result := d.run(t, true); result.Copied > 0 {
				t.Errorf("found %+v, expected a run without a copy", result)
			}
		})
	}
}

// withoutRedirects is a target that drops a header as SeaweedFS does. As a source, that server never has the header.
type withoutRedirects struct{ store.Store }

func (s withoutRedirects) Put(ctx context.Context, w store.Write) (store.Object, error) {
	delete(w.Header, "X-Amz-Website-Redirect-Location")
	return s.Store.Put(ctx, w)
}
