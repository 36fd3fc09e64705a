package promotion

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// pingInterval keeps a session and its lock from expiring.
const pingInterval = database.LockExpiry / 5

// session is a Control that keeps its lock while a step waits for another server.
type session struct {
	replicaset.Session
	// close releases the lock, and ends the use of the session. It may be called again.
	close func()
}

// connect returns a new session on the member at a site, or the spare session if the member refuses that.
func (p *pair) connect(ctx context.Context, site policy.SiteID) (*session, error) {
	control, err := p.dial(ctx, site)
	if known, is := errors.AsType[*database.Error](err); is && known.Fault == database.Refused {
		if s := p.spares[site].borrow(ctx); s != nil {
			return s, nil
		}
	}
	if err != nil {
		return nil, err
	}
	var pings supervise.WaitGroup
	ctx, stop := context.WithCancel(ctx)
	pings.Go(ctx, func() {
		for pause(ctx, pingInterval) && control.Ping(ctx) == nil {
		}
	})
	return &session{control, func() {
		stop()
		control.Close()
		pings.Wait()
	}}, nil
}

// member returns the member at a site, which is zero if the configuration has none.
func (p *pair) member(site policy.SiteID) database.Member {
	if i := slices.IndexFunc(p.db.Members, func(m database.Member) bool { return m.Site == site }); i >= 0 {
		return p.db.Members[i]
	}
	return database.Member{}
}

func (p *pair) dial(ctx context.Context, site policy.SiteID) (replicaset.Session, error) {
	if p.member(site).Site == "" {
		return nil, fmt.Errorf("database %s has no member at %q", p.db.Name, site)
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	control, err := p.host.Connect(ctx, &p.db, p.member(site))
	if err != nil {
		return nil, fmt.Errorf("can't connect to %s: %w", site, err)
	}
	return control, nil
}

// spare is a session that is opened in advance. Commits that wait for a lost replica can take all
// connections of the primary, just when a claim or a fence needs one.
type spare struct {
	idle atomic.Pointer[replicaset.Session] // nil while there is none, or a procedure has it
}

// keepSpare keeps the spare session on the member at a site open until ctx ends.
func (p *pair) keepSpare(ctx context.Context, site policy.SiteID) {
	for ; ctx.Err() == nil; pause(ctx, pingInterval) {
		control, err := p.dial(ctx, site)
		if err != nil {
			continue
		}
		p.spares[site].idle.Store(&control)
		for err == nil && pause(ctx, pingInterval) {
			asking, cancel := context.WithTimeout(ctx, database.LockExpiry)
			err = control.Ping(asking)
			cancel()
		}
		p.spares[site].idle.Store(nil)
		control.Close()
	}
}

// borrow returns the spare session, or nil. It stays open after its use: a client would take its place,
// and a claim that has failed is followed by another or by a fence.
func (s *spare) borrow(ctx context.Context) *session {
	idle := s.idle.Swap(nil)
	if idle == nil {
		return nil
	}
	control := *idle
	return &session{control, sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), quick)
		defer cancel()
		if control.Unlock(ctx) != nil || !s.idle.CompareAndSwap(nil, idle) {
			control.Close()
		}
	})}
}
