package failover

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	flushInterval = 2 * time.Second
	// flushLimit is the time after which a primary that can't flush its log is down, unless failover.after is longer.
	flushLimit = 10 * time.Second
)

// flush makes a primary flush its log from time to time. Each attempt has a new session, so it also finds
// a server that serves its old sessions, but starts no new ones.
func (w *watcher) flush(ctx context.Context, site policy.SiteID) {
	for supervise.Sleep(ctx, flushInterval) {
		var err error
		if w.beginFlush(site) {
			err = w.flushOnce(ctx, site)
			w.update(site, func(m *watched) { m.flushFailed = err != nil })
		}
		if !database.FaultOf(err).Down() && !w.member(site).DiskFull {
			w.update(site, func(m *watched) { m.unflushed = time.Time{} })
		}
	}
}

// beginFlush reports whether this voter must ask a member to flush, and then records that. A new session
// costs more than all other checks together, so one voter suffices while its flushes succeed.
func (w *watcher) beginFlush(site policy.SiteID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	m, now := w.members[site], time.Now()
	if m.Role != database.Primary {
		return false
	}
	if !m.unflushed.IsZero() {
		return true
	}
	var failing time.Duration // at another voter
	for _, r := range w.peers {
		if unflushed := r.Members[site].Unflushed; unflushed > 0 && now.Sub(r.at) < stale {
			failing = max(failing, unflushed+now.Sub(r.at))
		}
	}
	if failing == 0 && w.flusher(site, now) != w.self {
		m.flushSkipped = true
		return false
	}
	m.unflushed = now
	if m.flushSkipped { // that must not delay the failover
		m.unflushed = now.Add(-min(failing, flushInterval))
	}
	m.flushSkipped = false
	return true
}

// flusher returns the voter that asks a healthy primary to flush. It is at another site if possible,
// because the primary must serve those too. w.mu must be held.
func (w *watcher) flusher(site policy.SiteID, now time.Time) policy.NodeID {
	able := slices.DeleteFunc(slices.Clone(w.voters), func(v Voter) bool {
		r := w.peers[v.Name]
		checks := now.Sub(r.at) < stale && r.Members[site].Known && !r.Observe
		// A voter whose new sessions are refused would not notice a stuck disk.
		flushes := checks && !r.Members[site].FlushFailed
		return !flushes && v.Name != w.self
	})
	if len(able) == 0 {
		return w.self
	}
	elsewhere := slices.IndexFunc(able, func(v Voter) bool { return v.Site != site })
	return able[max(0, elsewhere)].Name
}

func (w *watcher) flushOnce(ctx context.Context, site policy.SiteID) error {
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	p, err := w.connect(ctx, site)
	if err != nil {
		return err
	}
	defer p.Close()
	return p.Flush(ctx)
}
