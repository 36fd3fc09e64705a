package replication

import (
	"maps"
	"time"
)

// Remainder is the part of a full run that is still to be done. Its next part begins there, also after an interruption.
type Remainder struct {
	Started    time.Time `json:"started"`        // the full run
	From       []byte    `json:"from,omitempty"` // the first key whose object was not compared
	Unverified *Failed   `json:"unverified,omitempty"`
	Retry      time.Time `json:"retry,omitzero"`     // when recovery points are verified again
	Accepted   bool      `json:"accepted,omitempty"` // an operator accepted that contents differ
	Found
}

// Found counts the objects whose contents a full run has compared, and those of them that had to be replaced.
type Found struct {
	Compared  int64 `json:"compared,omitempty"`
	Differing int64 `json:"differing,omitempty"`
}

// found returns the result of the full run until now.
func (r *run) found() Found {
	return Found{r.remainder.Compared + r.compared.Load(), r.remainder.Differing + r.differing.Load()}
}

// mostCompared is the number of objects that one part compares at most. They wait for the workers in a file that has enough
// room for them and for new objects, so that the listing does not wait. Only tests change it.
var mostCompared = mostWaiting / 2

// startFull continues with the rest of a full run, or begins a new one if rest is nil. If incremental runs wait for the end,
// it compares for half of their interval. The second half is left for copying, or a change right after the listing would wait
// for two intervals.
func (r *run) startFull(rest *Remainder, othersWait bool) {
	now := time.Now()
	if r.remainder = (Remainder{Started: now}); rest != nil {
		r.remainder, r.unverified = *rest, rest.Unverified.clone()
	}
	r.remainder.Accepted = r.remainder.Accepted || r.accept
	if incremental := r.dataset.Incremental; othersWait && incremental != nil && r.dataset.Points == nil {
		r.comparing = incremental.Next(now).Sub(now) / 2
	}
}

// verifies reports whether the run compares the contents of an object.
func (r *run) verifies(key string) bool {
	if !r.full || key < string(r.remainder.From) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.next == "" || key < r.next
}

// startLimit notes that the listing is complete. Only then are all objects compared in the order of their keys, so each
// run gets further than the last one. It compares for at least as long as it listed.
func (r *run) startLimit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.comparing > 0 {
		r.until = time.Now().Add(max(r.comparing, time.Since(r.progress.Started)))
	}
}

// postpone leaves an object and all later ones to the next run if the time for comparing is over, or if enough objects are
// waiting. It reports whether it did.
func (r *run) postpone(key string, waiting int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if (r.until.IsZero() || time.Now().Before(r.until)) && (r.comparing == 0 || waiting < mostCompared) {
		return false
	}
	if r.next == "" || key < r.next {
		r.next = key
	}
	return true
}

// longestVerifyRetry is the longest pause between attempts to verify recovery points.
const longestVerifyRetry = 24 * time.Hour

// finishFull sets the result of a full run, or of a part of it. If it was blocked or failed as a whole, it is repeated.
func (r *run) finishFull(s *State, err error) {
	if s.Condition == Blocked || err != nil && s.Failed == nil {
		if r.dataset.Points != nil {
			rest := r.remainder
			pause := max(time.Since(rest.Started), firstRetry) // it grows, because each attempt reads all data
			rest.Retry = time.Now().Add(min(pause, longestVerifyRetry))
			s.Remainder, s.Unverified = &rest, &Failed{1, map[string]string{"recovery point": err.Error()}}
		}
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
