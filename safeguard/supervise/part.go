package supervise

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
)

const (
	firstPause   = time.Second
	longestPause = 30 * time.Second
	logInterval  = time.Minute // between two stack traces of a part
)

// SeriesGap is the time without a panic that ends a series of panics.
const SeriesGap = time.Hour

// Part records the panics of a part of a node.
type Part struct {
	log *slog.Logger

	mu     sync.Mutex // guards the fields below
	panics Panics
	logged time.Time
}

// Panics describes the panics of a part since the start of the process.
type Panics struct {
	Count  uint64
	Series int       // of panics with less than SeriesGap between them, up to the last
	Last   time.Time // zero if there was none
	Value  string    // of the last panic
}

// New returns a part without panics.
func New(log *slog.Logger) *Part { return &Part{log: log} }

// Panics returns the panics so far.
func (p *Part) Panics() Panics {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.panics
}

// Run calls run, and calls it again after each panic, with backoff. It returns the result of the
// first call without a panic, or nil when ctx ends.
func (p *Part) Run(ctx context.Context, run func(context.Context) error) error {
	pauses := backoff.ExponentialBackOff{InitialInterval: firstPause, Multiplier: 2, MaxInterval: longestPause}
	for {
		var err error
		started := time.Now()
		if p.Call(ctx, func(ctx context.Context) { err = run(ctx) }) {
			return err
		}
		if time.Since(started) > 2*longestPause {
			pauses.Reset()
		}
		if !Sleep(ctx, pauses.NextBackOff()) {
			return nil
		}
		p.log.Warn("restarting the part after a panic")
	}
}

// Call calls f once, and reports whether f and its goroutines had no panic. A panic ends only the
// context of this call.
func (p *Part) Call(ctx context.Context, f func(context.Context)) bool {
	c := &call{part: p}
	ctx, c.stop = context.WithCancel(context.WithValue(ctx, callKey{}, c))
	defer c.stop()
	catch(ctx, func() { f(ctx) })
	return !c.failed.Load()
}

func (p *Part) record(e *panicError) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.panics.Last) >= SeriesGap {
		p.panics.Series = 0
	}
	p.panics = Panics{Count: p.panics.Count + 1, Series: p.panics.Series + 1, Last: time.Now(), Value: e.value}
	if time.Since(p.logged) >= logInterval {
		p.logged = time.Now()
		p.log.Error("panic: this is a bug in Pharos, please report it", "error", e.value, "count", p.panics.Count, "stack", e.stack)
	}
}

// call is a running Part.Call. It is the value of callKey in the contexts of its goroutines.
type call struct {
	part   *Part
	stop   context.CancelFunc
	failed atomic.Bool
}

type callKey struct{}

// panicError is a caught panic. It keeps its stack on the way through the goroutines that wait.
type panicError struct{ value, stack string }

func (e *panicError) Error() string { return "panic: " + e.value + "\n\n" + e.stack }

// catch calls f and returns its panic, nil if there was none. The first panic ends the call to
// which ctx belongs. Later panics are its consequences, and are not recorded.
func catch(ctx context.Context, f func()) (caught *panicError) {
	defer func() {
		value := recover()
		if value == nil {
			return
		}
		if caught, _ = value.(*panicError); caught == nil {
			caught = &panicError{fmt.Sprint(value), string(debug.Stack())}
		}
		if c, ok := ctx.Value(callKey{}).(*call); ok && !c.failed.Swap(true) {
			c.part.record(caught)
			c.stop()
		}
	}()
	f()
	return nil
}

// Catch calls f on behalf of another goroutine. If f panics, repeat panics with its value and stack.
func Catch(f func()) (repeat func()) {
	var first firstPanic
	first.caught.Store(catch(context.Background(), f))
	return first.repeat
}
