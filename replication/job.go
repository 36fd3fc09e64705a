package replication

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// job copies between the source of a dataset and a target while this node owns the lease, and reads the state of the
// owner otherwise. See ends for the direction.
type job struct {
	cfg     Config
	dataset Dataset
	method  method   // of the dataset; a simulation replaces its source
	target  Location // its store has the lease
	log     *slog.Logger
	limiter *meter.Limiter
	clock   backup.Clock
	meter   store.Meter
	held    *holds   // nil if it does not run on this node
	surveys *surveys // nil if it does not run on this node
	stop    func()   // returns when the job has ended; nil if it does not run on this node

	listing chan struct{} // full while the versions are listed

	mu     sync.Mutex // guards the fields below
	state  State
	orders Orders
	// inherited is Orders.Run when this node got the lease. An order up to this number accepts and discards nothing,
	// because a store can replay it to a node that has not seen the later records.
	inherited uint64
	owner     string
	idleState
	read    time.Time
	err     error      // of the last access to the lease
	active  *activeRun // nil between runs
	logMark dblog.Mark // the last to which the log of a database was stored, also before its first base backup
	lease   *store.Lease

	changed   chan struct{} // see wake
	announced chan struct{} // has a value after an order that announces another one

	// State.CompleteTo and State.Stored in the node's data folder. Only run and its callees use them.
	saved      time.Time
	savedPoint uint64

	fittingKey string // the fingerprint of a key that fits the repository. Only the stream of a log uses it

	surveyed bool // see knownDirection. Only runs use it
	kills    int  // see runMark. Only runs use it
}

// activeRun is the current run of a job.
type activeRun struct {
	full     bool
	progress *meter.Progress
	cancel   func()
}

const (
	repeatOpen    = 30 * time.Second // until stores that can't be used are tried again
	firstRetry    = time.Minute      // after a failed run, doubled each time
	longestRetry  = time.Hour
	priorityDelay = 10 * time.Second // of nodes outside of the source's site
)

func newJob(cfg Config, d Dataset, target Location, log *slog.Logger) *job {
	return &job{
		cfg: cfg, dataset: d, method: d.method(), target: target, log: log.With("dataset", d.Name, "target", target.Name),
		limiter: meter.NewLimiter(d.Bandwidth), changed: make(chan struct{}, 1), announced: make(chan struct{}, 1),
		listing: make(chan struct{}, 1), state: State{Condition: Waiting, Begun: time.Now()},
	}
}

// run runs the job until ctx ends.
func (j *job) run(ctx context.Context) {
	ctx = store.WithMeter(ctx, &j.meter)
	j.loadState()
	if j.target.locked() {
		defer start(ctx, j.watchVersions)()
	}
	for logged := (time.Time{}); ; {
		home, err := j.open(ctx, j.target)
		if err = cmp.Or(j.dataset.trust.checkKey(), err); err == nil {
			j.own(ctx, home)
			return
		}
		j.report(func(s *State) { s.finish(err, time.Now()) })
		if time.Since(logged) >= repeatOpen {
			logged = time.Now()
			j.log.Warn("can't replicate", "error", err)
		}
		pause := repeatOpen
		if errors.Is(err, store.ErrUnavailable) {
			pause = time.Second // the node with the store may be starting, and a service may wait for the copy
		}
		if !supervise.Sleep(ctx, pause) {
			return
		}
	}
}

// target is a place that was tested for writing.
type target struct {
	objects.Place
	features store.Features
	locker   store.Locker // nil unless it is a bucket
}

// open opens and tests a store that is written to.
func (j *job) open(ctx context.Context, l Location) (target, error) {
	at, err := j.dataset.Open(l)
	if err != nil {
		return target{}, err
	}
	f, err := store.Check(ctx, at.Store)
	if errors.Is(err, store.ErrNoLock) {
		return target{}, &objects.BlockedError{Reason: fmt.Sprintf("store %s: %v", l.Name, err)}
	}
	if err != nil {
		return target{}, fmt.Errorf("test of store %s: %w", l.Name, err)
	}
	if !f.ConditionalWrites && j.dataset.RunOn == "" {
		err = &objects.BlockedError{Reason: fmt.Sprintf("store %s ignores or refuses conditions on writes, so two nodes could overwrite each other's changes: set datasets.%s.run_on to one node", l.Name, j.dataset.Name)}
	}
	locker, _ := at.Store.(store.Locker)
	return target{objects.Place{Store: conditional{at.Store, f, new(sync.Mutex)}, Prefix: at.Prefix}, f, locker}, err
}

// currentFeatures returns the features with the versioning of this moment: it can be suspended at any time.
func (t target) currentFeatures(ctx context.Context) (f store.Features, err error) {
	f = t.features
	f.Versioning, err = t.Store.Versioned(ctx)
	if errors.Is(err, store.ErrCredentials) {
		return f, nil // the trash is safe with and without versioning
	}
	return f, err
}

// own copies whenever this node has the lease. If it can't read the source, it leaves the lease to another eligible node.
func (j *job) own(ctx context.Context, home target) {
	if j.dataset.Movable() || j.dataset.traits().onHypervisor {
		j.ownAtSource(ctx, home)
	}
	for ctx.Err() == nil {
		j.copyWithLease(ctx, home)
		for supervise.Sleep(ctx, repeatOpen) {
			_ = j.readLease(ctx) // the direction may have changed
			if !j.dataset.traits().sourceIsStore || j.readSource(ctx) == nil {
				break
			}
		}
	}
}

// copyWithLease waits for the lease and copies while it is held. It returns when ctx ends, or when this node can't read the
// source. The lease is free then.
func (j *job) copyWithLease(ctx context.Context, home target) {
	ctx, release := context.WithCancel(ctx)
	defer release()
	lease := store.NewLease(store.Lease{
		Records: j.dataset.record(j.target, home.Store), Owner: j.cfg.Node, Delay: j.delay, Due: j.due,
		State: func() json.RawMessage {
			j.mu.Lock()
			defer j.mu.Unlock()
			text, _ := json.Marshal(j.current()) // it has only plain fields
			return text
		},
		Seen: func(r store.LeaseRecord, err error) {
			j.seen(r, err)
			if err == nil {
				j.saveState(r)
			}
			if j.lacksSource(j.direction()) {
				release()
			}
		},
	})
	j.mu.Lock()
	j.lease = lease
	j.mu.Unlock()
	lease.Run(ctx, func(ctx context.Context) {
		j.log.Info("this node replicates the dataset now")
		var watcher supervise.WaitGroup
		defer watcher.Wait()
		watching, stop := context.WithCancel(ctx)
		defer stop()
		watcher.Go(ctx, func() { j.watchOrders(watching, lease) })
		if !j.method.own(ctx, j, home) {
			release()
		}
	})
}

// delay returns store.Lease.Delay: the nodes at the site of the current source have priority. For recovery points, which
// need much memory, so do the nodes that answer no DNS.
func (j *job) delay() time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()
	if from, _, _ := j.ends(j.orders.Direction); from.Site != "" && from.Site != j.cfg.Site {
		return priorityDelay
	}
	answersDNS := slices.ContainsFunc(j.cfg.Nodes, func(n Node) bool { return n.Name == j.cfg.Node && n.DNS })
	better := func(n Node) bool { return !n.DNS && j.dataset.Eligible(j.target, n.Name, n.Site) }
	if j.dataset.Points != nil && answersDNS && slices.ContainsFunc(j.cfg.Nodes, better) {
		return priorityDelay / 2
	}
	return 0
}

// seen takes the state of another owner, and the orders of operators.
func (j *job) seen(r store.LeaseRecord, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if errors.Is(err, store.ErrUntrusted) {
		if !errors.Is(j.err, store.ErrUntrusted) {
			j.log.Warn("replication is blocked", "reason", err)
		}
		j.owner, j.idle, j.read = "", false, time.Now() // newer than the report of the last owner
	}
	j.err = err
	if err != nil {
		j.noteUnread()
		return
	}
	orders, _ := parseOrders(r.Orders)                                                           // an error means a later release
	if stillOwner := r.Owner != "" && r.Owner == j.cfg.Node && r.Owner == j.owner; !stillOwner { // at first also the state of this node's former process
		state := State{Condition: Waiting}
		if len(r.State) > 0 && json.Unmarshal(r.State, &state) != nil {
			state = State{Condition: Unknown, Reason: "the owner runs another release"}
		}
		if state.Folders != "" && state.Folders != j.folders() {
			state.begin(state.Direction)
			state.Begun = time.Time{}
		}
		if len(r.State) == 0 || state.Stored == 0 && state.Folders == j.folders() { // the record may be lost with the recovery points
			state.PointState = j.state.PointState
		}
		if state.CompleteTo.IsZero() {
			state.Begun = cmp.Or(state.Begun, j.state.Begun)
		}
		state.Versions = j.state.Versions.newest(state.Versions)
		j.state, j.inherited = state, orders.Run
	}
	before := j.orders
	j.orders = orders
	j.noteOwner(r)
	if j.active != nil && j.interrupts(before) {
		j.active.cancel()
	}
	if j.orders != before {
		j.wake()
	}
	if orders.Next > before.Next && orders.Run > j.state.Ended {
		select {
		case j.announced <- struct{}{}:
		default:
		}
	}
}

// interrupts reports whether an order must not wait for the end of the current run. A full run may take days. The caller
// holds mu.
func (j *job) interrupts(before Orders) bool {
	now := j.orders
	paused, resumed := now.Paused && !before.Paused, before.Paused && !now.Paused
	othersWait := now.Run > j.state.Done || resumed
	sourceChanged := now.Direction.newer(j.state.Direction) || !now.Restored.Equal(before.Restored)
	if sourceChanged || paused {
		return true
	}
	return j.active.full && othersWait
}

// wake makes wait check again whether a run is due.
func (j *job) wake() {
	select {
	case j.changed <- struct{}{}:
	default:
	}
}

func (j *job) report(change func(*State)) {
	defer j.poke()
	j.mu.Lock()
	defer j.mu.Unlock()
	change(&j.state)
}

// status returns the state as this node sees it.
func (j *job) status() Status {
	j.mu.Lock()
	defer j.mu.Unlock()
	s := Status{Dataset: j.dataset.Name, Lease: j.target.Name, Goal: j.dataset.RPO, Owner: j.owner, Idle: j.idle, Read: j.read, State: j.current()}
	if usage, used := j.meter.Usage(); used {
		s.Usage = &Usage{j.cfg.Node, usage}
	}
	s.Lock, s.Catalog = j.target.S3.Lock, nil
	s.setDirection(j.orders.Direction)
	from, to, _ := j.ends(s.Direction)                        // a run reports the error
	s.Source, s.Target = cmp.Or(from.Name, from.Dir), to.Name // a path may be in no store
	if m := j.dataset.Machine(); m != nil {
		s.Source = "machine " + m.Name
	}
	if j.dataset.Service != "" {
		s.Service, s.SourceSite, s.Awaited = j.dataset.Service, from.Site, j.dataset.awaited(s.State, from.Name)
	}
	if j.orders.Paused && s.Condition != Copying {
		s.Condition, s.Next = Paused, time.Time{}
	}
	switch {
	case s.LogBlocked:
		s.Condition, s.Reason = Blocked, s.LogError
	case s.NoPrimary != "" && s.Condition != Paused:
		s.Condition, s.Reason = Failing, s.NoPrimary
	case s.LogError != "" && s.Condition == InSync:
		s.Condition, s.Reason = Failing, s.LogError
	case s.Inexact != "" && s.Condition != Paused && s.Condition != Failing:
		s.Condition, s.Reason = Failing, "a restore may not be exact: "+s.Inexact
	case s.TablesAtRisk != "" && s.Condition == InSync:
		s.Reason = s.TablesAtRisk
	}
	if s.Unverified != nil && s.Condition == InSync {
		s.Reason, s.Failed = "last full run: "+s.Unverified.Error(), s.Unverified
	}
	s.showPoints()
	if j.err != nil {
		s.fail(j.err)
	}
	s.showHidden()
	return s.withoutFuture(time.Now())
}

// folders describes the configured source and target. A target in a directory may be mounted elsewhere: the lease in it
// belongs to its data.
func (j *job) folders() string {
	from, to := j.dataset.Source, j.target
	return fmt.Sprintf("%s%s/%s to %s/%s", from.Dir, from.S3.Bucket, from.Prefix, to.S3.Bucket, to.Prefix)
}

// current returns the state with the progress of the current run. The caller holds mu.
func (j *job) current() State {
	s := j.state
	s.Folders = j.folders()
	if j.active != nil {
		s.Amount = j.active.progress.Amount(time.Now())
	}
	return s
}

// work runs the dataset when it is due, until ctx ends. It returns false before that if giveUp, which may be nil, returns
// true for the number of failures in a row.
func (j *job) work(ctx context.Context, home target, giveUp func(failures int) bool) bool {
	failures := j.noteKills()
	for ctx.Err() == nil {
		r, err := j.wait(ctx, failures)
		if err != nil {
			break
		}
		r.home = home
		if err := j.once(ctx, r); err == nil {
			failures = 0
		} else if failures++; giveUp != nil && giveUp(failures) {
			return false
		}
	}
	return true
}

// readSource returns an error if this node can't list the current source.
func (j *job) readSource(ctx context.Context) error {
	j.mu.Lock()
	now := j.state
	now.setDirection(j.orders.Direction)
	j.mu.Unlock()
	from, _, err := j.ends(now.Direction)
	if err != nil {
		return err
	}
	at, err := j.dataset.Open(from)
	if err != nil {
		return err
	}
	return at.Check(ctx)
}

// wait returns the next run when it is due or ordered.
func (j *job) wait(ctx context.Context, failures int) (request, error) {
	for {
		j.mu.Lock()
		j.state.setDirection(j.orders.Direction)
		j.state.addBranch(j.orders.Restored)
		j.state = j.state.withoutFuture(time.Now())
		state, orders := j.state, j.orders
		if orders.Run <= j.inherited {
			orders.Accept, orders.Discard = false, false
		}
		j.mu.Unlock()
		at, full := j.method.due(state, failures)
		delay := time.Until(at)
		if orders.Run > state.Done || delay <= 0 && !orders.Paused {
			if !j.lease.Resume(ctx) {
				return newRequest(state, orders, full), nil
			}
			if ctx.Err() != nil {
				return request{}, ctx.Err()
			}
			continue
		}
		if orders.Paused {
			delay = time.Hour // until an order arrives
		}
		if !state.Next.Equal(at) || state.Condition == Copying {
			j.report(func(s *State) {
				s.Next = at
				if s.Condition == Copying { // the last run was interrupted, and the dataset is paused
					s.Condition = Waiting
				}
			})
		}
		j.rest(delay)
		select {
		case <-ctx.Done():
			return request{}, ctx.Err()
		case <-j.changed:
		case <-time.After(min(delay, time.Minute)): // the clock may be set meanwhile
		}
	}
}

// newRequest returns the run that an operator has ordered, or else the scheduled run. A full run continues with the
// remainder of an earlier full run.
func newRequest(s State, orders Orders, full bool) request {
	r := request{direction: s.Direction, order: s.Done, full: full, paused: orders.Paused, restored: s.Restored}
	if orders.Run > s.Done {
		if orders.Full {
			s.Remainder = nil // it begins again
		}
		r.full = orders.Full || orders.Accept && s.Remainder != nil // which may have been blocked
		r.accept, r.discard, r.order = orders.Accept, orders.Discard, orders.Run
	}
	if r.full {
		r.remainder = *cmp.Or(s.Remainder, &objects.Remainder{Started: time.Now()})
		r.remainder.Accepted = r.remainder.Accepted || r.accept
	}
	return r
}

// once carries out a run and publishes its result. It returns the error of a run that must be repeated soon.
func (j *job) once(ctx context.Context, r request) error {
	start := time.Now()
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	progress := &meter.Progress{Started: start}
	j.report(func(s *State) {
		j.active = &activeRun{r.full, progress, cancel}
		j.setStart(s, r, start)
	})
	unmark := j.markRun(ctx)
	defer unmark()
	res := j.method.run(running, j, r, progress)
	reversed, _ := errors.AsType[*reversedError](res.err)
	if running.Err() != nil || reversed != nil {
		j.report(func(*State) {
			j.active = nil
			if reversed != nil {
				j.orders.Direction = reversed.to
			}
		}) // it remains Copying, so this owner or the next owner sees that it did not end
		return ctx.Err()
	}
	j.report(func(s *State) { j.setResult(s, r, res, start) })
	log := j.log.With("full", r.full, "objects", res.objects, "copied", res.copied, "bytes", progress.DoneBytes.Load(), "took", time.Since(start).Round(time.Millisecond))
	switch blocked, is := errors.AsType[*objects.BlockedError](res.err); {
	case is:
		log.Warn("replication is blocked", "reason", blocked.Reason)
		if !res.retryBlocked {
			return nil
		}
	case res.err != nil:
		log.Warn("replication failed", "error", res.err)
	case res.warning != "":
		log.Warn("replicated", "warning", res.warning)
	default:
		log.Info("replicated")
	}
	return res.err
}

// setStart notes the start of a run.
func (j *job) setStart(s *State, r request, start time.Time) {
	if r.full {
		s.Remainder = &r.remainder
		if r.order > s.Done {
			s.FullOrder = r.order
		}
	}
	if s.Condition != Copying { // else the last run was interrupted
		s.Previous = s.Condition
	}
	s.Condition, s.Next, s.Until, s.Started, s.Done = Copying, time.Time{}, time.Time{}, start, r.order
	if s.CompleteTo.IsZero() {
		s.Begun = cmp.Or(s.Begun, start)
	}
	if s.Full.IsZero() && j.dataset.Full != nil {
		s.Full = start
	}
}

// setResult sets the result of a run that was not interrupted.
func (j *job) setResult(s *State, r request, res result, start time.Time) {
	j.active = nil
	s.finish(res.err, start)
	res.update(s)
	if res.err != nil || s.Remainder == nil {
		s.FullOrder = 0
	}
	s.Ended = r.order
	if j.dataset.Incremental != nil {
		_, skipped := next(j.dataset.Incremental, start, time.Now())
		s.Skipped += skipped
	}
	if res.err != nil {
		return
	}
	if usual := !r.full || j.dataset.Incremental == nil; usual && !s.CompleteTo.IsZero() {
		s.Took = (time.Since(start) - res.waited).Truncate(time.Second)
	}
	s.CompleteTo, s.Reason, s.Copied = cmp.Or(res.completeTo, s.CompleteTo), res.warning, res.copied
	s.Begun = time.Time{}
	if !res.unverified && s.FullOrder < r.order {
		s.Complete = r.order
	}
}

// finish sets the condition after a run.
func (s *State) finish(err error, start time.Time) {
	s.Condition, s.Previous, s.Reason, s.Failed = InSync, "", "", nil
	s.Overwrites, s.Deletes, s.Pending = 0, 0, nil
	s.Untrusted, s.Vanished = false, false
	errors.As(err, &s.Failed)
	if err == nil {
		s.Troubled = time.Time{}
	} else if s.Troubled.IsZero() {
		s.Troubled = start
	}
	var blocked *objects.BlockedError
	switch {
	case err == nil:
	case errors.As(err, &blocked):
		s.Condition, s.Reason = Blocked, blocked.Reason
		s.Overwrites, s.Deletes, s.Pending = blocked.Overwrites, blocked.Deletes, blocked.Sample
	default:
		s.fail(err)
	}
}

// fail sets the condition after an error.
func (s *State) fail(err error) {
	s.Condition, s.Reason = Failing, err.Error()
	s.Untrusted = errors.Is(err, store.ErrUntrusted)
	s.Vanished = errors.Is(err, errVanished)
	if s.Untrusted {
		s.Condition = Blocked
	}
}
