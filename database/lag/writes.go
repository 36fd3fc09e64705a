package lag

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// WritesDelay is the time for which a fault must last. A single measurement can meet a slow
// commit, a closed connection or the middle of a promotion.
const WritesDelay = 2 * time.Second

// Writes returns whether the database accepts writes. s must be a result of Merge.
func (s Status) Writes(now time.Time) policy.Writes {
	w := s.writes()
	if w.Fail() && now.Sub(w.Since) < WritesDelay {
		return policy.Writes{State: policy.Writable, Sites: w.Sites}
	}
	return w
}

func (s Status) writes() policy.Writes {
	primaries := s.members(func(m Member) bool { return m.Role == database.Primary && m.Known() })
	open := slices.DeleteFunc(slices.Clone(primaries), func(m Member) bool { return s.primaryWrites(m).Fail() })
	switch {
	case len(open) == 1:
		return policy.Writes{State: policy.Writable, Sites: sitesOf(open)}
	case len(open) > 1:
		return policy.Writes{State: policy.CompetingPrimaries, Sites: sitesOf(open), Since: newest(open, func(m Member) time.Time { return m.Steady })}
	case len(primaries) == 0:
		return s.withoutPrimary()
	}
	// A fenced former primary is the least likely to be the member that clients use.
	w := s.primaryWrites(primaries[max(0, slices.IndexFunc(primaries, func(m Member) bool { return !m.ReadOnly }))])
	if w.State == policy.PrimaryReadOnly && !s.closed() { // a replica may have been promoted by hand
		w.State = policy.WritesUnknown
	}
	return w
}

// primaryWrites returns whether a primary whose state is known accepts writes.
func (s Status) primaryWrites(m Member) policy.Writes {
	w := policy.Writes{State: policy.Writable, Sites: sitesOf([]Member{m}), Since: m.Steady}
	switch {
	case m.ReadOnly:
		w.State = policy.PrimaryReadOnly
	case !m.Unconfirmed.IsZero() && s.SyncBlocksWrites:
		w.State, w.Since = policy.CommitsWait, m.Unconfirmed
	case m.Stalled && !m.Unconfirmed.IsZero():
		w.State = policy.CommitsWait
	case m.Stalled:
		w.State = policy.CommitsHang
	case !m.DiskFull.IsZero():
		w.State, w.Since = policy.DiskFull, m.DiskFull
	}
	return w
}

// withoutPrimary returns the state of writes if no member answers as a primary.
func (s Status) withoutPrimary() policy.Writes {
	missing := s.members(func(m Member) bool { return m.Role == database.Primary })
	if len(missing) == 0 {
		missing = s.members(func(m Member) bool { return m.Role != database.Replica && m.Reason != Idle })
	}
	replicas := s.members(func(m Member) bool { return m.Role == database.Replica && m.Error == "" && m.Reason != NotMeasured })
	orphaned := len(replicas) > 0 && !slices.ContainsFunc(replicas, func(m Member) bool { return m.Stopped == "" })
	w := policy.Writes{State: policy.WritesUnknown, Sites: sitesOf(missing)}
	// The network of a single node can be at fault. A second node or the replicas must agree.
	doubtful := func(m Member) bool { return m.silent.IsZero() || !m.witnessed && !orphaned }
	switch {
	case len(missing) == 0 && len(replicas) > 0:
		w.State, w.Since = policy.NoPrimary, newest(replicas, func(m Member) time.Time { return m.Since })
	case len(missing) > 0 && !slices.ContainsFunc(missing, doubtful):
		w.State, w.Since = policy.PrimarySilent, newest(missing, func(m Member) time.Time { return m.silent })
	}
	return w
}

// withWitnesses adds the findings of all nodes to the best state of a member.
func (m Member) withWitnesses(views []Status) Member {
	witnesses, runs := 0, false
	for _, v := range views {
		seen := v.Member(m.Site)
		sameState := seen.Known() && seen.ReadOnly == m.ReadOnly && seen.Stalled == m.Stalled
		steadyEarlier := !seen.Steady.IsZero() && seen.Steady.Before(m.Steady)
		switch {
		case sameState && steadyEarlier:
			m.Steady = seen.Steady
		case seen.Reason == Reason(database.Unreachable), seen.Reason == Reason(database.Restarting):
			if witnesses++; witnesses == 1 || seen.Since.After(m.silent) {
				m.silent = seen.Since
			}
		case database.Fault(seen.Reason).Runs():
			runs = true
		}
	}
	m.witnessed = witnesses >= min(2, len(views))
	if runs || m.Known() {
		m.silent = time.Time{}
	}
	return m
}

func (s Status) members(match func(Member) bool) []Member {
	return slices.DeleteFunc(slices.Clone(s.Members), func(m Member) bool { return !match(m) })
}

func sitesOf(members []Member) []policy.SiteID {
	return words.Each(members, func(m Member) policy.SiteID { return policy.SiteID(m.Site) })
}

func newest(members []Member, at func(Member) time.Time) time.Time {
	return slices.MaxFunc(words.Each(members, at), time.Time.Compare)
}
