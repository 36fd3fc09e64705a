package backup

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/snapshot"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/store"
)

func TestFieldsOfReleases(t *testing.T) {
	testkit.KeepsFields(t, map[string]any{
		"note": note{}, "listing": listing{},
	})
}

func TestPointOfLaterRelease(t *testing.T) {
	b := newBench(t)
	b.put("a", []byte("a"))
	r := b.open()
	b.backup(r, false)
	points, err := r.Points(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	p := points[0]
	p.manifest.Description, p.Format = `{"later":true}`, machineFormat+1
	p.describe()
	if !strings.Contains(p.manifest.Description, `"later":true`) {
		t.Errorf("found the note %s, expected the later field", p.manifest.Description)
	}
	if err := r.write(t.Context(), func(ctx context.Context, w repo.DirectRepositoryWriter) error {
		return snapshot.UpdateSnapshot(ctx, w, p.manifest)
	}); err != nil {
		t.Fatal(err)
	}
	if err := b.open().Expire(t.Context(), Retention{Last: 1}); !errors.Is(err, store.ErrLaterRelease) {
		t.Errorf("found %v, expected a refusal", err)
	}
}
