package supervise

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// Go calls work in a goroutine, and then ended with its error. A panic of work becomes that error.
func Go(ctx context.Context, work func() error, ended func(error)) {
	go func() {
		var err error
		if p := catch(ctx, func() { err = work() }); p != nil {
			err = fmt.Errorf("panic: %s", p.value)
		}
		ended(err)
	}()
}

// firstPanic passes the first panic of some goroutines to the goroutine that waits for them.
type firstPanic struct{ caught atomic.Pointer[panicError] }

// run calls f, and returns an error if it panics.
func (first *firstPanic) run(ctx context.Context, f func() error) (err error) {
	if p := catch(ctx, func() { err = f() }); p != nil {
		first.caught.CompareAndSwap(nil, p)
		return p
	}
	return err
}

func (first *firstPanic) repeat() {
	if p := first.caught.Load(); p != nil {
		panic(p)
	}
}

// WaitGroup is a sync.WaitGroup for supervised goroutines.
type WaitGroup struct {
	all   sync.WaitGroup
	first firstPanic
}

// Go calls f in a goroutine of the part to which ctx belongs.
func (g *WaitGroup) Go(ctx context.Context, f func()) {
	g.all.Go(func() { _ = g.first.run(ctx, func() error { f(); return nil }) })
}

// Wait waits for all goroutines. It panics if any of them did.
func (g *WaitGroup) Wait() {
	g.all.Wait()
	g.first.repeat()
}

// Group is an errgroup.Group for supervised goroutines.
type Group struct {
	ctx   context.Context
	all   *errgroup.Group
	first firstPanic
}

// WithContext returns a group, and a context that ends with its first error or panic.
func WithContext(ctx context.Context) (*Group, context.Context) {
	all, ctx := errgroup.WithContext(ctx)
	return &Group{ctx: ctx, all: all}, ctx
}

// SetLimit limits the number of goroutines that run at the same time.
func (g *Group) SetLimit(n int) { g.all.SetLimit(n) }

// Go calls f in a goroutine, as soon as the limit permits.
func (g *Group) Go(f func() error) { g.all.Go(func() error { return g.first.run(g.ctx, f) }) }

// TryGo calls f in a goroutine if the limit permits, and reports whether it does.
func (g *Group) TryGo(f func() error) bool {
	return g.all.TryGo(func() error { return g.first.run(g.ctx, f) })
}

// Wait waits for all goroutines and returns the first error. It panics if any of them did.
func (g *Group) Wait() error {
	err := g.all.Wait()
	g.first.repeat()
	return err
}
