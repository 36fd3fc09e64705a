package objects

import "time"

// Remainder is the part of a full run that is still to be done. Its next part begins there, also after an interruption.
type Remainder struct {
	Started    time.Time `json:"started"`        // of the full run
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
func (r *Pass) found() Found {
	return Found{r.opts.Remainder.Compared + r.compared.Load(), r.opts.Remainder.Differing + r.differing.Load()}
}

// verifies reports whether the run compares the contents of an object.
func (r *Pass) verifies(key string) bool {
	if !r.opts.Full || key < string(r.opts.Remainder.From) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.next == "" || key < r.next
}

// startLimit notes that the listing is complete. Only then are all objects compared in the order of their keys, so each
// run gets further than the last run. It compares for at least as long as it listed.
func (r *Pass) startLimit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.opts.CompareTime > 0 {
		r.until = time.Now().Add(max(r.opts.CompareTime, time.Since(r.progress.Started)))
	}
}

// postpone leaves an object and all later objects to the next run if the time for comparing is over, or if enough objects are
// waiting. It reports whether it did.
func (r *Pass) postpone(key string, waiting int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	hasTime, hasRoom := r.until.IsZero() || time.Now().Before(r.until), r.opts.CompareTime == 0 || waiting < r.opts.CompareCount
	if hasTime && hasRoom {
		return false
	}
	if r.next == "" || key < r.next {
		r.next = key
	}
	return true
}

// remainder returns the rest of a full run after this part of it, or nil if there is none.
func (r *Pass) remainder() *Remainder {
	if r.next == "" {
		return nil
	}
	before := r.opts.Remainder
	return &Remainder{Started: before.Started, From: []byte(r.next), Unverified: r.unverified, Accepted: before.Accepted, Found: r.found()}
}
