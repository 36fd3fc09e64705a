package restorer

import (
	"context"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const inspectEvery = 3 * time.Second

// Restorer executes the tasks for the places of one node.
type Restorer struct {
	system
	folder  string // of the journals
	sockets string // the folder of the exports
	log     *slog.Logger
	changed func()
	started time.Time
	added   chan struct{} // a place has no goroutines yet

	mu     sync.Mutex // also guards the shared fields of the places
	moved  sync.Cond  // with mu: a task or the state of a place may have changed
	cfg    replication.Config
	tasks  []Task
	fenced map[string]bool   // see SetFenced
	host   *machine.Host     // nil until a hypervisor was inspected
	known  bool              // Set was called
	places map[string]*place // by dataset. A place stays if it leaves the configuration: its journal may need work
}

// New returns a Restorer. It calls changed, which must not block, when a task has reached another phase or has failed.
func New(cfg replication.Config, changed func(), log *slog.Logger) *Restorer {
	r := &Restorer{
		system: realSystem(), folder: filepath.Join(cfg.Folder, "restores"), log: log, changed: changed,
		started: time.Now(), sockets: cfg.Exports(), added: make(chan struct{}, 1), places: map[string]*place{}, fenced: map[string]bool{},
	}
	r.moved.L = &r.mu
	r.Reconfigure(cfg)
	return r
}

// Reconfigure changes the datasets and their places.
func (r *Restorer) Reconfigure(cfg replication.Config) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cfg = cfg
	for _, d := range cfg.Datasets {
		if at, there := d.PlaceAt(cfg.Site); there && at.Node == cfg.Node {
			r.add(d.Name)
		}
	}
	for _, p := range r.places {
		p.update()
		signal(p.wake) // a failed attempt may work now
	}
}

// add creates the place of a dataset unless it exists. The caller holds r.mu.
func (r *Restorer) add(dataset string) {
	if r.places[dataset] == nil {
		r.places[dataset] = &place{
			r: r, name: dataset, log: r.log.With("dataset", dataset), wake: make(chan struct{}, 1), measure: make(chan struct{}, 1),
			exported: make(chan struct{}, 1), asked: make(chan struct{}, 1), exports: map[string]*export{},
		}
		r.places[dataset].update()
		signal(r.added)
	}
}

// Set replaces the tasks. It ignores those for other places. Of several tasks for a place, the first counts.
// The prepared data of a task that has disappeared is removed.
func (r *Restorer) Set(tasks []Task) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.known = true
	r.tasks = slices.DeleteFunc(slices.Clone(tasks), func(t Task) bool { // the run becomes a part of file names
		return t.Run == "" || strings.ContainsAny(t.Run, "/\x00")
	})
	for _, p := range r.places {
		p.update()
	}
	r.admit()
}

// SetFenced notes for some datasets whether a run has stopped or replaced their machines here. A guest is resumed only once
// that is known to be false: its successor may have started while this node was down.
func (r *Restorer) SetFenced(datasets map[string]bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.Copy(r.fenced, datasets)
}

// Status returns the state of each configured place that has been inspected, and of each with an export, by dataset.
// It does not use the disk.
func (r *Restorer) Status() []Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := []Status{}
	for _, name := range slices.Sorted(maps.Keys(r.places)) {
		p := r.places[name]
		target := p.want.target()
		inspected := target != "" && p.inspected == target
		awaitsHost := r.host == nil && p.want.dataset.Machine() != nil
		if inspected && !awaitsHost || len(p.exportStatus()) > 0 {
			all = append(all, p.status())
		}
	}
	return all
}

// Run restores until ctx ends.
func (r *Restorer) Run(ctx context.Context) error {
	journals, _ := os.ReadDir(r.folder) // a place reports the error when it writes its journal
	r.mu.Lock()
	for _, file := range journals {
		if dataset, is := strings.CutSuffix(file.Name(), journalSuffix); is {
			r.add(dataset)
		} else if id, is := strings.CutSuffix(file.Name(), exportSuffix); is {
			r.loadExport(id)
		}
	}
	r.mu.Unlock()
	var all supervise.WaitGroup
	defer all.Wait()
	inspectHost := sync.OnceFunc(func() { all.Go(ctx, func() { r.inspectHost(ctx) }) })
	running := map[*place]bool{}
	for {
		r.mu.Lock()
		places := slices.Collect(maps.Values(r.places))
		r.mu.Unlock()
		places = slices.DeleteFunc(places, func(p *place) bool { return running[p] })
		for _, p := range places { // first: a place that resumes needs the journals of the others
			p.load()
		}
		for _, p := range places {
			running[p] = true
			inspectHost()
			all.Go(ctx, func() { p.work(ctx) })
			all.Go(ctx, func() { p.inspect(ctx) })
			all.Go(ctx, func() { p.answerTrials(ctx) })
			all.Go(ctx, func() { p.measureFormer(ctx) })
			all.Go(ctx, func() { p.serveExports(ctx) })
		}
		if !supervise.SleepOrWake(ctx, supervise.Forever, r.added) {
			return nil
		}
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
