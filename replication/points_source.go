package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/objects"
)

// Movable reports whether the source is a path or a machine that can move to the places of the dataset. Its Direction names a site.
func (d Dataset) Movable() bool {
	return len(d.Places()) > 0 && !d.traits().hasLog && d.PlacesCopy() == nil
}

// hasDirection reports whether a Direction can change the source.
func (d Dataset) hasDirection() bool { return d.traits().sourceIsStore || d.Movable() }

// SourceSite returns the site of the source in a direction, or "". A database has none: its backups follow its primary.
func (d Dataset) SourceSite(now Direction) string {
	d, _ = d.directed(now.Source) // runs report an unknown name
	return d.Source.Site
}

// directed returns the dataset with the source that a Direction names.
func (d Dataset) directed(name string) (Dataset, error) {
	if d.traits().sourceIsStore {
		return d.From(name)
	}
	if name == "" || !d.Movable() {
		return d, nil
	}
	place, found := d.PlaceAt(name)
	if !found && name != d.Source.Site {
		sites := words.Each(d.Places(), func(p RestorePlace) string { return p.Site })
		return d, fmt.Errorf("dataset %s has no place at the site %q: expected %s", d.Name, name, strings.Join(sites, " or "))
	}
	if !found || d.readsPlace(place) {
		return d, nil
	}
	if place.Path != d.Source.Dir { // the snapshot is that of another path
		d.Points = new(*d.Points)
		d.Points.Pre, d.Points.Post = nil, nil
	}
	if d.RunOn != "" {
		d.RunOn = place.Node
	}
	migrates := d.traits().onHypervisor && d.Source.Node == ""
	d.Source = Location{Site: place.Site, Node: place.Node, Dir: place.Path}
	if migrates {
		d.Source.Node = ""
	}
	return d, nil
}

// readsPlace reports whether the configured source is the path of a place, or a snapshot of it.
func (d Dataset) readsPlace(p RestorePlace) bool {
	if d.traits().onHypervisor {
		return d.reaches(p.Node, p.Site)
	}
	return d.Source.Local(p.Node, p.Site) && (p.Path == d.Source.Dir || d.Points.Pre != nil)
}

// mayCopy reports whether a node is eligible in any direction of a path or a machine.
func (d Dataset) mayCopy(target Location, node, site string) bool {
	return d.Eligible(target, node, site) || d.Movable() && slices.ContainsFunc(d.Places(), func(p RestorePlace) bool {
		there, _ := d.directed(p.Site)
		if p.Node == node && target.Usable(node, site) {
			return true
		}
		// A machine can migrate to the other hypervisors of the place's site.
		return d.traits().onHypervisor && there.Eligible(target, node, site)
	})
}

// checkSourceName returns the name with which a Direction makes a store or a site the source.
func (d Dataset) checkSourceName(name string, now Direction) (string, error) {
	if !d.Movable() {
		_, err := d.From(name)
		return name, err
	}
	next, err := d.directed(name)
	configuredSource := next.Source.Node == d.Source.Node && next.Source.Dir == d.Source.Dir && next.Source.Site == d.Source.Site
	if now.Source == "" && configuredSource {
		return "", err
	}
	return name, err
}

// direction returns the last direction that the job has read.
func (j *job) direction() Direction {
	j.mu.Lock()
	defer j.mu.Unlock()
	return newest(j.orders.Direction, j.state.Direction)
}

// lacksSource reports whether the path or the machine is on another node.
func (j *job) lacksSource(now Direction) bool {
	d, _ := j.dataset.directed(now.Source) // the configured source reports an unknown site
	return d.Movable() && !d.Eligible(j.target, j.cfg.Node, j.cfg.Site) || j.leavesMachine()
}

// sourceInterval is the time between two reads of the direction by a node whose path is not the source.
const sourceInterval = 2 * time.Second

// ownAtSource takes the lease only while this node has the source, until ctx ends.
func (j *job) ownAtSource(ctx context.Context, home target) {
	at := j.dataset.record(j.target, home.Store)
	for {
		r, _, err := at.Read(ctx)
		j.seen(r, err)
		if err == nil {
			err = j.confirmDirection(ctx, j.direction(), home)
		}
		if _, moved := errors.AsType[*reversedError](err); !moved && !j.lacksSource(j.direction()) {
			j.copyWithLease(ctx, home)
		}
		if j.awaitTurn(ctx) != nil {
			return
		}
	}
}

// confirmDirection returns an error if the store or the cluster has a newer direction. A store that was down during the
// change gets it now.
func (j *job) confirmDirection(ctx context.Context, now Direction, home target) error {
	if !j.dataset.Movable() {
		return nil
	}
	at := j.dataset.record(j.target, home.Store)
	stored, err := at.readDirection(ctx)
	known, err2 := at.direction(ctx, j.dataset)
	if err := errors.Join(err, err2); err != nil {
		return err
	}
	return follow(ctx, now, newest(stored, known), at)
}

// atSource returns the method for the path that a run must read.
func (m pointMethod) atSource(ctx context.Context, j *job, r request) (_ pointMethod, err error) {
	if j.lacksSource(r.direction) { // the next renewal gives up the lease
		<-ctx.Done()
		return m, ctx.Err()
	}
	m.Dataset, err = m.directed(r.direction.Source)
	if err != nil {
		return m, &objects.BlockedError{Reason: err.Error()}
	}
	return m, j.confirmDirection(ctx, r.direction, r.home)
}
