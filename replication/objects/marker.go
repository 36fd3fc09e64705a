package objects

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/exclude"
)

// A backup may read the folder that a copy writes, from any node that has its path. So each tree
// has a marker for each dataset. A run sets it before its first change, and at its end. A backup holds
// it, which keeps the next run from setting it.

// Phase is the state of a copy in its marker.
type Phase string

// The phases of a copy.
const (
	Writing    Phase = "writing"    // a run changes it, or was interrupted
	Complete   Phase = "complete"   // the last run that changed it was complete, and has settled
	Incomplete Phase = "incomplete" // the last run was blocked, has failed, or has not settled
)

const (
	phaseHeader   = "X-Amz-Meta-Pharos-Phase"
	targetHeader  = "X-Amz-Meta-Pharos-Target"
	excludeHeader = "X-Amz-Meta-Pharos-Exclude"

	renewMarker = 10 * time.Second
	pollMarker  = 250 * time.Millisecond
)

// MarkerKey returns the key of a dataset's marker.
func MarkerKey(dataset string) string { return store.Runs + dataset + "/phase" }

// Mark is the content of a marker.
type Mark struct {
	Phase  Phase  // empty if there is no marker
	Target string // the name of the store for which it was set
	ID     string // changes with each write
	Time   time.Time

	exclude string // see encodePatterns
}

// Excluded returns the patterns that the run has left out, and whether the marker has them.
func (m Mark) Excluded() (patterns []string, known bool) {
	err := json.Unmarshal([]byte(m.exclude), &patterns)
	return patterns, err == nil
}

// encodePatterns returns the value of excludeHeader, or "" if an extended attribute may be too small for it.
func encodePatterns(all exclude.Patterns) string {
	const longest = 1500 // bytes
	text, err := json.Marshal(all)
	if err != nil || len(text) > longest {
		return ""
	}
	return string(text)
}

// Active reports whether a run is changing the copy. An interrupted run no longer renews its marker.
func (m Mark) Active() bool { return m.Phase == Writing && time.Since(m.Time).Abs() < 3*renewMarker }

// ReadMark returns the content of a dataset's marker in a store.
func ReadMark(ctx context.Context, s store.Store, dataset string) (Mark, error) {
	o, err := s.Stat(ctx, MarkerKey(dataset))
	if errors.Is(err, store.ErrNotFound) {
		return Mark{}, nil
	}
	return Mark{Phase(o.Header[phaseHeader]), o.Header[targetHeader], o.ETag, o.Modified, o.Header[excludeHeader]}, err
}

// marker sets the marker for one pass. It is nil unless the target is a tree.
type marker struct {
	store           store.Store
	dataset, target string
	exclude         string      // see encodePatterns
	mayWait         func() bool // see Options
	waiting         func(bool)  // see Options

	mu       sync.Mutex // held while the first change waits
	writing  bool
	waited   time.Duration
	renewing supervise.WaitGroup
	stop     context.CancelFunc // of the renewals
}

func (m *marker) set(ctx context.Context, p Phase, condition string) error {
	id := rand.Text()
	_, err := m.store.Put(ctx, store.Write{
		Key: MarkerKey(m.dataset), Body: strings.NewReader(id), Size: int64(len(id)), If: condition,
		Header: map[string]string{phaseHeader: string(p), targetHeader: m.target, excludeHeader: m.exclude},
	})
	return err
}

// begin returns when the pass may change the target. m may be nil.
func (m *marker) begin(ctx context.Context) error {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.writing {
		return nil
	}
	err := m.set(ctx, Writing, store.Unheld)
	if errors.Is(err, store.ErrChanged) {
		err = m.awaitBackup(ctx)
	}
	if errors.Is(err, store.ErrFull) { // the run may make room, and a backup must not trust the former marker
		err = m.remove(ctx)
	}
	if err != nil {
		return err
	}
	m.writing = true
	ctx, m.stop = context.WithCancel(context.WithoutCancel(ctx)) // that of the first change ends before the pass
	m.renewing.Go(ctx, func() {
		for supervise.Sleep(ctx, renewMarker) {
			_ = m.set(ctx, Writing, "") // without it, a backup only stops waiting
		}
	})
	return nil
}

// awaitBackup sets the marker when no backup locks it, or when the pass can't wait any longer.
func (m *marker) awaitBackup(ctx context.Context) error {
	begun := time.Now()
	defer func() { m.waited = time.Since(begun) }()
	if m.waiting != nil {
		m.waiting(true)
		defer m.waiting(false)
	}
	for m.mayWait != nil && m.mayWait() {
		if !supervise.Sleep(ctx, pollMarker) {
			return ctx.Err()
		}
		if err := m.set(ctx, Writing, store.Unheld); !errors.Is(err, store.ErrChanged) {
			return err
		}
	}
	return m.set(ctx, Writing, "") // the backup sees that, and marks its recovery point
}

func (m *marker) remove(ctx context.Context) error {
	found, err := ReadMark(ctx, m.store, m.dataset)
	if err != nil || found.Phase == "" {
		return err
	}
	return m.store.Delete(ctx, MarkerKey(m.dataset), found.ID)
}

// hasWaited returns the time for which the pass has waited for backups. m may be nil.
func (m *marker) hasWaited() time.Duration {
	if m == nil {
		return 0
	}
	return m.waited
}

// end sets the marker after a pass. m may be nil. If that fails, backups take the copy for
// interrupted until the next run.
func (m *marker) end(ctx context.Context, complete bool) {
	if m == nil {
		return
	}
	if m.writing {
		m.stop()
		m.renewing.Wait()
	}
	switch {
	case ctx.Err() != nil:
	case m.writing && complete:
		_ = m.set(ctx, Complete, "")
	case m.writing:
		_ = m.set(ctx, Incomplete, "")
	case complete: // nothing has changed, so a backup that is running stays consistent
		found, err := ReadMark(ctx, m.store, m.dataset)
		current := found.Phase == Complete && found.Target == m.target && found.exclude == m.exclude
		if err == nil && !current {
			_ = m.set(ctx, Complete, store.Unheld)
		}
	}
}
