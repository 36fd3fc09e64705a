package objects

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestKnowledgeFromTheFuture(t *testing.T) {
	tomorrow := time.Now().AddDate(0, 0, 1)
	k := knowledge{Stores: map[string]writes{"a": {tomorrow, tomorrow}}}.withoutFuture()
	if k.has("b", version{store: "a", id: "1", visible: time.Now().Add(-time.Hour)}) || !k.inUse("a") {
		t.Errorf("found %+v, expected that all files of a are collected", k)
	}
}

func TestFieldsOfReleases(t *testing.T) {
	testkit.KeepsFields(t, map[string]any{"knowledge": knowledge{}})
}
