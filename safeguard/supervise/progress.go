package supervise

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

type progressKey struct{}

// Progressed reports that the work of a context has advanced. It is cheap enough for each read.
func Progressed(ctx context.Context) {
	if report, has := ctx.Value(progressKey{}).(func()); has {
		report()
	}
}

// WatchesProgress reports whether Progressed has any effect.
func WatchesProgress(ctx context.Context) bool { return ctx.Value(progressKey{}) != nil }

// OnProgress returns a context for which Progressed also calls report, concurrently.
func OnProgress(ctx context.Context, report func()) context.Context {
	return context.WithValue(ctx, progressKey{}, func() {
		report()
		Progressed(ctx)
	})
}

// WithStallLimit is context.WithTimeout for work that grows with the data: the limit begins again with each call of
// Progressed. The cause of its end is a StallError.
func WithStallLimit(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit, func() { cancel(StallError{limit}) })
	return OnProgress(ctx, func() { timer.Reset(limit) }), func() {
		timer.Stop()
		cancel(nil)
	}
}

// Stalled returns the StallError that has ended ctx in the place of an error, or else that error.
func Stalled(ctx context.Context, err error) error {
	if stall, is := context.Cause(ctx).(StallError); is && err != nil {
		return stall
	}
	return err
}

// StallError is the context.DeadlineExceeded of work that has made no progress for a time.
type StallError struct{ Limit time.Duration }

func (e StallError) Error() string { return "no progress for " + words.Exact(e.Limit) }

func (e StallError) Unwrap() error { return context.DeadlineExceeded }
