package node

import (
	"fmt"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// fault is an error that lasts, with its start time. The zero value is no fault.
type fault struct {
	mu    sync.Mutex
	err   error
	since time.Time
}

// set changes the error; nil ends the fault. It reports whether the text of the error has changed.
func (f *fault) set(err error) (changed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil || err == nil {
		f.since = clock()
	}
	changed, f.err = fmt.Sprint(err) != fmt.Sprint(f.err), err
	return changed
}

// get returns the error, nil if there is no fault.
func (f *fault) get() (since time.Time, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.since, f.err
}

// alarm adds the error to an alarm, and returns it. It returns nil if there is no fault.
func (f *fault) alarm(a policy.AlarmStatus) []policy.AlarmStatus {
	since, err := f.get()
	if err == nil {
		return nil
	}
	a.Since, a.Fault = since, a.WithError(err)
	return []policy.AlarmStatus{a}
}

// retryAdvice is the next step for a fault of a part that starts again by itself.
const retryAdvice = "correct the error; the node tries again every few seconds"
