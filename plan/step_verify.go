package plan

import (
	"context"
	"fmt"

	"github.com/scloudstack/pharos/policy/words"
)

// verifyStep proves that the services work at the target, before clients are sent there.
type verifyStep work

func (s verifyStep) condition() string {
	return fmt.Sprintf("%s is healthy at %s", words.Join(s.plan.Services, ", "), s.run.To)
}

func (s verifyStep) check(ctx context.Context) Condition {
	var failed []string
	for _, service := range s.plan.Services {
		if err := s.cluster.CheckHealth(ctx, service, s.run.To); err != nil {
			failed = append(failed, fmt.Sprintf("%s at %s: %v", service, s.run.To, err))
		}
	}
	return join(s.condition(), ": ", append(s.checkEach(ctx), unmet(failed, "3 of 3 checks passed", "")))
}
