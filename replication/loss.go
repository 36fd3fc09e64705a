package replication

import (
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// LastComplete returns CompleteTo. After a service has moved, it returns the time of the last run in the former direction
// until there is one in the new direction.
func (s Status) LastComplete() time.Time {
	if !s.CompleteTo.IsZero() || len(s.Collected) == 0 || s.Target != s.Lease { // only that store is part of each run
		return s.CompleteTo
	}
	return slices.MinFunc(slices.Collect(maps.Values(s.Collected)), time.Time.Compare)
}

// Loss returns the changes that a failover to the target loses. failed is the time since which the
// services at the source fail their checks, or zero if they work.
func (s Status) Loss(failed, now time.Time) policy.Loss {
	loss := policy.Loss{Object: s.Dataset}
	s.CompleteTo = s.LastComplete()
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
