package store

import (
	"bytes"
	"context"
	"sync"
	"time"
)

// The times of a released lease. See ADR 48.
const (
	idleRenew = 10 * time.Minute // between two writes of its last owner
	idleGrace = 7 * time.Second  // for which other nodes leave work that is due to the last owner
)

// Idle reports whether the owner has released the lease until it has work again.
func (r LeaseRecord) Idle() bool { return r.Owner != "" && r.Released != "" && r.Released == r.Renewal }

// idleness passes the wishes of the work to the goroutine that writes the lease.
type idleness struct {
	mu     sync.Mutex
	wanted bool
	// resumed is not nil from before the write that releases the lease. It is closed when the lease is held again.
	resumed chan struct{}
}

// Rest releases the lease with its next renewal. The work continues, but it must call Resume before it does anything that
// needs the lease. Its context still ends if another node takes over.
func (l *Lease) Rest() {
	l.idle.mu.Lock()
	defer l.idle.mu.Unlock()
	l.idle.wanted = true
}

// Resume returns when this node holds the lease, or when the context of the work ends. It reports whether the lease was
// released. The orders may have changed then.
func (l *Lease) Resume(ctx context.Context) bool {
	l.idle.mu.Lock()
	resumed := l.idle.resumed
	l.idle.wanted = false
	l.idle.mu.Unlock()
	if resumed == nil {
		return false
	}
	l.Poke()
	select {
	case <-ctx.Done():
	case <-resumed:
	}
	return true
}

// begin reports whether the next write releases the lease. If so, Resume waits from now on.
func (i *idleness) begin() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.wanted && i.resumed == nil {
		i.resumed = make(chan struct{})
	}
	return i.wanted
}

// end lets Resume return.
func (i *idleness) end() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.resumed != nil {
		close(i.resumed)
		i.resumed = nil
	}
}

// keep renews the lease. A released lease is only read, unless it has an outdated state or must show that its last owner
// still runs. ErrChanged means that another node owns the lease.
func (l *Lease) keep(ctx context.Context) error {
	staysReleased := l.now.Idle() && l.idle.begin()
	renewedRecently := time.Since(l.renewed) < idleRenew
	if staysReleased && renewedRecently && bytes.Equal(l.State(), l.published) {
		return l.confirm(ctx)
	}
	return l.renew(ctx)
}

// confirm reads the record. ErrChanged means that another node owns the lease.
func (l *Lease) confirm(ctx context.Context) error {
	token := l.now.Token
	if err := l.read(ctx); err != nil {
		return err
	}
	if l.now.Owner != l.Owner || l.now.Token != token {
		return ErrChanged
	}
	return nil
}
