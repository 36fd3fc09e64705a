package replication

import (
	"maps"
	"time"
)

// Found counts the objects whose contents a full run has compared, and those of them that had to be replaced.
type Found struct {
	Compared  int64 `json:"compared,omitempty"`
	Differing int64 `json:"differing,omitempty"`
}

// found returns the result of the full run until now.
func (r *objectRun) found() Found {
	return Found{r.remainder.Compared + r.compared.Load(), r.remainder.Differing + r.differing.Load()}
}

// mostCompared is the number of objects that a part compares at most. They wait for the workers in a file that has enough
// room for them and for new objects, so that the listing does not wait. Only tests change it.
var mostCompared = mostWaiting / 2

// startFull prepares a part of a full run. If incremental runs wait for its end, it compares for half of their interval. The
// second half is left for copying, or a change right after the listing would wait for two intervals.
func (r *objectRun) startFull() {
	r.unverified = r.remainder.Unverified.clone()
	if now := time.Now(); !r.paused && r.dataset.Incremental != nil {
		r.comparing = r.dataset.Incremental.Next(now).Sub(now) / 2
	}
}

// verifies reports whether the run compares the contents of an object.
func (r *objectRun) verifies(key string) bool {
	if !r.full || key < string(r.remainder.From) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.next == "" || key < r.next
}

// startLimit notes that the listing is complete. Only then are all objects compared in the order of their keys, so each
// run gets further than the last run. It compares for at least as long as it listed.
func (r *objectRun) startLimit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.comparing > 0 {
		r.until = time.Now().Add(max(r.comparing, time.Since(r.progress.Started)))
	}
}

// postpone leaves an object and all later objects to the next run if the time for comparing is over, or if enough objects are
// waiting. It reports whether it did.
func (r *objectRun) postpone(key string, waiting int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	hasTime, hasRoom := r.until.IsZero() || time.Now().Before(r.until), r.comparing == 0 || waiting < mostCompared
	if hasTime && hasRoom {
		return false
	}
	if r.next == "" || key < r.next {
		r.next = key
	}
	return true
}

// finishFull sets the result of a full run, or of a part of it. If it was blocked or failed as a whole, it is repeated.
func (r *objectRun) finishFull(s *State, err error) {
	if s.Condition == Blocked || err != nil && s.Failed == nil {
		return
	}
	if r.next != "" {
		s.Remainder = &Remainder{Started: r.remainder.Started, From: []byte(r.next), Unverified: r.unverified, Accepted: r.remainder.Accepted, Found: r.found()}
	} else {
		s.Remainder, s.Full = nil, r.remainder.Started
	}
	if r.next == "" || r.unverified != nil {
		s.Unverified = r.unverified
	}
}

func (f *Failed) clone() *Failed {
	if f == nil {
		return nil
	}
	return &Failed{f.Count, maps.Clone(f.First)}
}
