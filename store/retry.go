package store

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// WithRetries returns a store for long tasks, which continue after broken connections and short outages. Listings, and
// reads, writes and deletes of whole objects are repeated for up to 5 minutes. Until the first request has succeeded, all
// errors are returned at once, because the address may be wrong. Each success is progress of its context.
func WithRetries(s Store) Store { return &retrying{Store: s} }

type retrying struct {
	Store
	reached atomic.Bool
}

// permanent are the errors of requests that would fail again.
var permanent = []error{ErrNotFound, ErrChanged, ErrKey, ErrCredentials, ErrBucket, ErrClock, ErrFull, ErrReadOnly, ErrRejected}

// repeat repeats a request until it succeeds, or until it has failed for too long.
func (s *retrying) repeat(ctx context.Context, request func() error) error {
	const timeout = 5 * time.Minute // from the first failure: the request itself may take longer
	pauses := backoff.ExponentialBackOff{InitialInterval: 100 * time.Millisecond, Multiplier: 2, MaxInterval: 5 * time.Second}
	var end time.Time
	for {
		err := request()
		if err == nil {
			s.reached.Store(true)
			supervise.Progressed(ctx)
			return nil
		}
		if end.IsZero() {
			end = time.Now().Add(timeout)
		}
		if !s.reached.Load() || time.Now().After(end) || slices.ContainsFunc(permanent, func(p error) bool { return errors.Is(err, p) }) {
			return err
		}
		if !supervise.Sleep(ctx, pauses.NextBackOff()) {
			return err
		}
	}
}

func (s *retrying) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		var err error
		for more := true; more && err == nil; {
			err = s.repeat(ctx, func() error {
				begin := after
				more = false
				for o, err := range s.Store.List(ctx, prefix, after) {
					if unlisted := new(UnlistedError); err != nil && !errors.As(err, &unlisted) {
						if more = after != begin; more {
							return nil // the next request continues
						}
						return err
					}
					after = cmp.Or(o.Key, after) // not the greatest key: the server has its own order
					supervise.Progressed(ctx)
					if !yield(o, err) {
						return nil
					}
				}
				return nil
			})
		}
		if err != nil {
			yield(Object{}, err)
		}
	}
}

func (s *retrying) Stat(ctx context.Context, key string) (o Object, err error) {
	err = s.repeat(ctx, func() error {
		o, err = s.Store.Stat(ctx, key)
		return err
	})
	return o, err
}

func (s *retrying) Put(ctx context.Context, w Write) (o Object, err error) {
	body, again := w.Body.(io.ReaderAt)
	if !again {
		return s.Store.Put(ctx, w)
	}
	err = s.repeat(ctx, func() error {
		w.Body = io.NewSectionReader(body, 0, w.Size) // the former request may still read its own
		o, err = s.Store.Put(ctx, w)
		return err
	})
	return o, err
}

func (s *retrying) Delete(ctx context.Context, key, etag string) error {
	return s.repeat(ctx, func() error { return s.Store.Delete(ctx, key, etag) })
}

func (s *retrying) Open(ctx context.Context, key string, r Range) (io.ReadCloser, Object, error) {
	d := &download{ctx: ctx, store: s, key: key, wanted: r}
	var o Object
	err := s.repeat(ctx, func() (err error) {
		d.body, o, err = s.Store.Open(ctx, key, r)
		return err
	})
	if err != nil {
		return nil, o, err
	}
	d.wanted.ETag = o.ETag
	return d, o, nil
}

// download reads an object, with a new request if the connection breaks.
type download struct {
	ctx    context.Context
	store  *retrying
	key    string
	wanted Range
	done   int64         // bytes
	body   io.ReadCloser // nil after an error
}

func (d *download) Read(p []byte) (n int, err error) {
	failed := d.store.repeat(d.ctx, func() error {
		if d.body == nil {
			d.body, err = d.rest()
			if err != nil {
				return err
			}
		}
		if n, err = d.body.Read(p); n > 0 || err == nil || err == io.EOF {
			return nil
		}
		_ = d.Close()
		return err
	})
	d.done += int64(n)
	if failed == nil && err != io.EOF {
		err = nil // or the next call returns it again
	}
	return n, err
}

// rest requests the data that is not read yet.
func (d *download) rest() (io.ReadCloser, error) {
	r := d.wanted
	r.Offset += d.done
	if r.Length > 0 {
		r.Length -= d.done
		if r.Length == 0 {
			return http.NoBody, nil
		}
	}
	body, _, err := d.store.Store.Open(d.ctx, d.key, r)
	return body, err
}

func (d *download) Close() error {
	if d.body == nil {
		return nil
	}
	err := d.body.Close()
	d.body = nil
	return err
}
