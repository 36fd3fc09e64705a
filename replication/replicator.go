package replication

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// Replicator runs the jobs that this node can carry out.
type Replicator struct {
	// Clock dates the trash and the recovery points, and permits their expiry. It must not change once Run is called.
	Clock backup.Clock

	log     *slog.Logger
	trust   *trust
	held    holds
	surveys surveys
	client  *store.Client // for the directories of other nodes

	mu         sync.Mutex // guards the fields below
	configured Config
	members    memberships
	cfg        Config          // configured, with the members in place of the patterns
	jobs       map[string]*job // by dataset and target
	slots      map[string]dblog.Slot
	followers  map[string]*follower // by dataset
	changed    chan struct{}        // configured has changed
	grown      chan struct{}        // members has
}

// New returns a replicator that does nothing until Run.
func New(cfg Config, cluster Cluster, log *slog.Logger) *Replicator {
	r := &Replicator{log: log, jobs: map[string]*job{}, followers: map[string]*follower{}, changed: make(chan struct{}, 1)}
	r.trust = &trust{cluster: cluster, config: r.config, log: log}
	r.client = cfg.newClient(func() (ed25519.PrivateKey, error) { return cluster.Key, nil })
	r.members, r.grown = memberships{}, make(chan struct{}, 1)
	r.configure(cfg)
	return r
}

// Reconfigure replaces the settings. Jobs with changed settings start again.
func (r *Replicator) Reconfigure(cfg Config) {
	r.configure(cfg)
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

func (r *Replicator) configure(cfg Config) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.configured = cfg.withTrust(r.trust).withClient(r.client)
	r.cfg = r.configured.expanded(r.members)
}

func (r *Replicator) config() Config {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cfg
}

// Run copies until ctx ends. It may be called again.
func (r *Replicator) Run(ctx context.Context) error {
	defer r.client.Close()
	var upkeep supervise.WaitGroup // needs no lease
	defer upkeep.Wait()
	defer r.reconcile(ctx, Config{})
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	upkeep.Go(ctx, func() { r.checkSlots(ctx) })
	upkeep.Go(ctx, func() { r.storeHolds(ctx) })
	cfg := r.config()
	for _, d := range cfg.withPoints() {
		upkeep.Go(ctx, func() {
			if err := d.Points.removeLeftSnapshot(ctx, snapshotMark(cfg.Folder, d.Name)); err != nil {
				r.log.Warn("can't remove the snapshot of an interrupted run", "dataset", d.Name, "error", err)
			}
		})
	}
	r.checkBandwidth()
	r.surveys.began = time.Now()
	for {
		cfg := r.Config()
		r.reconcile(ctx, r.config())
		stopFollowing := start(ctx, func(ctx context.Context) { r.followServices(ctx, cfg) })
		stopWatching := start(ctx, func(ctx context.Context) {
			defer start(ctx, func(ctx context.Context) { r.watchPatterns(ctx, cfg) })()
			r.watchHypervisor(ctx, cfg)
			<-ctx.Done()
		})
		r.reconcileMembers(ctx)
		stopWatching()
		stopFollowing()
		if ctx.Err() != nil {
			return nil
		}
	}
}

// reconcileMembers starts the jobs of new members, until the settings change or ctx ends.
func (r *Replicator) reconcileMembers(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.changed:
			return
		case <-r.grown:
			r.reconcile(ctx, r.config())
		}
	}
}

// checkBandwidth logs a warning if a configured bandwidth may not be reached.
func (r *Replicator) checkBandwidth() {
	if !slices.ContainsFunc(r.config().Datasets, func(d Dataset) bool { return d.Bandwidth > 0 }) {
		return
	}
	if err := store.CheckBBR(); err != nil {
		r.log.Warn("over a line with packet loss, copies may not reach their bandwidth, because this host does not allow the congestion control BBR: see 'Long lines' in docs/replication.md", "error", err)
	}
}

// reconcile stops the jobs that are no longer configured and starts the new jobs.
func (r *Replicator) reconcile(ctx context.Context, cfg Config) {
	wanted := map[string]*job{}
	for _, d := range cfg.Datasets {
		for _, t := range d.Targets {
			if cfg.Active && d.mayCopy(t, cfg.Node, cfg.Site) {
				j := newJob(cfg, d, t, r.log)
				j.clock, j.held, j.surveys, wanted[d.Name+"/"+t.Name] = r.Clock, &r.held, &r.surveys, j
			}
		}
	}
	var stopping supervise.WaitGroup
	for _, j := range r.removeUnwanted(wanted) {
		stopping.Go(ctx, j.stop)
	}
	stopping.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, j := range wanted {
		j.stop = start(ctx, j.run)
		r.jobs[name] = j
	}
}

// removeUnwanted removes and returns the jobs that must stop. It deletes the other jobs from wanted.
func (r *Replicator) removeUnwanted(wanted map[string]*job) []*job {
	r.mu.Lock()
	defer r.mu.Unlock()
	var old []*job
	for name, now := range r.jobs {
		next := wanted[name]
		if next != nil && next.sameWork(now) {
			now.limiter.SetRate(next.dataset.Bandwidth)
			delete(wanted, name)
			continue
		}
		old = append(old, now)
		delete(r.jobs, name)
	}
	return old
}

// sameWork reports whether two jobs differ at most in their bandwidth.
func (j *job) sameWork(other *job) bool {
	a, b := j.dataset, other.dataset
	a.Bandwidth, a.trust = b.Bandwidth, b.trust
	return reflect.DeepEqual(a, b) && reflect.DeepEqual(j.target, other.target)
}

// start calls run in a goroutine. stop ends its context and waits for it.
func start(ctx context.Context, run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var done supervise.WaitGroup
	done.Go(ctx, func() { run(ctx) })
	return func() {
		cancel()
		done.Wait()
	}
}

// Status returns the state of each dataset at each target. It is Unknown if this node cannot use the stores.
func (r *Replicator) Status() []Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := []Status{}
	for _, d := range r.cfg.Datasets {
		for _, t := range d.Targets {
			j := r.jobs[d.Name+"/"+t.Name]
			if j == nil {
				j = newJob(r.cfg, d, t, r.log)
				j.state.Condition = Unknown
			}
			s := j.status()
			if slot, checked := r.slots[d.Name+"/"+t.Name]; checked {
				s.Slot = &slot
			}
			all = append(all, s)
		}
	}
	return all
}

// reached is the job of a target. If it does not run on this node, it can still give orders to the owner.
type reached struct {
	*job
	to     string // the store that is written to now
	unread error  // the reason why it can't give orders, or nil
}

// find returns the job that copies a dataset to a target, or those of all targets if target is empty. It must be able to
// read a lease, because the direction determines which stores are targets.
func (r *Replicator) find(ctx context.Context, dataset, target string) ([]reached, error) {
	r.mu.Lock()
	cfg, running := r.cfg, maps.Clone(r.jobs)
	r.mu.Unlock()
	d, err := cfg.Find(dataset)
	if err != nil {
		return nil, err
	}
	// A job that does not own its lease learns of a reversal only when it next reads that lease.
	now, _ := r.trust.direction(ctx, d) // fails only while the node stops
	all := make([]reached, len(d.Targets))
	for i, t := range d.Targets {
		all[i].job = running[d.Name+"/"+t.Name]
		if all[i].job == nil {
			all[i].job = newJob(cfg, d, t, r.log)
			all[i].unread = all[i].readOwner(ctx)
		}
		if its := all[i].status().Direction; its.newer(now) {
			now = its
		}
	}
	if !slices.ContainsFunc(all, func(j reached) bool { return j.unread == nil }) {
		return nil, cfg.elsewhere(d, all[0].unread)
	}
	if d, err = d.directed(now.Source); err == nil {
		_, err = d.Target(target)
	}
	if err != nil {
		return nil, err
	}
	for i, t := range d.Targets {
		all[i].to = t.Name
	}
	return slices.DeleteFunc(all, func(j reached) bool { return target != "" && j.to != target }), nil
}

// readOwner reads the lease for a job that does not run on this node. It is an error if the lease never had an owner: the
// directory of the store may not be mounted here. Without conditional writes, only the node of run_on may give orders.
func (j *job) readOwner(ctx context.Context) error {
	if !j.target.Readable(j.cfg.Node, j.cfg.Site) {
		return ErrElsewhere
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if err := j.readLease(ctx); err != nil {
		return fmt.Errorf("%w: %w", ErrElsewhere, err)
	}
	conditional := j.status().Features.ConditionalWrites && j.status().Target == j.target.Name // after a reversal, the features are those of another store
	pinnedElsewhere := j.dataset.RunOn != "" && j.dataset.RunOn != j.cfg.Node
	if j.read.IsZero() || pinnedElsewhere && !conditional {
		return ErrElsewhere
	}
	return nil
}

// Order changes the orders of a dataset at a target, or at all if target is empty. The error names the targets whose
// owners do not get the order, and is an ErrPartial if others do.
func (r *Replicator) Order(ctx context.Context, dataset, target string, change func(*Orders)) error {
	return r.orderEach(ctx, dataset, target, func(_ string, o *Orders) { change(o) })
}

// OrderRun orders a run like Order, with the options Full, Accept and Discard. It returns the numbers of the orders by
// Status.Lease. They can't be derived from a status, which may be older than the last order.
func (r *Replicator) OrderRun(ctx context.Context, dataset, target string, options Orders) (map[string]uint64, error) {
	numbers := map[string]uint64{}
	err := r.orderEach(ctx, dataset, target, func(lease string, o *Orders) {
		o.Run++
		o.Full, o.Accept, o.Discard = options.Full, options.Accept, options.Discard
		numbers[lease] = o.Run
	})
	return numbers, err
}

func (r *Replicator) orderEach(ctx context.Context, dataset, target string, change func(lease string, o *Orders)) error {
	jobs, err := r.find(ctx, dataset, target)
	if err != nil {
		return err
	}
	var missed []error
	for _, j := range jobs {
		err := j.unread
		if err == nil {
			err = j.order(ctx, func(o *Orders) { change(j.target.Name, o) })
		}
		if err != nil {
			nodes := strings.Join(j.cfg.Eligible(j.dataset, j.target), " or ")
			missed = append(missed, fmt.Errorf("the copy of %s in %s did not get the order: %w: repeat the command with --to %s on %s", dataset, j.to, err, j.to, nodes))
		}
	}
	if len(missed) > 0 && len(missed) < len(jobs) {
		return fmt.Errorf("%w: %w", ErrPartial, errors.Join(missed...))
	}
	return errors.Join(missed...)
}

func (j *job) order(ctx context.Context, change func(*Orders)) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout) // the other targets are waiting
	defer cancel()
	at, err := j.openRecord()
	if err != nil {
		return err
	}
	err = at.changeOrders(ctx, change)
	j.poke()
	return err
}

// poke makes the owner read its orders now, if it is this node.
func (j *job) poke() {
	j.mu.Lock()
	lease := j.lease
	j.mu.Unlock()
	if lease != nil {
		lease.Poke()
	}
}

// ReadStatus reads the state of all datasets from their leases, without a running node. Stores that can't be read have
// the condition Unknown and the reason.
func ReadStatus(ctx context.Context, cfg Config) []Status {
	cfg = cfg.expanded(cfg.storedMembers(ctx))
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	var jobs []*job
	for _, d := range cfg.withTrust(cfg.readOnly()).Datasets {
		for _, t := range d.Targets {
			jobs = append(jobs, newJob(Config{}, d, t, slog.New(slog.DiscardHandler)))
		}
	}
	all := make([]Status, len(jobs))
	var reading supervise.WaitGroup
	for i, j := range jobs {
		reading.Go(ctx, func() {
			if err := j.readLease(ctx); err != nil {
				j.state = State{Condition: Unknown, Reason: err.Error()}
			}
			all[i] = j.status()
		})
	}
	reading.Wait()
	return all
}

// openRecord returns the record with the lease of the job.
func (j *job) openRecord() (record, error) {
	j.mu.Lock()
	lease := j.lease
	j.mu.Unlock()
	if lease != nil {
		return lease.Records.(record), nil // the abilities of its store are known
	}
	at, err := j.target.Open()
	return j.dataset.record(j.target, at.Store), err
}

func (j *job) readLease(ctx context.Context) error {
	at, err := j.openRecord()
	if err != nil {
		return err
	}
	r, _, err := at.Read(ctx)
	if err == nil {
		j.seen(r, nil)
	}
	return err
}

// Newest returns, for each dataset and target, the state that was published last.
func Newest(own []Status, others ...[]Status) []Status {
	all := slices.Concat(own, slices.Concat(others...))
	own = slices.Clone(own)
	now := time.Now()
	for _, o := range all[len(own):] {
		for i, s := range own {
			if o.Dataset != s.Dataset || o.Lease != s.Lease {
				continue
			}
			if o.publishedAfter(s, now) {
				own[i] = o.withoutFuture(now)
			}
			own[i].Versions = s.Versions.newest(o.Versions)
			own[i].showHidden()
		}
	}
	for i, s := range own {
		own[i].Usage, own[i].CompleteTo = s.ownersUsage(all), s.lastCompleteTo(all, now)
	}
	return own
}

// Config returns the settings, whose stores reach the directories of other nodes with the key of this node. The other
// parts of a node must take their datasets from it.
func (r *Replicator) Config() Config {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.configured
}

// Dataset returns a dataset of Config.
func (r *Replicator) Dataset(name string) (Dataset, error) { return r.Config().Find(name) }
