package fencer

import (
	"context"
	"log/slog"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// The times between two inspections of a machine.
const (
	awaitedInterval  = 200 * time.Millisecond // while a run waits
	replacedInterval = time.Second
	idleInterval     = 3 * time.Second
)

// Fencer executes the orders for the machines of one hypervisor.
type Fencer struct {
	write   func(path string, text []byte) error
	changed func()
	log     *slog.Logger
	wake    chan struct{} // the configuration has changed, or the first orders have arrived

	mu      sync.Mutex
	cfg     replication.Config
	orders  map[string]Order // by dataset; nil until they are known
	status  map[string]Status
	workers map[string]chan struct{} // by dataset: wakes its goroutine
}

// New returns a Fencer. write must replace a file atomically. changed is called after each change of Status, and must
// not block.
func New(cfg replication.Config, write func(path string, text []byte) error, changed func(), log *slog.Logger) *Fencer {
	return &Fencer{write: write, changed: changed, log: log, wake: make(chan struct{}, 1), cfg: cfg, status: map[string]Status{}}
}

// Watches reports whether a node may have the machine of a dataset that plans can move.
func Watches(d replication.Dataset, node, site string) bool {
	m := d.Machine()
	_, placed := d.PlaceAt(site)
	hasHypervisor := m != nil && m.Hypervisors[node] != ""
	mayRunAtSite := placed || d.Source.Site == site
	return hasHypervisor && d.Movable() && mayRunAtSite
}

func isSource(d replication.Dataset, node, site string) bool {
	return d.Source.Site == site && (d.Source.Node == "" || d.Source.Node == node)
}

// Reconfigure changes the datasets.
func (f *Fencer) Reconfigure(cfg replication.Config) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cfg = cfg
	signal(f.wake)
}

// Set replaces the orders, by dataset. Nothing is inspected or changed before the first call.
func (f *Fencer) Set(orders map[string]Order) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, wake := range f.workers {
		if !reflect.DeepEqual(orders[name], f.orders[name]) {
			signal(wake)
		}
	}
	if f.orders == nil {
		signal(f.wake)
	}
	f.orders = map[string]Order{}
	maps.Copy(f.orders, orders)
}

// Status returns the state of each machine that has been inspected, by dataset.
func (f *Fencer) Status() []Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := []Status{}
	for _, name := range slices.Sorted(maps.Keys(f.status)) {
		all = append(all, f.status[name])
	}
	return all
}

// Run executes orders until ctx ends.
func (f *Fencer) Run(ctx context.Context) error {
	var all supervise.WaitGroup
	defer all.Wait()
	workers := map[string]chan struct{}{}
	for ctx.Err() == nil {
		f.mu.Lock()
		f.workers = workers
		for _, d := range f.cfg.Datasets {
			if f.orders != nil && workers[d.Name] == nil && Watches(d, f.cfg.Node, f.cfg.Site) {
				wake := make(chan struct{}, 1)
				g := &guest{file: filepath.Join(f.cfg.Folder, "fences", d.Name+".json"), write: f.write, log: f.log.With("dataset", d.Name)}
				workers[d.Name] = wake
				all.Go(ctx, func() { f.work(ctx, d.Name, g, wake) })
			}
		}
		f.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-f.wake:
		}
	}
	return nil
}

// work reconciles the machine of a dataset with its order, until ctx ends.
func (f *Fencer) work(ctx context.Context, dataset string, g *guest, wake <-chan struct{}) {
	g.load()
	for ctx.Err() == nil {
		f.mu.Lock()
		g.cfg, g.order = f.cfg, f.orders[dataset]
		f.mu.Unlock()
		var s Status
		g.dataset, _ = g.cfg.Find(dataset)
		if Watches(g.dataset, g.cfg.Node, g.cfg.Site) {
			s = g.reconcile(ctx)
		}
		if ctx.Err() == nil {
			f.publish(dataset, s)
		}
		interval := idleInterval
		if g.order.Awaited && g.order.Do != "" {
			interval = awaitedInterval
		} else if s.Replaced.Run != "" || s.State == "" {
			interval = replacedInterval
		}
		select {
		case <-ctx.Done():
		case <-wake:
		case <-time.After(interval):
		}
	}
}

// publish replaces the status of a dataset. The zero value removes it.
func (f *Fencer) publish(dataset string, s Status) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !reflect.DeepEqual(f.status[dataset], s) {
		defer f.changed()
	}
	f.status[dataset] = s
	if s.Dataset == "" {
		delete(f.status, dataset)
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
