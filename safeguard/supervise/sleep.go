package supervise

import (
	"context"
	"time"
)

// Sleep waits for d, and reports whether that time has passed before ctx ended.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil // if both cases are ready, select takes either
}
