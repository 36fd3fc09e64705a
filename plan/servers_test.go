package plan

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// write sends a transaction of a client to each server that accepts it.
func (w *world) write() {
	var open []policy.SiteID
	for _, id := range allSites {
		s := w.sites[id]
		acceptsAnyway := w.without == withoutFence && s.Up() && s.Source == ""
		if (s.Writable() || acceptsAnyway) && (!s.Unfenced || id == w.answer && !w.pair) {
			w.Begin(id)
		}
		if _, acknowledged := w.Acknowledge(id); acknowledged {
			open = append(open, id)
		}
	}
	if w.pair && slices.Contains(open, "city-a") {
		w.checkFence()
	}
	if len(open) > 1 {
		w.violate("%s accept writes at the same time", open)
	}
}

// replicate starts servers, and sends each replica the log of its source.
func (w *world) replicate() {
	for id, s := range w.sites {
		if !s.Up() && past(s.StartsAt) && s.off.IsZero() {
			w.Start(id)
			s.Fenced = s.Fenced && w.without != withoutDurableFence
		}
	}
	w.Replicate()
}

// lag returns the measurements of database/lag.
func (w *world) lag() []lag.Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	status := lag.Status{Database: "orders", RPO: 5 * time.Second}
	for _, id := range allSites {
		s := w.sites[id]
		m := lag.Member{Site: string(id), Role: database.Primary, ReadOnly: !s.Writable()}
		if s.Source != "" {
			behind := time.Since(s.Complete)
			m.Role, m.CompleteTo, m.Received, m.Applied = database.Replica, s.Complete, &behind, &behind
		}
		switch {
		case !s.Unmeasured.IsZero():
			m.Reason, m.Since = lag.Reason(database.Refused), s.Unmeasured
		case !s.Up():
			m.Reason, m.Since = lag.Reason(database.Unreachable), s.Stopped
		case w.ReplicationFault(id) != "":
			m.Disconnected = s.Complete
		}
		if s.unknownRole {
			m.Role = database.Unknown
		}
		status.Members = append(status.Members, m)
	}
	return []lag.Status{status}
}

// newClient returns the source of the sessions of a process.
func (p *process) newClient() *databasetest.Client {
	return &databasetest.Client{
		Set: p.w.Set, Name: string(p.Name), Do: p.do, Pause: p.pause, Delay: p.w.delay, Alive: func() bool { return p.process == p },
		Reaches: func(id policy.SiteID) bool {
			return past(p.blindUntil) && past(p.misses[id]) && p.w.sites[id].off.IsZero() && p.w.linked(p.Site, id)
		},
	}
}

// files is the dataset. Its stores have the names of their sites.
type files struct {
	source   policy.SiteID
	ordered  []time.Time   // start of each copy that a run has ordered
	backlog  time.Duration // that the first copy needs
	each     time.Duration // that each copy needs, if that exceeds a tick
	advances bool          // the copy reports its progress
	busy     bool          // each copy finds changes
}

func storeAt(id policy.SiteID) replication.Location {
	return replication.Location{Name: string(id), Site: string(id)}
}

func (w *world) copies() []replication.Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	var list []replication.Status
	for _, id := range allSites {
		s := replication.Status{Dataset: "photos", Target: string(id), Goal: time.Minute, CompleteTo: time.Now().Add(-time.Second)}
		for _, end := range []*site{w.sites[id], w.sites[w.files.source]} {
			if !end.off.IsZero() {
				s.Condition, s.Reason, s.CompleteTo = replication.Failing, "no answer", end.off.Add(-time.Second)
			}
		}
		if w.files.advances {
			s.DoneBytes = int64(time.Since(w.began))
		}
		if id != w.files.source {
			list = append(list, s)
		}
	}
	if w.vault != nil && !past(w.vault.slowUntil) {
		list = append(list, replication.Status{Dataset: "uploads", Target: "vault", DoneBytes: int64(time.Since(w.began))})
	}
	return list
}

func (p *process) Direction(_ context.Context, dataset string) (d replication.Direction, err error) {
	err = p.do("", func() error {
		d.Source = string(p.w.files.source)
		if dataset == "uploads" {
			d.Source, d.Since = string(p.w.vault.source), p.w.vault.since
		}
		return nil
	})
	return d, err
}

func (p *process) SetSource(_ context.Context, dataset, store string) (replication.Direction, error) {
	return replication.Direction{Source: store}, p.do("reverse", func() error {
		if dataset == "uploads" {
			p.w.vault.setSource(policy.SiteID(store))
			return nil
		}
		p.w.files.source = policy.SiteID(store)
		p.w.logf("%s: files are copied from %s", p.Name, store)
		return nil
	})
}

func (p *process) RunNow(_ context.Context, dataset, _ string) (number uint64, err error) {
	err = p.do("copy", func() error {
		if dataset != "photos" {
			number = p.w.vault.order()
			return nil
		}
		p.w.files.ordered = append(p.w.files.ordered, time.Now())
		number = uint64(len(p.w.files.ordered))
		return nil
	})
	return number, err
}

// RunResult lets each copy take a tick. Every second copy finds changes.
func (p *process) RunResult(_ context.Context, dataset, _ string, number uint64) (r replication.RunResult, err error) {
	err = p.do("", func() error {
		if dataset != "photos" {
			r.Complete = p.w.vault.complete >= number
			return nil
		}
		f := p.w.files
		r = replication.RunResult{Complete: time.Since(f.ordered[number-1]) >= max(tick, f.each) && time.Since(f.ordered[0]) >= f.backlog, Copied: int64(number % 2)}
		if f.busy {
			r.Copied = 1
		}
		return nil
	})
	return r, err
}
