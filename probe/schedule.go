package probe

import (
	"container/heap"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/policy"
)

const (
	// tick is the resolution of the schedule. Checks that are due in the same tick start together,
	// so that the process wakes less often.
	tick = 4 * time.Millisecond
	// An interval has a slot for every perSlot targets, but at least minSlots.
	// Waking an idle process costs more than a check, so checks start in batches.
	perSlot, minSlots = 4, 8
	// pace is the distance between the first checks of targets that came
	// together; dearPace where a check costs a handshake or a process.
	pace     = 100 * time.Microsecond
	dearPace = time.Millisecond
	// backlog is how many checks may be started that the processor has not come
	// to yet. Beyond it, starting waits: a busy machine makes checks late, it
	// must not make them time out.
	backlog = 64
	maxIdle = 256 // workers kept for the next check
)

// Config holds the settings of a Prober, besides its targets.
type Config struct {
	// Workers limits the concurrent checks; a check that has to wait is counted as late. 0 means a
	// worker for each target. A check that hangs beyond its timeout holds no worker.
	Workers int
	// Plain looks up a canonical name in the zone files, for redirects. Without it, each name of
	// a zone that is not steered counts as a name of the target.
	Plain func(name string) policy.PlainName
}

// Prober checks targets on a schedule.
type Prober struct {
	cfg     Config
	report  func(policy.Observation)
	log     *slog.Logger
	metrics *metrics
	pings   *pings
	files   tlsFiles
	faults  faultLog
	make    func(Target) (checker, error)
	epoch   time.Time     // schedule times count from here, by the monotonic clock
	chance  chance        // only for the goroutine of Run
	wake    chan struct{} // signals earlier work to the schedule; capacity 1

	setting sync.Mutex                               // serializes Set
	cut     atomic.Pointer[map[policy.TargetID]bool] // by a drill; nil: none

	mu      sync.Mutex      // guards the fields below
	ctx     context.Context // of Run; nil before it
	ended   bool
	targets map[policy.TargetID]*target
	due     dueHeap
	waiting []*target // due, in want of a worker
	workers int       // at work

	work  chan *check  // to an idle worker
	idle  atomic.Int32 // workers
	unrun atomic.Int32 // checks started that have not begun to run

	wg sync.WaitGroup // every goroutine and every armed timer
}

// target is a Target on the schedule. Prober.mu guards the fields that change.
type target struct {
	Target  // set once
	checker checker

	next  time.Duration // when the next check is due
	grid  time.Duration // the same without jitter
	first bool          // the target was not checked yet
	index int           // in the heap; -1: not in it
	check check
	flaps flapDetector
	blind atomic.Pointer[blindness] // nil: the newest check could be made

	busy   bool // a check is under way, until its last attempt has returned
	missed bool // a check was due while busy
	queued bool // in Prober.waiting
	gone   bool // no longer wanted
}

// New returns a prober without targets. It calls report for each check that
// ended, with the outcome policy.Unable where a fault of this host (no file descriptor,
// port or memory left) kept it from asking: from many goroutines at once, but in order
// for each target, which is not checked again before report returned. reg may be nil.
func New(cfg Config, report func(policy.Observation), log *slog.Logger, reg prometheus.Registerer) *Prober {
	p := &Prober{
		cfg:     cfg,
		report:  report,
		log:     log,
		metrics: newMetrics(reg),
		faults:  faultLog{log: log, next: map[fault]time.Time{}},
		epoch:   time.Now(),
		chance:  newChance(rand.Uint64()),
		wake:    make(chan struct{}, 1),
		work:    make(chan *check),
		targets: map[policy.TargetID]*target{},
	}
	p.files.log = log
	p.pings = &pings{wg: &p.wg}
	p.make = p.newChecker
	return p
}

// Set replaces the list of targets. Unchanged targets keep their schedule and connections. New
// targets are checked at once, up to about 10,000 a second (1,000 with TLS or programs). The
// running check of a removed target ends without an observation. A target with invalid settings
// (see Target.Problems) is logged and never observed. Changed certificate files are read again, as
// they are every refreshEvery.
func (p *Prober) Set(targets []Target) {
	p.setting.Lock()
	defer p.setting.Unlock()
	p.files.refresh()

	wanted := make(map[policy.TargetID]bool, len(targets))
	var changed []Target
	p.mu.Lock()
	for _, t := range targets {
		if wanted[t.ID] {
			continue
		}
		wanted[t.ID] = true
		t = t.withDefaults()
		if old := p.targets[t.ID]; old == nil || !sameSettings(old.Target, t) {
			changed = append(changed, t)
		}
	}
	p.mu.Unlock()
	fresh := p.build(changed)

	p.mu.Lock()
	if p.ended {
		p.mu.Unlock()
		return
	}
	var gone []*target
	for id, t := range p.targets {
		if !wanted[id] {
			gone = append(gone, t)
		}
	}
	for _, t := range changed {
		if old := p.targets[t.ID]; old != nil {
			gone = append(gone, old)
		}
	}
	busy := p.remove(gone)
	for _, t := range fresh {
		p.targets[t.ID] = t
	}
	if p.ctx != nil {
		p.place(fresh)
	}
	p.metrics.targets.Set(float64(len(p.targets)))
	p.mu.Unlock()

	for _, t := range busy {
		t.check.abort()
	}
	p.rouse()
}

// Cut replaces the list of targets that a drill cuts off. Nothing is sent to these targets, and
// their checks time out.
func (p *Prober) Cut(targets []policy.TargetID) {
	cut := make(map[policy.TargetID]bool, len(targets))
	for _, id := range targets {
		cut[id] = true
	}
	p.cut.Store(&cut)
}

func (p *Prober) isCut(id policy.TargetID) bool {
	cut := p.cut.Load()
	return cut != nil && (*cut)[id]
}

// sameSettings says whether b is checked as a is.
func sameSettings(a, b Target) bool {
	a.Label, b.Label = "", ""
	return reflect.DeepEqual(a, b)
}

func (p *Prober) build(list []Target) []*target {
	built := make([]*target, 0, len(list))
	for _, t := range list {
		c, err := p.make(t)
		if err != nil {
			p.log.Error("target can't be probed", "target", t.Label, "id", t.ID, "error", err)
			continue
		}
		built = append(built, &target{Target: t, checker: c, index: -1, first: true, check: check{p: p}})
		made := built[len(built)-1]
		made.check.t = made
	}
	return built
}

// remove removes targets from the schedule, and returns those with a running check that must be
// aborted. The caller holds p.mu.
func (p *Prober) remove(gone []*target) []*target {
	var busy []*target
	for _, t := range gone {
		t.gone = true
		delete(p.targets, t.ID)
		if t.index >= 0 {
			heap.Remove(&p.due, t.index)
		}
		if t.busy {
			busy = append(busy, t)
		} else {
			t.checker.close()
		}
	}
	return busy
}

// place puts new targets on the schedule: at once, but some distance apart.
func (p *Prober) place(fresh []*target) {
	at := time.Since(p.epoch)
	for _, t := range fresh {
		t.grid, t.next = at, at
		heap.Push(&p.due, t)
		if t.Check.dear() {
			at += dearPace
		} else {
			at += pace
		}
	}
}

// chance draws the random delays of a schedule. The same seed gives the same schedule.
type chance struct {
	seed   uint64
	source *rand.Rand
}

func newChance(seed uint64) chance { return chance{seed, rand.New(rand.NewPCG(seed, 0))} }

// below returns a new delay below limit.
func (c chance) below(limit time.Duration) time.Duration {
	return time.Duration(c.source.Int64N(int64(limit)))
}

// belowFor returns a delay below limit, which is the same in all calls with one time.
func (c chance) belowFor(at, limit time.Duration) time.Duration {
	return time.Duration(rand.NewPCG(c.seed, uint64(at)).Uint64() % uint64(limit))
}

// advance sets the next due time. The second check follows after a random half to whole interval,
// to spread targets that started together. It is aligned to a slot that several targets share.
func (t *target) advance(now time.Duration, targets int, c chance) {
	slot := t.Interval / time.Duration(max(minSlots, targets/perSlot))
	if t.Check.dear() { // in a batch, handshakes and programs would delay each other
		slot = min(slot, tick)
	}
	if t.first {
		t.first = false
		t.grid = (t.grid + t.Interval - c.below(t.Interval/2-slot+1)).Truncate(slot)
	} else {
		t.grid += t.Interval
	}
	if late := now - t.grid; late > 0 {
		t.grid += (late/t.Interval + 1) * t.Interval
	}
	t.next = t.grid
	switch {
	case t.Jitter <= 0:
	case slot <= tick:
		t.next += c.below(t.Jitter)
	default: // the same delay for the whole batch, which would otherwise be split
		t.next += c.belowFor(t.grid, t.Jitter)
	}
}

func (p *Prober) rouse() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// ErrRan is the error of a second call of Run.
var ErrRan = errors.New("probe: a Prober runs once")

// Run checks the targets until ctx ends; then it ends every check under way,
// without an observation, and waits for everything it started.
func (p *Prober) Run(ctx context.Context) error {
	p.mu.Lock()
	if p.ctx != nil {
		p.mu.Unlock()
		return ErrRan
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p.ctx = ctx
	p.place(slices.Collect(maps.Values(p.targets)))
	p.mu.Unlock()
	p.wg.Go(func() { p.files.keepFresh(ctx) }) // apart, because a slow disk must not delay checks
	p.wg.Go(func() { p.watchSecondCertificates(ctx) })

	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		timer.Reset(p.startDue())
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-p.wake:
		}
	}
	p.end()
	return nil
}

func (p *Prober) end() {
	p.mu.Lock()
	p.ended = true
	p.waiting = nil
	busy := p.remove(slices.Collect(maps.Values(p.targets)))
	p.mu.Unlock()
	for _, t := range busy {
		t.check.abort()
	}
	p.pings.close()
	p.wg.Wait()
}

// startDue starts the checks that are due and returns the time until the next.
func (p *Prober) startDue() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Since(p.epoch)
	for len(p.due) > 0 {
		t := p.due[0]
		if t.next > now {
			return (t.next/tick+1)*tick - now
		}
		if p.unrun.Load() >= backlog {
			return time.Millisecond
		}
		p.startOne(t, now)
		t.advance(now, len(p.targets), p.chance)
		heap.Fix(&p.due, t.index)
	}
	return time.Hour
}

// startOne starts the due check of t, or defers it until the previous check has ended.
func (p *Prober) startOne(t *target, now time.Duration) {
	switch {
	case t.busy:
		t.missed = true
		p.metrics.late.Inc()
		p.wg.Go(t.check.hung)
	case t.queued:
		p.metrics.late.Inc()
	default:
		if now-t.next > max(t.Interval/10, 2*tick) {
			p.metrics.late.Inc()
		}
		p.start(t)
	}
}

// start starts a check of t, or queues it for a worker. p.mu is held.
func (p *Prober) start(t *target) {
	if p.cfg.Workers > 0 && p.workers >= p.cfg.Workers {
		t.queued = true
		p.waiting = append(p.waiting, t)
		return
	}
	p.workers++
	p.metrics.running.Inc()
	t.busy = true
	t.check.begin()
	p.unrun.Add(1)
	select {
	case p.work <- &t.check:
	default:
		p.wg.Go(func() { p.worker(&t.check) })
	}
}

// worker runs checks. Some idle workers are kept, because their stacks have already grown.
func (p *Prober) worker(c *check) {
	for {
		p.unrun.Add(-1)
		c.run()
		if p.idle.Add(1) > maxIdle {
			p.idle.Add(-1)
			return
		}
		select {
		case c = <-p.work:
			p.idle.Add(-1)
		case <-p.ctx.Done():
			return
		}
	}
}

// freeWorker takes the worker from a check that is over and gives it to the
// check that waits longest.
func (p *Prober) freeWorker() {
	p.metrics.running.Dec()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.workers--
	for len(p.waiting) > 0 && p.workers < p.cfg.Workers {
		t := p.waiting[0]
		p.waiting[0] = nil
		p.waiting = p.waiting[1:]
		t.queued = false
		if !t.gone {
			p.metrics.late.Inc()
			p.start(t)
		}
	}
}

// freeTarget is called when nothing of the check of t is left.
func (p *Prober) freeTarget(t *target) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t.busy = false
	switch {
	case t.gone:
		t.checker.close()
	case t.missed:
		t.missed = false
		p.start(t)
	}
}

// tell reports an observation of t, unless nobody wants it any more.
func (p *Prober) tell(t *target, o policy.Observation, badStatus bool) {
	if p.ctx.Err() != nil {
		return
	}
	if t.blind.Load() != nil {
		t.blind.Store(nil)
	}
	o.Target, o.At = t.ID, time.Now()
	t.flaps.noteCheck(o)
	p.metrics.observe(t.Check.Kind(), o, badStatus)
	p.report(o)
}

// unable counts and logs a check of t that a fault of this host prevented.
func (p *Prober) unable(t *target, f fault, detail string) {
	if p.ctx.Err() != nil {
		return
	}
	b := blindness{time.Now(), f, detail, 1}
	if was := t.blind.Load(); was != nil {
		b.since, b.checks = was.since, was.checks+1
	}
	t.blind.Store(&b)
	p.metrics.faults[f].Inc()
	p.faults.tell(f, t, detail)
	p.report(policy.Observation{
		Target: t.ID, At: time.Now(), Outcome: policy.Unable, Reason: detail + ": " + remedies[f],
	})
}
