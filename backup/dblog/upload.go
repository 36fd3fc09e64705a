package dblog

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// inFlight is the number of pieces that may be on their way while the next one is received.
const inFlight = 3

// uploads stores several pieces at the same time, and makes them appear in their order: each request holds back its
// end until the piece before it is stored. So a crash leaves no hole, and the last piece is the end of the log.
// The zero value is ready, and one goroutine at a time may use it.
type uploads struct {
	queue   []*upload
	running supervise.WaitGroup
}

type upload struct {
	Piece
	cancel context.CancelFunc
	stored chan struct{} // closed when the store has confirmed it
	failed atomic.Bool   // at least once
}

// add begins to store a piece, and repeats that until it succeeds. c must not be changed any more.
func (u *uploads) add(ctx context.Context, l Log, p Piece, c content) {
	var before <-chan struct{}
	if n := len(u.queue); n > 0 {
		before = u.queue[n-1].stored
	}
	ctx, cancel := context.WithCancel(ctx)
	next := &upload{Piece: p, cancel: cancel, stored: make(chan struct{})}
	u.queue = append(u.queue, next)
	u.running.Go(ctx, func() {
		defer cancel()
		pauses := backoff.ExponentialBackOff{InitialInterval: interval, Multiplier: 2, MaxInterval: replies}
		for l.addAfter(ctx, p, c, before) != nil {
			next.failed.Store(true)
			if !supervise.Sleep(ctx, pauses.NextBackOff()) {
				return
			}
		}
		close(next.stored)
	})
}

// wait returns when at most so many pieces are on their way, with the last that was stored since the last call, or zero.
// It calls keepAlive once in each interval. Its error ends the wait only if the store has failed too: the last log of a
// lost server must not be given up because the store is slow.
func (u *uploads) wait(ctx context.Context, most int, keepAlive func() error) (last Piece, _ error) {
	for len(u.queue) > 0 {
		first := u.queue[0]
		select {
		case <-first.stored:
			last, u.queue = first.Piece, u.queue[1:]
			continue
		default:
		}
		if len(u.queue) <= most {
			break
		}
		select {
		case <-first.stored:
		case <-ctx.Done():
			return last, ctx.Err()
		case <-time.After(interval):
			if err := keepAlive(); err != nil && first.failed.Load() {
				return last, err
			}
		}
	}
	return last, nil
}

// stop ends all uploads.
func (u *uploads) stop() {
	for _, unfinished := range u.queue {
		unfinished.cancel()
	}
	u.running.Wait()
	u.queue = nil
}

// heldBack is an object whose end can only be read once a channel is closed.
type heldBack struct {
	ctx   context.Context
	data  []byte
	until <-chan struct{}
}

func (h heldBack) ReadAt(p []byte, offset int64) (int, error) {
	n := copy(p, h.data[offset:])
	if int(offset)+n < len(h.data) {
		return n, nil
	}
	select {
	case <-h.until:
		return n, nil
	case <-h.ctx.Done():
		return 0, h.ctx.Err()
	}
}

// reader returns all of the object. Its last read waits, with up to one buffer of data.
func (h heldBack) reader() io.Reader { return io.NewSectionReader(h, 0, int64(len(h.data))) }
