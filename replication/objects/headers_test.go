package objects

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestHeadersAreCopiedAsTheyAre copies objects from a bucket to a directory, and from there to another bucket.
func TestHeadersAreCopiedAsTheyAre(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	if keeps, err := store.KeepsRedirects(t.Context(), server.Bucket(t, "any")); keeps == storetest.IsSeaweedFS() || err != nil {
		t.Errorf("the server is said to keep redirects: %t, %v", keeps, err)
	}
	for _, tt := range []struct{ key, name, value string }{
		{"redirect", "X-Amz-Website-Redirect-Location", "/new.html"},
		{"date", "Expires", "Tue, 01 Jan 2030 00:00:00 GMT"},
		{"zero", "Expires", "0"},
		{"iso", "Expires", "2030-01-01T00:00:00Z"},
		{"encoded", "X-Amz-Meta-Name", "=?UTF-8?B?R3LDvMOfZQ==?="},
		{"newline", "X-Amz-Meta-Name", "=?UTF-8?Q?a=0Ab?="},
	} {
		invalidDate := tt.name == "Expires" && !strings.HasSuffix(tt.value, "GMT")
		if storetest.IsSeaweedFS() && (invalidDate || tt.key == "redirect") {
			continue // it can't store them
		}
		t.Run(tt.key, func(t *testing.T) {
			source, target := Place{server.Bucket(t, "source"), ""}, Place{server.Bucket(t, "target"), ""}
			between := Place{storetest.OpenTree(t, t.TempDir()), ""}
			w := store.Write{Key: tt.key, Body: strings.NewReader("x"), Size: 1, Header: map[string]string{tt.name: tt.value}}
			if _, err := source.Store.Put(t.Context(), w); err != nil {
				t.Fatal(err)
			}
			if found := stat(t, source, tt.key).Header[tt.name]; found != tt.value {
				t.Fatalf("found %q at the source, expected %q", found, tt.value)
			}
			for _, way := range [][2]Place{{source, between}, {between, target}} {
				if err := pass(t, way[0], way[1], nil); err != nil {
					t.Fatal(err)
				}
				if found := stat(t, way[1], tt.key).Header[tt.name]; found != tt.value {
					t.Errorf("found %q in %s, expected %q", found, way[1], tt.value)
				}
			}
		})
	}
}

// TestChangeOfMetadataAlone writes an object again with its content, so that it keeps its size and its ETag.
func TestChangeOfMetadataAlone(t *testing.T) {
	tier.System(t)
	server := storetest.StartServer(t)
	const name = "X-Amz-Meta-Key"
	write := func(t *testing.T, at Place, value string) {
		t.Helper()
		w := store.Write{Key: "a", Body: strings.NewReader("x"), Size: 1, Header: map[string]string{name: value}}
		if _, err := at.Store.Put(t.Context(), w); err != nil {
			t.Fatal(err)
		}
	}
	run := func(history TargetHistory) func(*testing.T, Place, Place) error {
		return func(t *testing.T, source, target Place) error {
			return pass(t, source, target, func(r *Pass) { r.history = history })
		}
	}
	restore := func(overwrite bool) func(*testing.T, Place, Place) error {
		return func(t *testing.T, source, target Place) error {
			_, err := Restore(t.Context(), target, source, "", overwrite, &meter.Progress{Started: time.Now()})
			return err
		}
	}
	before, after := time.Now().Add(-time.Minute), time.Now().Add(time.Hour)
	for _, tt := range []struct {
		name           string
		action         func(t *testing.T, source, target Place) error
		source, target string // the values afterwards
	}{
		{"run", run(TargetHistory{Checked: before}), "new", "new"},
		{"run after an interrupted first run", run(TargetHistory{Since: before}), "new", "new"},
		{"run that leaves older objects to the full run", run(TargetHistory{Checked: after}), "new", "old"},
		{"restore", restore(false), "new", "old"},
		{"restore that overwrites", restore(true), "old", "old"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			source, target := Place{server.Bucket(t, "source"), ""}, Place{server.Bucket(t, "target"), ""}
			write(t, source, "old")
			if err := pass(t, source, target, nil); err != nil {
				t.Fatal(err)
			}
			write(t, source, "new")
			if err := tt.action(t, source, target); err != nil {
				t.Fatal(err)
			}
			atSource, atTarget := stat(t, source, "a").Header[name], stat(t, target, "a").Header[name]
			if atSource != tt.source || atTarget != tt.target {
				t.Errorf("found %q at the source and %q at the target, expected %q and %q", atSource, atTarget, tt.source, tt.target)
			}
		})
	}
}
