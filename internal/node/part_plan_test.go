package node

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
)

// A node without the role plan shows the checks of the others.
func TestNewestChecks(t *testing.T) {
	noon := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	got := newestChecks([]plan.Overview{{Name: "to-remote"}, {Name: "own", Checked: noon}}, []section[[]plan.Overview]{
		{Node: "a", Value: []plan.Overview{{Name: "to-remote", Checked: noon, Obstacles: []words.Message{{Text: "old"}}}, {Name: "removed", Checked: noon}}},
		{Node: "b", Value: []plan.Overview{{Name: "to-remote", Checked: noon.Add(time.Minute), Obstacles: []words.Message{{Text: "no replica"}}}, {Name: "own"}}},
	})
	want := []plan.Overview{{Name: "to-remote", Checked: noon.Add(time.Minute), Obstacles: []words.Message{{Text: "no replica"}}}, {Name: "own", Checked: noon}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
