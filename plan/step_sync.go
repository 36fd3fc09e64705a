package plan

import (
	"context"
	"fmt"
	"slices"
)

// syncStep waits until the target has all data that exists.
type syncStep work

func (s syncStep) condition() string {
	if len(s.run.Restores) > 0 {
		return fmt.Sprintf("the restored data is ready at %s", s.run.To)
	}
	if !s.run.Planned() {
		return fmt.Sprintf("%s has all data that reached it", s.run.To)
	}
	return fmt.Sprintf("%s has all data", s.run.To)
}

func (s syncStep) check(ctx context.Context) Condition {
	parts := s.checkEach(ctx)
	if len(s.run.Restores) == 0 {
		return join(s.condition(), ": ", parts)
	}
	slices.Reverse(parts) // only restored data may follow the word "restored"
	return join("", "", parts)
}
