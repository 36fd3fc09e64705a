package promotion

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	leaseRenewal = 2 * time.Second
	// leaseExpiry is the time without a renewal after which another owner takes up a rebuild.
	leaseExpiry = 10 * time.Second

	// rebuildTimeout limits one call of a program that copies a whole server.
	rebuildTimeout = 24 * time.Hour
	// maxRebuildPause limits the pause after a failed program, which is otherwise as long as the program ran.
	maxRebuildPause = 10 * time.Minute
	// maxWasted limits the copies in a day after which a member needs another one. Each needs disk space.
	maxWasted = 2
)

// lease is a register of its own for the rebuild of a member. It is claimed from the start of the program
// until its success. That tells a server that a rebuild has stopped from one that an operator has stopped.
type lease struct {
	register.Register // the last known value
	registers         Registers
	name              string
	member            policy.SiteID
}

func (p *pair) lease(member policy.SiteID) *lease {
	name := p.db.Name + "/" + string(member)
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

// renew keeps the lease until done is closed. A failure does not stop the program, whose work would be lost.
// If another owner takes the lease meanwhile, the programs exclude each other on the host of the member.
func (l *lease) renew(ctx context.Context, done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case <-time.After(leaseRenewal):
		}
		if errors.Is(l.commit(ctx, register.Lease), register.ErrRefused) {
			l.Register = l.registers.Get(l.name) // a renewal without an answer was committed
		}
	}
}

// leased reports whether another owner has renewed the lease lately. It compares no clocks of two nodes.
func (r *rejoins) leased(l register.Register, now time.Time) bool {
	if l.Token != r.token {
		r.token, r.since = l.Token, now
	}
	return l.State == register.Claimed && now.Sub(r.since) < leaseExpiry
}

// rebuildProgram returns the program that makes a member a copy of the primary at an address.
func (p *pair) rebuildProgram(primary, member policy.SiteID, address string) []string {
	sites := strings.NewReplacer("{from}", string(p.db.Failover.Other(primary)), "{to}", string(primary), "{site}", string(member))
	return append(words.Each(p.db.Rebuild, sites.Replace), address)
}

// rebuild runs the program for the member of a lease.
func (p *pair) rebuild(ctx context.Context, l *lease, reason error, argv []string) error {
	r := p.rejoins[l.member]
	command := strings.Join(argv, " ")
	r.wasted = slices.DeleteFunc(r.wasted, func(t time.Time) bool { return time.Since(t) > 24*time.Hour })
	if len(r.wasted) >= maxWasted {
		return fmt.Errorf("%w, but %d copies did not help. Find out why in the log of this node, then run %s", reason, len(r.wasted), command)
	}
	asked := time.Now()
	if err := l.commit(ctx, register.Lease); err != nil {
		return fmt.Errorf("can't record the start of the rebuild: %w", err)
	}
	if time.Since(asked) > leaseExpiry-leaseRenewal { // another owner may have rebuilt the member, and released the register
		return errors.New("this node was frozen before the start of the rebuild")
	}
	p.log.Warn("rebuilding a member", "database", p.db.Name, "site", l.member, "reason", reason, "program", argv)
	started, done := time.Now(), make(chan struct{})
	var renewals supervise.WaitGroup
	renewals.Go(ctx, func() { l.renew(ctx, done) })
	limited, cancel := context.WithTimeout(ctx, rebuildTimeout)
	defer cancel()
	output, err := p.host.Exec(bounded.Program{Argv: argv}, limited)
	close(done)
	renewals.Wait()
	r.token, r.since = l.Token, time.Time{}
	if err != nil {
		r.next = time.Now().Add(min(time.Since(started), maxRebuildPause))
		return fmt.Errorf("%s: %w%s", command, err, words.Prefix(": ", output))
	}
	p.log.Info("rebuilt a member", "database", p.db.Name, "site", l.member, "output", output)
	return l.end(ctx)
}
