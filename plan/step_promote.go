package plan

import (
	"context"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy/words"
)

// promoteChange is the change of all resources in the step promote.
const promoteChange = "promote (no rollback from here on)"

// promoteStep makes the data at the target the original, which accepts writes.
type promoteStep work

func (s promoteStep) condition() string {
	if len(s.objects()) == 0 {
		return fmt.Sprintf("data at %s is not overwritten", s.run.To)
	}
	return fmt.Sprintf("%s accepts writes at %s", words.Join(s.objects(), ", "), s.run.To)
}

// check offers the change only if every resource is ready for it, because it can't be undone.
func (s promoteStep) check(ctx context.Context) Condition {
	parts := s.checkEach(ctx)
	c := join(s.condition(), ": ", parts)
	if slices.ContainsFunc(parts, func(p Condition) bool { return !p.Met && p.Change == "" && !p.awaitsOthers }) {
		c.Change = ""
	}
	return c
}
