package hosts

import (
	"context"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe"
)

// roundInterval is the longest time between two looks at the entries and the other nodes.
const roundInterval = 250 * time.Millisecond

// Node has the functions of the node that a Watcher needs.
type Node struct {
	View    func(context.Context) (View, error)
	Write   func(context.Context, map[string]policy.HostAddresses) error
	Check   func(map[policy.TargetID][]probe.Target) // sets the checks of the addresses, by the target of their host
	Observe func(policy.Observation)                 // takes a result of a target with a host
}

// Watcher resolves hosts, and writes their addresses. Its methods may be called concurrently.
type Watcher struct {
	node    Node
	log     *slog.Logger
	lookups *prometheus.CounterVec
	wake    chan struct{}
	checks  map[policy.TargetID][]probe.Target // only for the goroutine of Run

	mu       sync.Mutex // guards the fields below
	tracker  tracker
	resolver Resolver
}

// NewWatcher returns a watcher without endpoints.
func NewWatcher(node Node, log *slog.Logger, reg prometheus.Registerer) *Watcher {
	w := &Watcher{node: node, log: log, wake: make(chan struct{}, 1), lookups: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "pharos_host_lookups_total",
		Help: "Lookups of the hosts of endpoints, by result: found, missing or failed.",
	}, []string{"host", "result"})}
	reg.MustRegister(w.lookups)
	return w
}

// Set sets the endpoints that this node checks.
func (w *Watcher) Set(c Config) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.resolver = c.Resolver
	w.tracker.configure(c.Node, c.Endpoints)
	w.rouse()
}

func (w *Watcher) rouse() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// Observe takes the result of a check that Node.Check has set.
func (w *Watcher) Observe(o policy.Observation) {
	w.mu.Lock()
	combined, changed := w.tracker.observe(o)
	w.mu.Unlock()
	for _, o := range combined {
		w.node.Observe(o)
	}
	if changed {
		w.rouse()
	}
}

// Report returns the state of the hosts for other nodes.
func (w *Watcher) Report() Report {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tracker.report()
}

// Alarms returns the faults of the hosts.
func (w *Watcher) Alarms() []policy.AlarmStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tracker.alarms(time.Now())
}

// Run works until ctx ends. Without endpoints, it only waits for Set.
func (w *Watcher) Run(ctx context.Context) {
	var lookups sync.WaitGroup
	defer lookups.Wait()
	for {
		var next <-chan time.Time
		if wait, busy := w.startLookups(ctx, &lookups); busy || len(w.checks) > 0 {
			next = time.After(wait)
			w.round(ctx)
		}
		select {
		case <-ctx.Done():
			return
		case <-w.wake:
		case <-next:
		}
	}
}

// startLookups starts the lookups that are due. It returns the time until the next round, and whether
// there are endpoints.
func (w *Watcher) startLookups(ctx context.Context, lookups *sync.WaitGroup) (time.Duration, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	hosts, next := w.tracker.due(time.Now())
	for _, host := range hosts {
		n, resolver := w.tracker.names[host], w.resolver
		lookups.Go(func() { w.apply(host, n, resolver.Resolve(ctx, host)) })
	}
	if next.IsZero() {
		return roundInterval, len(w.tracker.endpoints) > 0
	}
	return min(time.Until(next), roundInterval), true
}

func (w *Watcher) apply(host string, n *name, l Lookup) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n.apply(l, time.Now())
	result := "found"
	if n.err != nil {
		result = "failed"
	} else if n.empty {
		result = "missing"
	}
	w.lookups.WithLabelValues(host, result).Inc()
	w.rouse()
}

// round applies the entries, updates the checks, and writes the entries that must change.
func (w *Watcher) round(ctx context.Context) {
	view, err := w.node.View(ctx)
	if err != nil {
		return // the node stops
	}
	now := time.Now()
	w.mu.Lock()
	w.tracker.follow(view, now)
	checks, failures, changes := w.tracker.checks(), w.tracker.withoutAddresses(now), w.tracker.changes(view, now)
	w.mu.Unlock()
	if !reflect.DeepEqual(checks, w.checks) {
		w.checks = checks
		w.node.Check(checks)
	}
	if len(changes) > 0 && w.node.Write(ctx, changes) == nil {
		for _, key := range slices.Sorted(maps.Keys(changes)) {
			w.log.Info("addresses of an endpoint changed", "endpoint", key, "addresses", addressList(changes[key].Addresses), "missing", changes[key].Missing)
		}
	}
	for _, o := range failures {
		w.node.Observe(o)
	}
}
