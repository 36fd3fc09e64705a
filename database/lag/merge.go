package lag

import (
	"cmp"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
)

// Report is the measurement of a node.
type Report struct {
	Databases []Status
	Received  time.Time // zero for the own node
}

// MaxReportAge is the age from which the faults in the report of another node no longer count. A
// report without a known state does not change, so it is repeated only every few seconds.
const MaxReportAge = 15 * time.Second

// Merge returns the state of the configured databases from the measurements of all nodes. A node that can't reach a
// server does not hide the measurement of another node.
func Merge(cfg Config, now time.Time, reports ...Report) []Status {
	merged := make([]Status, len(cfg.Databases))
	for i, d := range cfg.Databases {
		var views []Status
		for _, r := range reports {
			views = append(views, r.view(d.Name, now))
		}
		primaries := combine(d, views).Primaries()
		for _, v := range views {
			v.correct(primaries)
		}
		merged[i] = combine(d, views)
	}
	return merged
}

// view returns a copy of the members of a database, as far as their states are still current.
func (r Report) view(name string, now time.Time) (view Status) {
	i := slices.IndexFunc(r.Databases, func(s Status) bool { return s.Database == name })
	if i < 0 {
		return view
	}
	age := now.Sub(cmp.Or(r.Received, now))
	for _, m := range r.Databases[i].Members {
		if m = m.aged(age, now); age > MaxReportAge {
			m.Reason, m.Error, m.Stopped, m.StoppedError = NotMeasured, "", "", ""
			m.Unconfirmed, m.Disconnected = time.Time{}, time.Time{}
			m.Lingering = nil
		}
		view.Members = append(view.Members, m)
	}
	return view
}

// correct removes the statements of one node that contradict the primaries which all nodes have found.
func (s Status) correct(primaries []string) {
	if len(primaries) == 0 {
		return
	}
	own := s.Primaries()
	reason := NotMeasured
	if len(primaries) > 1 {
		reason = SeveralPrimaries
	}
	for i, m := range s.Members {
		switch {
		case m.Role == database.Primary && !m.Known() && !slices.Contains(primaries, m.Site):
			m.Role = database.Unknown // it was replaced, and may return as a replica
			m.WasPrimary = true
		case m.Role == database.Replica && len(own) > 0 && !slices.Equal(own, primaries):
			if m.Known() {
				m = m.unknown(reason, time.Time{})
			}
			m.CompleteTo, m.LastLag = time.Time{}, nil // it may have been compared with a former primary
		}
		if !m.Known() {
			m.Synchronous = time.Time{} // a primary works, and may no longer wait
		}
		s.Members[i] = m
	}
}

// combine returns the best state of each member.
func combine(d database.Config, views []Status) Status {
	s := newStatus(d)
	for _, configured := range d.Members {
		best := Status{}.Member(string(configured.Site))
		for _, v := range views {
			if m := v.Member(best.Site); better(m, best) {
				best = m
			}
		}
		if !best.Known() {
			best = best.completed(views)
		}
		s.Members = append(s.Members, best.withWitnesses(views).withFindings(views))
	}
	return s
}

// completed adds the newest time to which any node, even a node that failed, found the replica complete: a node that takes
// over has no history. A server that answers any node is not unreachable.
func (m Member) completed(views []Status) Member {
	for _, v := range views {
		last := v.Member(m.Site)
		answered := last.Reason == Reason(database.Refused) || last.Reason == Reason(database.Restarting)
		if answered && m.Reason == Reason(database.Unreachable) {
			m.Reason, m.Error = last.Reason, last.Error
		}
		if last.WasPrimary && m.Role == database.Unknown {
			m.WasPrimary = true
		}
		if last.Role == database.Replica && m.Role != database.Primary && last.CompleteTo.After(m.CompleteTo) {
			m.CompleteTo, m.LastLag, m.Synchronous = last.CompleteTo, last.LastLag, last.Synchronous
		}
	}
	if slices.ContainsFunc(views, func(v Status) bool { return v.Member(m.Site).Lost != "" }) {
		m.Synchronous = time.Time{} // that node may have reached the primary for longer
	}
	return m
}

// withFindings adds the results of slow checks that only some nodes have yet, or still: a node forgets the clients of a
// former primary when it restarts.
func (m Member) withFindings(views []Status) Member {
	for _, v := range views {
		seen := v.Member(m.Site)
		if !seen.Known() || seen.Role != m.Role {
			continue
		}
		if m.DiskFull.IsZero() && m.Known() {
			m.DiskFull = seen.DiskFull
		}
		if len(m.Lingering) == 0 {
			m.Lingering, m.Replaced = seen.Lingering, seen.Replaced
		}
	}
	return m
}

// better reports whether a says more about a member than b.
func better(a, b Member) bool {
	rank := func(m Member) int {
		switch {
		case m.Known():
			return 3
		case m.Reason == Idle: // that node knows another primary
			return 2
		case m.Reason != NotMeasured:
			return 1
		}
		return 0
	}
	if c := cmp.Compare(rank(a), rank(b)); c != 0 {
		return c > 0
	}
	if a.Received != nil && b.Received != nil { // each sum is an upper bound
		return *a.Received+a.Age < *b.Received+b.Age
	}
	if a.Known() { // the role may have changed
		return a.Age < b.Age
	}
	betterKnown := a.Role != database.Unknown && b.Role == database.Unknown
	return a.CompleteTo.After(b.CompleteTo) || a.CompleteTo.Equal(b.CompleteTo) && betterKnown
}
