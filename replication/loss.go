package replication

import (
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Loss returns the changes that a failover to the target loses. failed is the time since which the
// services at the source fail their checks, or zero if they work.
func (s Status) Loss(failed, now time.Time) policy.Loss {
	loss := policy.Loss{Object: s.Dataset}
	switch behind, known := s.RPO(now); {
	case !known:
		loss.Condition = policy.LossNeverCopied
	case failed.IsZero():
		loss.Condition = policy.LossServicesWork
		return loss.Behind(s.CompleteTo, behind, s.Goal)
	default:
		return policy.LossBetween(s.Dataset, s.CompleteTo, failed, s.Goal)
	}
	return loss
}
