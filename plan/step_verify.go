package plan

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// maxParallel limits the services or load balancers that a step checks at the same time. Writes may be
// blocked meanwhile, so the durations of the checks must not add up.
const maxParallel = 64

// verifyStep proves that the services work at the target, before clients are sent there.
type verifyStep work

func (s verifyStep) condition() string {
	if len(s.plan.Services) == 0 {
		return fmt.Sprintf("%s runs at %s", s.run.Objects(), s.run.To)
	}
	return fmt.Sprintf("%s %s healthy at %s", NameServices(s.plan.Services), words.Plural(len(s.plan.Services), "is", "are"), s.run.To)
}

func (s verifyStep) check(ctx context.Context) Condition {
	if len(s.plan.Services) == 0 {
		return join(s.condition(), ": ", s.checkEach(ctx))
	}
	var failed []words.Message
	usable := !s.run.Planned() && s.waited(StepVerify, time.Now())
	errs := supervise.Map(ctx, maxParallel, s.plan.Services, func(id policy.ServiceID) error { return s.cluster.CheckHealth(ctx, id, s.run.To) })
	for i, err := range errs {
		if err != nil {
			id := s.plan.Services[i]
			failed = append(failed, words.Message{Text: fmt.Sprintf("%s at %s: %v", id, s.run.To, err), Remedy: s.remedy(id)})
			usable = usable && errors.Is(err, ErrPartlyHealthy)
		}
	}
	health := unmet(abridge(failed), "3 of 3 checks passed", "")
	if usable {
		health = health.tolerated()
	}
	return join(s.condition(), ": ", append(s.checkEach(ctx), health))
}

// remedy returns the next step for a service that fails at the target.
func (s verifyStep) remedy(id policy.ServiceID) string {
	status := "see pharos status " + string(id)
	if s.run.startSkipped() { // the application may have exited without its database
		return "the step start was skipped, so start the application now if it does not run, and " + status
	}
	return status
}
