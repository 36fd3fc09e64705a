package plan

import (
	"context"
	"fmt"
)

// syncStep waits until the target has all data that exists.
type syncStep work

func (s syncStep) condition() string {
	if !s.run.Planned() {
		return fmt.Sprintf("%s has all data that reached it", s.run.To)
	}
	return fmt.Sprintf("%s has all data", s.run.To)
}

func (s syncStep) check(ctx context.Context) Condition {
	return join(s.condition(), ": ", s.checkEach(ctx))
}
