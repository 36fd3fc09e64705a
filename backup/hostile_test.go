package backup

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kopia/kopia/repo/format"

	"github.com/scloudstack/pharos/store"
)

// TestHostileStoreCannotExchangeDatasets has the recovery points of a dataset in the folder of another dataset.
func TestHostileStoreCannotExchangeDatasets(t *testing.T) {
	b := newBench(t)
	if err := os.WriteFile(filepath.Join(b.source, "base.tar"), []byte("evil"), 0o600); err != nil {
		t.Fatal(err)
	}
	b.options.Dataset = "uploads"
	r := b.open()
	b.backup(r, false)
	r.options.Dataset = "orders"
	_, listing := r.ReadablePoints(t.Context(), func(error) {})
	_, backup := r.Backup(t.Context(), Source{}, false, &counts{})
	for _, err := range []error{listing, backup, r.Expire(t.Context(), Retention{})} {
		if err == nil || !strings.Contains(err.Error(), "found recovery points of the dataset uploads, expected orders") {
			t.Errorf("found %v", err)
		}
	}
}

// endless is a store whose objects never end.
type endless struct{ store.Store }

func (e endless) Open(context.Context, string, store.Range) (io.ReadCloser, store.Object, error) {
	return io.NopCloser(e), store.Object{}, nil
}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func TestEndlessObjectIsCut(t *testing.T) {
	s := &storage{store: endless{}}
	if text, err := s.readAll(t.Context(), format.KopiaRepositoryBlobID); err != nil || len(text) != 16<<20 {
		t.Errorf("found %d bytes, %v", len(text), err)
	}
}
