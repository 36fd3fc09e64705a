package plan

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// verifyStep proves that the services work at the target, before clients are sent there.
type verifyStep work

func (s verifyStep) condition() string {
	return fmt.Sprintf("%s is healthy at %s", words.Join(s.plan.Services, ", "), s.run.To)
}

func (s verifyStep) check(ctx context.Context) Condition {
	var failed []string
	usable := !s.run.Planned() && s.waited(StepVerify, time.Now())
	for _, service := range s.plan.Services {
		if err := s.cluster.CheckHealth(ctx, service, s.run.To); err != nil {
			failed = append(failed, fmt.Sprintf("%s at %s: %v: see pharos status %[1]s", service, s.run.To, err))
			usable = usable && errors.Is(err, ErrPartlyHealthy)
		}
	}
	health := unmet(failed, "3 of 3 checks passed", "")
	if usable {
		health = health.tolerated()
	}
	return join(s.condition(), ": ", append(s.checkEach(ctx), health))
}
