package web

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// BackupBackend is the part of the node that the pages about backups need.
type BackupBackend interface {
	// Dataset returns the settings of a dataset; zero if there is no such dataset.
	Dataset(name string) Dataset
	// Restorable reads the recovery points of a dataset from a store. It can be slow, and it can hang.
	Restorable(ctx context.Context, dataset, store string) (replication.Restorable, error)
}

// Dataset has the settings of a dataset with backups.
type Dataset struct {
	Database, Machine string   // the name of the source; both are "" for files
	Places            []string // the nodes on which it can be restored in place
	Drills            []string // the plans whose drills restore it
}

const (
	maxReads    = 2 // at the same time, and only one for each store: each has the index of a repository in memory
	readTimeout = 2 * time.Minute
)

// catalog caches the recovery points for the viewers. Only Dashboard.Run reads stores, so no request waits for a store.
type catalog struct {
	backend BackupBackend
	wake    chan struct{} // Run then calls startReads

	mu      sync.Mutex // guards the fields below
	entries map[string]*catalogEntry
	queue   []*catalogEntry // their reads have not begun
	busy    map[string]bool // the stores that are being read
}

type catalogEntry struct {
	listing
	dataset, store  string
	serial          uint64    // of the latest recovery point when the last read was requested
	expires, wanted time.Time // of the last result, also of an error; the time of the last request
}

// listing is the content of a store at a time.
type listing struct {
	points  []point // the latest first
	ranges  []replication.Range
	logFrom time.Time // of a database: the earlier log has expired
	read    time.Time // zero if no read has succeeded
	err     error     // of the last read
	pending bool      // a read is waiting or in progress
}

func newCatalog(b BackupBackend) *catalog {
	return &catalog{backend: b, wake: make(chan struct{}, 1), entries: map[string]*catalogEntry{}, busy: map[string]bool{}}
}

// get returns the last listing of a backup at once. It requests a read if that has expired, or if there is a new recovery point.
func (c *catalog) get(s replication.Status) listing {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := s.Dataset + "/" + s.Target
	e := cmp.Or(c.entries[key], &catalogEntry{dataset: s.Dataset, store: s.Target})
	c.entries[key], e.wanted = e, time.Now()
	if !e.pending && (e.wanted.After(e.expires) || e.serial != s.Stored) {
		e.pending, e.serial, c.queue = true, s.Stored, append(c.queue, e)
		c.signal()
	}
	return e.listing
}

func (c *catalog) signal() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// startReads starts the requested reads that the limits permit, the oldest request first.
func (c *catalog) startReads(ctx context.Context, reads *supervise.WaitGroup) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.entries, func(_ string, e *catalogEntry) bool { return time.Since(e.wanted) > time.Hour })
	c.queue = slices.DeleteFunc(c.queue, func(e *catalogEntry) bool {
		if time.Since(e.wanted) > 30*time.Second { // its viewers have left
			e.pending, e.expires = false, time.Time{}
		} else if c.busy[e.store] || len(c.busy) >= maxReads {
			return false
		} else {
			c.busy[e.store] = true
			reads.Go(ctx, func() { c.read(ctx, e) })
		}
		return true
	})
}

// read replaces the listing of an entry. After an error, the entry keeps its last listing.
func (c *catalog) read(ctx context.Context, e *catalogEntry) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	begun, found, err := time.Now(), replication.Restorable{}, errors.New("the read has ended unexpectedly: see the log of this node")
	defer func() { // also after a panic
		c.mu.Lock()
		defer c.mu.Unlock()
		e.pending, e.err = false, err
		if err == nil { // backup.ErrNone is no empty listing: a directory may not be mounted
			e.listing = newListing(found, begun)
		}
		e.expires = time.Now().Add(min(max(time.Minute, 20*time.Since(begun)), 15*time.Minute)) // a slow store is read less often
		delete(c.busy, e.store)
		c.signal()
	}()
	found, err = c.backend.Restorable(ctx, e.dataset, e.store)
}
