package replication

import (
	"cmp"
	"context"
	"time"

	"github.com/scloudstack/pharos/replication/transfer"
)

// objectMethod copies the objects of a store one by one.
type objectMethod struct{ Dataset }

// ObjectState is the part of a State that only datasets of objects have.
type ObjectState struct {
	Overwrites int      `json:"pending_overwrites,omitempty"` // of a blocked run
	Deletes    int      `json:"pending_deletes,omitempty"`
	Pending    []string `json:"pending,omitempty"` // some of them: "* KEY" is overwritten, "- KEY" deleted
	// KeepBefore is the start of the first run after the direction was changed. Objects at the target that are older, and
	// were never copied to the new source, are kept until an operator discards them. It is zero if there are none.
	KeepBefore time.Time `json:"keep_before,omitzero"`
	// Kept are objects from before the first run in this direction that the source lacks; nil if there are none.
	Kept *Kept `json:"kept,omitempty"`
	// Foreign are objects that another program created or changed at the target later; nil if there are none.
	Foreign *Kept         `json:"foreign,omitempty"`
	History TargetHistory `json:"history,omitzero"`
	// Conflicts are the versions that lost against the serving site, as "* STORE/KEY"; nil if there are none.
	Conflicts *Kept `json:"conflicts,omitempty"`
	// Collected has a time for each store that the application uses, or may still use. Both stores of the last complete run
	// have the files that were written there before. It is nil unless the dataset follows a service.
	Collected map[string]time.Time `json:"collected,omitempty"`
}

// mostFailures is the number of failures in a row after which an owner that can't read the source leaves the lease to others.
const mostFailures = 3

func (objectMethod) own(ctx context.Context, j *job, home target) bool {
	return j.work(ctx, home, func(failures int) bool {
		if failures < mostFailures {
			return false
		}
		err := j.readSource(ctx)
		if err == nil || ctx.Err() != nil {
			return false
		}
		j.log.Warn("this node can't read the source and leaves the dataset to other nodes", "error", err)
		return true
	})
}

func (m objectMethod) run(ctx context.Context, j *job, req request, p *transfer.Progress) result {
	r := &objectRun{request: req, copier: newCopier(Place{}, Place{}, false, j.limiter, p), dataset: m.Dataset, spoolDir: j.cfg.Folder, clock: j.clock}
	if r.full {
		r.startFull()
	}
	err := r.connect(ctx, j)
	if err == nil {
		j.report(func(s *State) {
			if s.Features = r.features; r.comparing > 0 {
				s.Until = p.Started.Add(r.comparing + s.Took)
			}
			r.protect(s, p.Started)
		})
		if r.collector != nil {
			err = r.doWithCollector(ctx)
		} else {
			err = r.do(ctx)
		}
	}
	update := func(s *State) {
		if r.full {
			r.finishFull(s, err)
		}
		r.finishKept(s, err, p.Started)
	}
	return result{err: err, warning: r.warning(), completeTo: p.Started, objects: r.sources, copied: r.copied.Load(), unverified: r.unverified != nil, update: update}
}

// connect opens the stores of a run. The store with the lease is open already.
func (r *objectRun) connect(ctx context.Context, j *job) error {
	from, to, err := j.ends(r.direction)
	if err != nil {
		return err
	}
	home := j.dataset.record(j.target, r.home.Store)
	known, err := j.knownDirection(ctx)
	if err := cmp.Or(err, follow(ctx, r.direction, known, home)); err != nil {
		return err
	}
	written, other := r.home, record{}
	if r.written = to.Name; to.Name == j.target.Name {
		r.from, err = from.Open()
		other, r.record = j.dataset.record(from, r.from.Store), home
	} else if written, err = j.open(ctx, to); err == nil {
		r.from, other = r.home.Place, j.dataset.record(to, written.Store)
		r.record = other
	}
	if err == nil {
		err = agree(ctx, r.direction, home, other)
	}
	if err != nil {
		return err
	}
	r.to, r.plain = written.Place, written.features.PlainETags
	if r.features, err = written.currentFeatures(ctx); err != nil || j.dataset.Service == "" {
		return err
	}
	return r.startCollector(ctx, j, from)
}

func (objectMethod) restorable(context.Context, string, func(error)) (Restorable, error) {
	return Restorable{}, ErrNoPoints
}
