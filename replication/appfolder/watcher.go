package appfolder

import (
	"context"
	"sync"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

const (
	inspectEvery = 10 * time.Second
	// inspectedEntries keeps the cost of an inspection independent of the size of a folder. pharos doctor reads all.
	inspectedEntries = 1000
)

// Stores has the directories of the stores on a node, and whether an application uses each.
type Stores map[string]bool

// Watcher inspects the folders of a node again and again, and keeps the records in its stores private.
type Watcher struct {
	Node string

	mu      sync.Mutex // guards the fields below
	folders []Folder
	stores  Stores
	states  States
}

// Set replaces the folders and the directories of the stores, from the next inspection on.
func (w *Watcher) Set(folders []Folder, stores Stores) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.folders, w.stores = folders, stores
}

// States returns the results of the last inspection. The caller must not change them.
func (w *Watcher) States() States {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.states
}

// Run inspects the folders and protects the stores until ctx ends. It can hang with their file systems.
func (w *Watcher) Run(ctx context.Context) error {
	both, ctx := supervise.WithContext(ctx) // a store that hangs must not stop the inspections
	both.Go(func() error { return w.protect(ctx) })
	both.Go(func() error { return w.inspect(ctx) })
	return both.Wait()
}

func (w *Watcher) protect(ctx context.Context) error {
	for ok := true; ok; ok = supervise.Sleep(ctx, inspectEvery) {
		w.mu.Lock()
		stores := w.stores
		w.mu.Unlock()
		for dir, ofApplication := range stores {
			_ = store.Protect(dir, ofApplication) // it may be read-only, or of another user
		}
	}
	return nil
}

func (w *Watcher) inspect(ctx context.Context) error {
	for ok := true; ok; ok = supervise.Sleep(ctx, inspectEvery) {
		w.mu.Lock()
		folders := w.folders
		w.mu.Unlock()
		var states States
		for _, f := range folders {
			if s, _, err := Inspect(ctx, f, inspectedEntries); err == nil { // otherwise the copy fails too, with an alarm
				s.Node = w.Node
				states = append(states, s)
			}
		}
		w.mu.Lock()
		w.states = states
		w.mu.Unlock()
	}
	return nil
}
