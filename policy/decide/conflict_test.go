package decide

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// However many orders conflict on one object, the status has a limited number of them.
func TestConflictIsBounded(t *testing.T) {
	s, now := trio(t)
	for i := range 200 {
		now = now.Add(time.Hour)
		var pair Merged
		for at, node := range []policy.NodeID{"edge-b", "edge-r"} {
			pair = append(pair, policy.Entry{
				Kind: policy.KindOverride, Key: "all", Author: "ann", Reason: fmt.Sprint("change ", i), Stamp: policy.Stamp{Wall: now.UnixMilli() + int64(at), Node: node},
				Value: encodeValue(policy.Override{Site: s.ix.sites[at].ID}),
			})
		}
		Step(s, pair, now)
	}
	list := s.Status(now).Conflicts
	if len(list) != maxConflicts || !strings.Contains(list[0].Loser, "change 0") || !strings.Contains(list[0].Winner, "change 0") {
		t.Errorf("found %d conflicts, the first is %+v", len(list), list[0])
	}
}

func TestOrderWithoutAReasonHasNoEmptyParentheses(t *testing.T) {
	clearing := policy.Entry{Kind: policy.KindOverride, Key: "all", Author: "ann", Deleted: true, Stamp: policy.Stamp{Node: "edge-a"}}
	if text := contender(clearing); strings.Contains(text, "(") || !strings.HasPrefix(text, "the clearing by ann on edge-a") {
		t.Errorf("found %q", text)
	}
}
