package testkit

import (
	"time"
	"unsafe"
)

// Jump returns a reading of time.Now as it would be after the system's clock was stepped by d: the
// wall clock changes, the monotonic clock does not. Package time has no function for this. Jump
// panics if the layout of time.Time has changed.
func Jump(t time.Time, d time.Duration) time.Time {
	jumped := t.Add(d)
	(*struct {
		wall      uint64
		monotonic time.Duration
	})(unsafe.Pointer(&jumped)).monotonic -= d
	if jumped.Sub(t) != 0 || jumped.Round(0).Sub(t) != d {
		panic("testkit: can't step the wall clock of " + t.String())
	}
	return jumped
}
