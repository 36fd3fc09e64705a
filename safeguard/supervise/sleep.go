package supervise

import (
	"context"
	"math"
	"time"
)

// Forever is a duration that never passes.
const Forever time.Duration = math.MaxInt64

// Sleep waits for d, and reports whether that time has passed before ctx ended.
func Sleep(ctx context.Context, d time.Duration) bool { return SleepOrWake(ctx, d, nil) }

// SleepOrWake is Sleep, but also returns when it receives from wake.
func SleepOrWake(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	case <-wake:
	}
	return ctx.Err() == nil // if several cases are ready, select takes any of them
}
