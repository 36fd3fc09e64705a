package plan

import (
	"context"
	"errors"
	"fmt"

	"github.com/scloudstack/pharos/policy/words"
)

// protectStep copies the data from the target to the other sites.
type protectStep work

func (s protectStep) condition() string {
	if len(s.objects()) == 0 {
		return "nothing needs a copy"
	}
	if len(s.run.Elsewhere) > 0 { // files follow their service
		return words.Join(s.objects(), ", ") + " copied"
	}
	return fmt.Sprintf("%s copied from %s", words.Join(s.objects(), ", "), s.run.To)
}

func (s protectStep) check(ctx context.Context) Condition {
	return join(s.condition(), ": ", s.checkEach(ctx))
}

// apply continues after an error, because the copies of the resources do not depend on each other.
func (s protectStep) apply(ctx context.Context) (failed error) {
	for _, a := range s.actions {
		failed = errors.Join(failed, actions{a}.apply(ctx))
	}
	return failed
}
