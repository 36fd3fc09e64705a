package failover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

const (
	leaseRenewal = 2 * time.Second
	// leaseExpiry is the time without a renewal after which another owner takes up a rebuild.
	leaseExpiry = 10 * time.Second
)

// lease is a register of its own for the rebuild of a member: see replicaset.LeaseName.
type lease struct {
	register.Register // the last known value
	registers         Registers
	name              string
	member            policy.SiteID
}

func (p *pair) lease(member policy.SiteID) *lease {
	name := replicaset.LeaseName(p.db.Name, member)
	return &lease{p.registers.Get(name), p.registers, name, member}
}

// rebuilding reports whether a rebuild of a member has begun, and is not known to have succeeded.
func (p *pair) rebuilding(member policy.SiteID) bool {
	return p.lease(member).State == register.Claimed
}

func (l *lease) commit(ctx context.Context, kind register.Kind) error {
	ctx, cancel := context.WithTimeout(ctx, quick)
	defer cancel()
	next, err := l.registers.Commit(ctx, register.Change{Database: l.name, Kind: kind, Site: l.member, Token: l.Token})
	if err == nil {
		l.Register = next
	}
	return err
}

// end records that the member needs no rebuild any more.
func (l *lease) end(ctx context.Context) error {
	if l.State != register.Claimed {
		return nil
	}
	return l.commit(ctx, register.Release)
}

// renew keeps the lease. A failure does not stop the program, whose work would be lost.
// If another owner takes the lease meanwhile, the programs exclude each other on the host of the member.
func (l *lease) renew(ctx context.Context) {
	if errors.Is(l.commit(ctx, register.CompareAndSet), register.ErrRefused) {
		l.Register = l.registers.Get(l.name) // a renewal without an answer was committed
	}
}

// take begins the lease, unless another owner has changed it since it was read.
func (l *lease) take(ctx context.Context) error {
	asked := time.Now()
	if err := l.commit(ctx, register.CompareAndSet); err != nil {
		return fmt.Errorf("can't record the start of the rebuild: %w", err)
	}
	if time.Since(asked) > leaseExpiry-leaseRenewal { // another owner may have rebuilt the member, and released the register
		return errors.New("this node was frozen before the start of the rebuild")
	}
	return nil
}

// leased reports whether another owner has renewed the lease lately. It compares no clocks of two nodes.
func (r *rejoin) leased(l register.Register, now time.Time) bool {
	if l.Token != r.token {
		r.token, r.since = l.Token, now
	}
	return l.State == register.Claimed && now.Sub(r.since) < leaseExpiry
}

// rebuild runs the program under the lease of the member, and returns at its end.
func (r *rejoin) rebuild(ctx context.Context, l *lease, source replicaset.Source) error {
	if err := r.Rebuild(ctx, source, func() error { return l.take(ctx) }); err != nil {
		return err
	}
	defer r.Stop()
	defer func() { r.token, r.since = l.Token, time.Time{} }()
	for r.Rebuilding() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.Ended():
		case <-time.After(leaseRenewal):
			l.renew(ctx)
		}
	}
	if r.Err != nil {
		return r.Err
	}
	return l.end(ctx)
}
