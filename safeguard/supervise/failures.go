package supervise

import "time"

const (
	firstWarning  = time.Minute
	repeatWarning = 10 * time.Minute
)

// Failures limits the warnings of a loop that repeats its tasks. It has the time of the next
// warning for each task that fails. It is not safe for concurrent use.
type Failures map[string]time.Time

// Due records an attempt, and reports whether to warn of it: after a minute of failures, and then
// every ten minutes. Shorter failures are a part of restarts and failovers.
func (f Failures) Due(task string, failed bool, now time.Time) bool {
	next, failing := f[task]
	switch {
	case !failed:
		delete(f, task)
	case !failing:
		f[task] = now.Add(firstWarning)
	case !now.Before(next):
		f[task] = now.Add(repeatWarning)
		return true
	}
	return false
}
