package store

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"
)

// watchdog aborts a request that makes no progress, with ErrUnavailable. A server can stop in the
// middle of a transfer and keep the connection, which no timeout of TCP or of package http detects.
//
// Only the time in which a request waits for the server counts. The time that the caller takes to
// supply a body or to use a response does not count, so a limited bandwidth is no stall.
type watchdog struct {
	next  http.RoundTripper
	limit time.Duration // without progress, unless the context has another: see withStallLimit
}

type stallLimitKey struct{}

// withStallLimit returns a context for requests that make the server work before it answers.
func withStallLimit(ctx context.Context, limit time.Duration) context.Context {
	return context.WithValue(ctx, stallLimitKey{}, limit)
}

func (w watchdog) RoundTrip(req *http.Request) (*http.Response, error) {
	if limit, has := req.Context().Value(stallLimitKey{}).(time.Duration); has {
		w.limit = limit
	}
	t := newTransfer(req.Context(), w.limit)
	req = req.WithContext(t.ctx)
	if req.Body != nil && req.Body != http.NoBody {
		req.Body = sentBody{req.Body, t}
	}
	t.addWaits(1)
	resp, err := w.next.RoundTrip(req)
	t.addWaits(-1)
	if err != nil {
		defer t.cancel(nil)
		return nil, t.explain(err)
	}
	resp.Body = receivedBody{resp.Body, t}
	return resp, nil
}

// transfer is a request that a watchdog observes.
type transfer struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	limit   time.Duration
	stalled error // the cause with which the timer cancels ctx

	mu    sync.Mutex
	waits int         // calls that wait for the server, minus those that wait for the caller
	timer *time.Timer // runs while waits is positive
}

func newTransfer(ctx context.Context, limit time.Duration) *transfer {
	t := &transfer{limit: limit, stalled: &remoteError{fmt.Sprintf("no progress for %s", limit), ErrUnavailable}}
	t.ctx, t.cancel = context.WithCancelCause(ctx)
	t.timer = time.AfterFunc(limit, func() { t.cancel(t.stalled) })
	return t
}

// addWaits notes the start or the end of a wait. Each is progress, so the limit begins again.
func (t *transfer) addWaits(n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waits += n
	if t.waits > 0 {
		t.timer.Reset(t.limit)
	} else {
		t.timer.Stop()
	}
}

// explain replaces the error of a stalled request. Callers would take context.Canceled for their own end.
func (t *transfer) explain(err error) error {
	if err != nil && err != io.EOF && context.Cause(t.ctx) == t.stalled {
		return t.stalled
	}
	return err
}

// sentBody is the body of a request. Package http reads more when the server has taken the last part.
type sentBody struct {
	io.ReadCloser
	*transfer
}

func (b sentBody) Read(p []byte) (int, error) {
	b.addWaits(-1)
	defer b.addWaits(1)
	return b.ReadCloser.Read(p)
}

// receivedBody is the body of a response.
type receivedBody struct {
	io.ReadCloser
	*transfer
}

func (b receivedBody) Read(p []byte) (int, error) {
	b.addWaits(1)
	defer b.addWaits(-1)
	n, err := b.ReadCloser.Read(p)
	return n, b.explain(err)
}

func (b receivedBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
