package admit

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const linesPerMinute = 10

// Log returns a logger for events that unauthenticated clients can cause. It passes at most 10 lines
// per minute on to log. The next line after a gap has the number of omitted lines.
func Log(log *slog.Logger) *slog.Logger { return slog.New(limitedLog{log.Handler(), &budget{}}) }

type limitedLog struct {
	slog.Handler
	budget *budget
}

func (h limitedLog) Handle(ctx context.Context, r slog.Record) error {
	omitted, ok := h.budget.spend(time.Now())
	if !ok {
		return nil
	}
	if omitted > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("omitted_lines", omitted))
	}
	return h.Handler.Handle(ctx, r)
}

func (h limitedLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return limitedLog{h.Handler.WithAttrs(attrs), h.budget}
}

func (h limitedLog) WithGroup(name string) slog.Handler {
	return limitedLog{h.Handler.WithGroup(name), h.budget}
}

// budget counts the lines of the current minute.
type budget struct {
	mu    sync.Mutex
	start time.Time
	lines int
}

// spend reports whether a line may be logged, and how many lines were omitted before it.
func (b *budget) spend(now time.Time) (omitted int, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.start) >= time.Minute {
		omitted = max(0, b.lines-linesPerMinute)
		b.start, b.lines = now, 0
	}
	b.lines++
	return omitted, b.lines <= linesPerMinute
}
