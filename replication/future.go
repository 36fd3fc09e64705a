package replication

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/store"
)

// withoutFuture returns the state without the times that a wrong clock has dated ahead. They would postpone runs and hide
// changes until then. CompleteTo stays, because it also records that a run was complete: see Status.withoutFuture.
func (s State) withoutFuture(now time.Time) State {
	for _, t := range []*time.Time{&s.Started, &s.Full, &s.History.Checked} {
		if store.InFuture(*t, now) {
			*t = time.Unix(0, 0) // the work is due
		}
	}
	for _, t := range []*time.Time{&s.Troubled, &s.History.Since, &s.KeepBefore, &s.Base, &s.LogKnown, &s.LogSource.Since} {
		if store.InFuture(*t, now) {
			*t = now // the latest time at which it can have happened
		}
	}
	if store.InFuture(s.Fenced.Time, now) {
		s.Fenced = dblog.Mark{}
	}
	if r := s.Remainder; r != nil && (store.InFuture(r.Started, now) || store.InFuture(r.Retry, now.Add(longestVerifyRetry))) {
		s.Remainder = new(*r)
		s.Remainder.Started, s.Remainder.Retry = now, time.Time{}
	}
	if misdated := func(end dblog.Mark) bool { return store.InFuture(end.Time, now) }; slices.ContainsFunc(s.LogEnds, misdated) {
		// The time of the gap is unknown, so only the next base backup begins a period that is known to be complete.
		s.LogEnds, s.LogKnown, s.Base = nil, now, time.Time{}
	}
	return s
}

// withoutFuture returns the status with an unknown RPO if it is complete to a time in the future.
func (s Status) withoutFuture(now time.Time) Status {
	if store.InFuture(s.CompleteTo, now) {
		s.CompleteTo = time.Time{}
	}
	return s
}

// publishedAfter reports whether s is newer than other. A status from the future would hide all later ones, so it only
// replaces a status that was never read.
func (s Status) publishedAfter(other Status, now time.Time) bool {
	if wrong := store.InFuture(s.Read, now); wrong != store.InFuture(other.Read, now) && !s.Read.IsZero() && !other.Read.IsZero() {
		return !wrong
	}
	if s.Read.Equal(other.Read) { // between two renewals of the lease, only the report of the owner follows a log
		return s.CompleteTo.After(other.CompleteTo) && !store.InFuture(s.CompleteTo, now)
	}
	return s.Read.After(other.Read)
}
