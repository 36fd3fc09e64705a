package objects

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestKnowledgeFromTheFuture(t *testing.T) {
	tomorrow := time.Now().AddDate(0, 0, 1)
	k := knowledge{Stores: map[string]writes{"a": {tomorrow, tomorrow}}}.withoutFuture()
	if k.has("b", version{store: "a", id: "1", visible: time.Now().Add(-time.Hour)}) || !k.inUse("a") {
		t.Errorf("found %+v, expected that all files of a are collected", k)
	}
}

// withoutStat is a store whose data must not be examined.
type withoutStat struct {
	store.Store
	t *testing.T
}

func (s withoutStat) Stat(ctx context.Context, key string) (store.Object, error) {
	if strings.HasPrefix(key, "data/") {
		s.t.Errorf("the listing has examined %s, which a complete run covers", key)
	}
	return s.Store.Stat(ctx, key)
}

// TestFormerSourcesCostNoKnowledge has a former source with a wrong clock, and one that no copy has reached. If the
// listing began with the oldest copies, it could end before the youngest.
func TestFormerSourcesCostNoKnowledge(t *testing.T) {
	dir, real := t.TempDir(), time.Now()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(real.Add(time.Hour))) // later than the times of files
		l := Ledger{
			Dataset: "photos", Name: "b", Store: withoutStat{storetest.OpenDir(t, dir), t},
			Sign:   func([]byte) (string, []byte) { return "n1", []byte("signed") },
			Verify: func(node string, _, _ []byte) bool { return node == "n1" },
		}
		putHeader(t, l, "old", "X-Amz-Meta-Key", "1")
		time.Sleep(time.Hour)
		copied := time.Now().UTC()
		if err := l.addKnowledge(t.Context(), knowledge{Stores: map[string]writes{"a": {copied, copied}}}); err != nil {
			t.Fatal(err)
		}

		sources := map[string]time.Time{"a": copied.AddDate(0, 0, 1), "r": copied}
		if err := l.NoteNewSource(t.Context(), "data/", "a", sources, copied); err != nil {
			t.Fatal(err)
		}
		k, _, err := l.readKnowledge(t.Context())
		if err != nil || !k.Stores["a"].Before.Equal(copied) || !k.inUse("r") {
			t.Errorf("found %+v and %v, expected all files of a before %s, and r in use", k, err, copied)
		}
	})
}

func TestFieldsOfReleases(t *testing.T) {
	testkit.KeepsFields(t, map[string]any{"knowledge": knowledge{}})
}
