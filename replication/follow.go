package replication

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Serving is the site of a service, as this node answers it.
type Serving struct {
	Site string // empty if the answer has addresses of no site, or of several
	// Current reports that this node has a quorum, so that its answer is that of the cluster.
	Current bool
}

const (
	followInterval = 250 * time.Millisecond
	// followDelay is the time by which each node waits longer than the node before it, and for which an answer must differ
	// from the direction unless this node has seen the move. Entries can arrive in any order.
	followDelay = 5 * time.Second
)

// follower keeps the source of a dataset at the site that serves its service.
type follower struct {
	*Replicator
	site    string    // that was last seen to serve
	moved   bool      // this node has seen the service move there, and the direction has not followed yet
	differs time.Time // since when the direction differs; zero if it does not
}

// followServices runs a follower for each dataset that a service needs, until ctx ends.
func (r *Replicator) followServices(ctx context.Context, cfg Config) {
	var all supervise.WaitGroup
	for _, d := range cfg.Datasets {
		if d.Service == "" || !cfg.Active || r.trust.cluster.Serving == nil {
			continue
		}
		all.Go(ctx, func() { r.listSources(ctx, cfg, d) })
		f := r.follower(d.Name)
		all.Go(ctx, func() {
			for supervise.Sleep(ctx, followInterval) {
				if err := f.follow(ctx, cfg, d); err != nil && ctx.Err() == nil {
					r.log.Warn("the dataset can't follow its service yet", "dataset", d.Name, "service", d.Service, "error", err)
					supervise.Sleep(ctx, followDelay)
				}
			}
		})
	}
	all.Wait()
}

// follower returns the follower of a dataset. It outlasts reloads, which can move the service too.
func (r *Replicator) follower(dataset string) *follower {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.followers[dataset] == nil {
		r.followers[dataset] = &follower{Replicator: r}
	}
	return r.followers[dataset]
}

// follow changes the direction if that is due. A node without a quorum follows only a move that it has seen, such as an
// override: otherwise its answer may be older than the direction.
func (f *follower) follow(ctx context.Context, cfg Config, d Dataset) error {
	cluster := f.trust.cluster
	serving := cluster.Serving(ctx, d.Service)
	now, err := f.trust.direction(ctx, d)
	if err != nil {
		return err
	}
	name := d.StoreAt(serving.Site)
	if serving.Site == "" || name == "" {
		return nil
	}
	if serving.Site != f.site {
		f.site, f.moved, f.differs = serving.Site, f.site != "", time.Time{}
	}
	agrees := name == cmp.Or(now.Source, d.Source.Name)
	if agrees {
		f.moved = false
	}
	mayBeStale := !f.moved && !serving.Current
	if agrees || mayBeStale || cluster.Moving(ctx, d.Service) {
		f.differs = time.Time{}
		return nil
	}
	f.differs = cmp.Or(f.differs, time.Now())
	delay := cfg.turn(serving.Site)
	if !f.moved {
		delay += followDelay
	}
	if time.Since(f.differs) < delay {
		return nil
	}
	_, err = f.SetSource(ctx, d.Name, name)
	return err
}

// turn returns how long this node leaves a task to the nodes before it. Those at the site come first.
func (c Config) turn(site string) time.Duration {
	const mostTurns = 3
	rank := func(n Node) string { return fmt.Sprint(n.Site != site, n.Name) }
	before := slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool { return rank(n) >= rank(Node{Name: c.Node, Site: c.Site}) })
	return time.Duration(min(len(before), mostTurns)) * followDelay
}

// listSources lists each new source of a dataset when it is the turn of this node, until ctx ends.
func (r *Replicator) listSources(ctx context.Context, cfg Config, d Dataset) {
	var listed time.Time // Direction.Since
	sources := map[string]time.Time{}
	for supervise.Sleep(ctx, followInterval) {
		now, _ := r.trust.direction(ctx, d) // fails only while the node stops
		current, err := d.From(now.Source)  // runs report an unknown store
		source := current.Source
		newSource := err == nil && now.Since.After(listed)
		if newSource {
			sources[source.Name] = now.Since
		}
		if !newSource || !source.Usable(cfg.Node, cfg.Site) {
			continue
		}
		if time.Since(now.Since).Abs() < cfg.turn(source.Site) {
			continue
		}
		if err := d.listSource(ctx, source, sources, now); err == nil {
			listed = now.Since
		} else if ctx.Err() == nil {
			r.log.Warn("can't list the new source of a dataset", "dataset", d.Name, "store", source.Name, "error", err)
			supervise.Sleep(ctx, followDelay)
		}
	}
}

// listSource adds the youngest copies at a new source to its ledger, and the former sources: see NoteNewSource.
func (d Dataset) listSource(ctx context.Context, source Location, sources map[string]time.Time, now Direction) error {
	at, err := d.Open(source)
	if err != nil {
		return err
	}
	return d.record(source, at.Store).ledger().NoteNewSource(ctx, at.Prefix, d.Source.Name, sources, now.Since)
}

// ledger returns the ledger in the store of a control record. Only nodes with the role replicate may sign it.
func (r record) ledger() objects.Ledger {
	return objects.Ledger{
		Dataset: r.dataset.Name, Name: r.name, Store: r.file.Store,
		Sign: func(message []byte) (string, []byte) { return r.config().Node, ed25519.Sign(r.cluster.Key, message) },
		Verify: func(node string, message, signature []byte) bool {
			signer, _ := r.signer(node)
			return signer.Replicates && ed25519.Verify(signer.Key, message, signature)
		},
	}
}

// CheckSource returns an error if a dataset follows a service that is served at the site of another store.
func (r *Replicator) CheckSource(ctx context.Context, dataset, name string) error {
	d, err := r.config().Find(dataset)
	if err != nil || d.Service == "" {
		return err
	}
	site := r.trust.cluster.Serving(ctx, d.Service).Site
	if serving := d.StoreAt(site); site != "" && serving != "" && serving != name {
		return fmt.Errorf("dataset %s %w %s, which is served at %s: move the service, for example with 'pharos drain' or 'pharos failover'", d.Name, ErrFollows, d.Service, site)
	}
	return nil
}
