package meter

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Limiter limits the rate of all readers that share it.
type Limiter struct {
	rate atomic.Uint64 // bits per second; 0: no limit
	// turn has the time until which the bytes that were read until now take. Only the reader that received it waits for
	// that time. The others wait for their turn, so a changed rate applies to them at once.
	turn chan time.Time
}

// NewLimiter returns a limiter for a rate in bits per second. 0 means no limit.
func NewLimiter(rate uint64) *Limiter {
	l := &Limiter{turn: make(chan time.Time, 1)}
	l.rate.Store(rate)
	l.turn <- time.Time{}
	return l
}

// Rate returns the limit in bits per second, or 0 if there is none.
func (l *Limiter) Rate() uint64 { return l.rate.Load() }

// SetRate changes the limit, also for the readers that are in use.
func (l *Limiter) SetRate(rate uint64) { l.rate.Store(rate) }

// Reader returns a reader that shares the rate, adds its bytes to done, and fails when ctx ends.
func (l *Limiter) Reader(ctx context.Context, r io.Reader, done *atomic.Int64) io.Reader {
	return limited{r, ctx, l, done}
}

const (
	largestPortion = 32 << 10               // bytes that a limited stream reads at once, so that it flows evenly
	portionTime    = 100 * time.Millisecond // that a portion takes at most
	// catchUp is the delay of a busy machine that a limited stream makes up for.
	catchUp = 100 * time.Millisecond
)

// limited is a reader with a limited rate. It also counts the bytes.
type limited struct {
	io.Reader
	ctx     context.Context
	limiter *Limiter
	done    *atomic.Int64
}

func (r limited) Read(p []byte) (int, error) {
	if rate := r.limiter.rate.Load(); rate > 0 {
		portion := max(1, min(largestPortion, float64(rate)/8*portionTime.Seconds()))
		p = p[:min(len(p), int(portion))]
	}
	n, err := r.Reader.Read(p)
	r.done.Add(int64(n))
	if waitErr := r.limiter.wait(r.ctx, n); waitErr != nil {
		return n, waitErr
	}
	return n, err
}

// wait returns when n more bytes may flow.
func (l *Limiter) wait(ctx context.Context, n int) error {
	if l.rate.Load() == 0 {
		return ctx.Err()
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case until := <-l.turn:
		if earliest := time.Now().Add(-catchUp); until.Before(earliest) {
			until = earliest
		}
		if rate := l.rate.Load(); rate > 0 {
			until = until.Add(time.Duration(8 * float64(n) / float64(rate) * float64(time.Second)))
		}
		defer func() { l.turn <- until }()
		supervise.Sleep(ctx, time.Until(until))
		return ctx.Err()
	}
}
