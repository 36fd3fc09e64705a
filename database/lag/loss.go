package lag

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// Member returns the member at a site. Its lag is not measured if the database has no member there.
func (s Status) Member(site string) Member {
	if i := slices.IndexFunc(s.Members, func(m Member) bool { return m.Site == site }); i >= 0 {
		return s.Members[i]
	}
	return Member{Site: site, Role: database.Unknown, Reason: NotMeasured}
}

// Loss returns the changes that a failover to the member at a site would lose now.
func (s Status) Loss(to string, now time.Time) policy.Loss {
	loss := policy.Loss{Object: s.Database}
	primaries := s.Primaries()
	for _, site := range primaries {
		if site != to {
			loss.Sites = append(loss.Sites, policy.SiteID(site))
		}
	}
	var failed time.Time
	var answering []policy.SiteID
	for _, m := range s.Members {
		if m.Role == database.Primary && !m.Known() {
			if m.Since.After(failed) { // a replaced primary has failed earlier
				failed = m.Since
			}
			if database.Fault(m.Reason).Runs() && m.Site != to {
				answering = append(answering, policy.SiteID(m.Site))
			}
		}
	}
	switch isPrimary, complete := slices.Contains(primaries, to), s.Member(to).CompleteTo; {
	case isPrimary && len(loss.Sites) == 0:
		loss.Condition, loss.Known = policy.LossIsPrimary, true
	case isPrimary:
		loss.Condition = policy.LossDiverged
	case complete.IsZero():
		loss.Condition = policy.LossNeverMeasured
	case len(primaries) > 0:
		loss.Condition, loss.CrashUnsafe = policy.LossPrimaryWorks, s.CrashUnsafe
		behind := now.Sub(complete)
		if received := s.Member(to).Received; received != nil {
			behind = *received
		}
		return loss.Behind(complete, behind, s.RPO)
	case len(answering) > 0:
		loss.Condition, loss.Since, loss.Sites = policy.LossPrimaryAnswers, complete.UTC().Truncate(time.Second), answering
	case failed.IsZero():
		loss.Condition, loss.Since = policy.LossNoPrimary, complete.UTC().Truncate(time.Second)
	default:
		loss = policy.LossBetween(s.Database, complete, failed, s.RPO)
		loss.Synchronous = !s.Member(to).Synchronous.IsZero()
		loss.CrashUnsafe = s.CrashUnsafe
	}
	return loss
}
