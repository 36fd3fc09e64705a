package replication

import (
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Loss returns the changes that a failover to the target loses. failed is the time since which no
// application writes to the source, or zero if they still do.
func (s Status) Loss(failed time.Time) policy.Loss {
	loss := policy.Loss{Object: s.Dataset}
	switch {
	case s.CompleteTo.IsZero():
		loss.Condition = policy.LossNeverCopied
	case failed.IsZero():
		loss.Condition = policy.LossServicesWork
	case s.CompleteTo.Before(failed):
		return policy.LossBetween(s.Dataset, s.CompleteTo, failed, s.Goal)
	default:
		loss.Condition, loss.Known, loss.Since = policy.LossCopyComplete, true, failed.UTC().Truncate(time.Second)
	}
	return loss
}
