package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// Files that follow a service are restored at the source of their copy, and the copy carries them to the other sites. See
// replication.Points.Copy.

// copySource returns the site from which a copy is made, or "" if no store answers.
func (x *execution) copySource(ctx context.Context, d *replication.Dataset) policy.SiteID {
	now, err := x.cluster.Replicator.Direction(ctx, d.Name)
	if err != nil {
		return ""
	}
	return policy.SiteID(d.SourceSite(now))
}

// followedTo returns the other site in the metro of the target to which a copy has followed its service, or "".
func (x *execution) followedTo(ctx context.Context, d *replication.Dataset) policy.SiteID {
	source := x.copySource(ctx, d)
	if d.Service == "" || source == "" || source == x.run.To {
		return ""
	}
	status, _ := x.cluster.State(ctx) // after an error, no site is answered
	serves := slices.Contains(answeredSites(service(status, policy.ServiceID(d.Service))), source)
	if !serves || metro(status, source) != metro(status, x.run.To) {
		return ""
	}
	return source
}

// servedFiles returns the copy of the first dataset that a plan restores in place where its service is, or nil.
func (p *Plan) servedFiles() *replication.Dataset {
	for _, d := range p.Restorable {
		if d.PlacesCopy() != nil && p.InPlace() {
			return d.PlacesCopy()
		}
	}
	return nil
}

// target returns the site to which a switchover or a failover of a plan leads.
func (r *Runner) target(ctx context.Context, p *Plan) policy.SiteID {
	if files := p.servedFiles(); files != nil {
		if site := (&execution{cluster: r.cluster}).copySource(ctx, files); slices.Contains(p.From, site) {
			return site
		}
	}
	return p.To
}

// restoredCopies returns the copies whose source the run restores.
func (r *restores) restoredCopies() (all []*replication.Dataset) {
	for _, d := range r.files() {
		if d.PlacesCopy() != nil {
			all = append(all, d.PlacesCopy())
		}
	}
	return all
}

// otherStores returns the stores of a copy that are not at the target of the run.
func (r *restores) otherStores(d *replication.Dataset) (all []storedAt) {
	for _, l := range d.Stores() {
		if l.Name != d.StoreAt(string(r.run.To)) {
			all = append(all, storedAt{d.Name, l.Name})
		}
	}
	return all
}

// spread orders the runs that carry the restored files to the other stores.
func (r *restores) spread(ctx context.Context) (failed error) {
	for _, d := range r.restoredCopies() {
		if r.followedTo(ctx, d) != "" { // the order would accept the files of that site instead
			continue
		}
		for _, at := range r.otherStores(d) {
			if _, ordered := r.spreading[at]; ordered {
				continue
			}
			if order, err := r.cluster.Replicator.AcceptRestored(ctx, at.dataset, at.store); err != nil {
				failed = errors.Join(failed, err)
			} else {
				r.spreading[at] = order
			}
		}
	}
	return failed
}

// checkCopies returns whether each other store has got the restored files. Once the copy has left the target, no run of it can
// show that, so a warning replaces the wait.
func (r *restores) checkCopies(ctx context.Context, d *replication.Dataset) []Condition {
	if site := r.followedTo(ctx, d); site != "" {
		text := fmt.Sprintf("%s has followed %s to %s, which may not have got the restored files: check them there, or repeat the restore", d.Name, d.Service, site)
		return []Condition{Condition{Text: text}.tolerated()}
	}
	return words.Each(r.otherStores(d), func(at storedAt) Condition { return r.checkSpread(ctx, at) })
}

// checkSpread is met if a store has got the restored files.
func (r *restores) checkSpread(ctx context.Context, at storedAt) Condition {
	text := fmt.Sprintf("%s in %s does not have the restored files yet", at.dataset, at.store)
	order, ordered := r.spreading[at]
	if !ordered {
		return Condition{Text: text, Change: "copy them, and move the former files there to the trash"}
	}
	switch result, err := r.cluster.Replicator.RunResult(ctx, at.dataset, at.store, order); {
	case err != nil:
		return failing(words.Failure("the copy of "+at.dataset+" can't be checked", err), "")
	case !result.Complete:
		return failing(result.Reason.Of(text), "")
	}
	return Condition{Met: true}
}

// awaitsCopy reports whether the backups of a dataset read a folder that still has the former files.
func (r *restores) awaitsCopy(ctx context.Context, s Restore) bool {
	d := r.plan.restorable(s.Dataset)
	if d.PlacesCopy() == nil || r.followedTo(ctx, d.PlacesCopy()) != "" {
		return false
	}
	read := storedAt{d.PlacesCopy().Name, d.PlacesCopy().StoreAt(d.Source.Site)}
	return slices.Contains(r.otherStores(d.PlacesCopy()), read) && !r.checkSpread(ctx, read).Met
}
