package store

import "time"

// ClockTolerance is the normal difference between the clocks of nodes and stores.
const ClockTolerance = time.Minute

// InFuture reports whether a stored time comes from a wrong clock. It compares wall clocks, so it also detects that the
// clock of this process was set back.
func InFuture(t, now time.Time) bool { return t.Round(0).After(now.Add(ClockTolerance)) }
