package plan

import (
	"context"
	"fmt"

	"github.com/scloudstack/pharos/policy/words"
)

// protectStep copies the data from the target to the other sites.
type protectStep work

func (s protectStep) condition() string {
	if len(s.objects()) == 0 {
		return "nothing needs a copy"
	}
	return fmt.Sprintf("%s copied from %s", words.Join(s.objects(), ", "), s.run.To)
}

func (s protectStep) check(ctx context.Context) Condition {
	return join(s.condition(), ": ", s.checkEach(ctx))
}
