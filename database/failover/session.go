package failover

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// spareDelay is the time between two attempts to open a spare session.
const spareDelay = 2 * time.Second

// connect returns a new session on the member at a site, or the spare session if the member refuses that:
// because it is full, or the account was locked or has expired since.
func (p *pair) connect(ctx context.Context, site policy.SiteID) (replicaset.Session, error) {
	session, err := p.dial(ctx, site, p.host.Connect)
	if err == nil {
		return session, nil
	}
	if database.FaultOf(err).Runs() {
		if idle := p.spares[site].idle.Swap(nil); idle != nil {
			return borrowed{idle, p.spares[site]}, nil
		}
	}
	return nil, err
}

func (p *pair) dial(ctx context.Context, site policy.SiteID, open replicaset.Connector) (*replicaset.KeptSession, error) {
	member := p.db.Member(site)
	if member.Site == "" {
		return nil, fmt.Errorf("database %s has no member at %q", p.db.Name, site)
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	session, err := open.Dial(ctx, &p.db, member)
	if err != nil {
		return nil, fmt.Errorf("can't connect to %s: %w", site, err)
	}
	return session, nil
}

// spare is a session that is opened in advance. Commits that wait for a lost replica can take all
// connections of the primary, just when a claim or a fence needs one.
type spare struct {
	idle atomic.Pointer[replicaset.KeptSession] // nil while there is none, or a procedure has it
}

// keepSpare keeps the spare session on the member at a site open until ctx ends.
func (p *pair) keepSpare(ctx context.Context, site policy.SiteID) {
	for err := error(nil); ctx.Err() == nil; supervise.Sleep(ctx, database.LoginLimit(spareDelay, err)) {
		var session *replicaset.KeptSession
		session, err = p.dial(ctx, site, p.host.Watch)
		if err != nil {
			continue
		}
		p.spares[site].idle.Store(session)
		select {
		case <-ctx.Done():
		case <-session.Ended():
		}
		p.spares[site].idle.Store(nil)
		session.Close()
	}
}

// borrowed is a spare session in a procedure.
type borrowed struct {
	*replicaset.KeptSession
	spare *spare
}

// Close only releases the lock: a client would take the place of the session, and a claim that has
// failed is followed by another or by a fence.
func (b borrowed) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), quick)
	defer cancel()
	if b.Unlock(ctx) != nil || !b.spare.idle.CompareAndSwap(nil, b.KeptSession) {
		b.KeptSession.Close()
	}
}
