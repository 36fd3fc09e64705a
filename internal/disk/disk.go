package disk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/atomicfile"
)

const (
	stampInterval = 10 * time.Second       // between two time stamps of a serving node
	retryInterval = 2 * time.Second        // between two attempts to write to a failing disk
	batchDelay    = 100 * time.Millisecond // how long automatic writes wait for others, so that they share a transaction
)

// ErrStopping is the error of an order that arrives while the node stops.
var ErrStopping = errors.New("the node is stopping")

// Disk keeps entries, health and marks in the data folder. Only the goroutine of Run uses the
// database.
type Disk struct {
	dir     string
	path    string
	log     *slog.Logger
	now     func() time.Time
	batched chan struct{} // signals automatic writes
	urgent  chan struct{} // signals orders

	backupFirst atomic.Bool // the file must be copied before the next write

	mu             sync.Mutex
	pending        batch // automatic changes
	orders         []storedOrder
	serving        bool
	servingChanged bool // serving started since the last write
	state          State

	// Used by the goroutine of Run only.
	lock     *os.File
	store    *journal // nil if the database can't be written
	contents batch    // writes what the database contains
	loaded   bool     // the database was read at the start, or there was none
	opened   bool     // Open has returned
}

// storedOrder is an order that waits for its write.
type storedOrder struct {
	entries []*cluster.Sealed
	done    func(error) // called once, by the disk's goroutine
}

// Stored holds the contents of the data folder at the start of a node.
type Stored struct {
	Sealed  []*cluster.Sealed
	Health  []policy.HealthEntry
	Stamped time.Time // when the node last served; zero if the folder was empty or has lost an entry
	Marks   Marks
}

// State describes the data folder and its database.
type State struct {
	Path    string
	Failing error // of the last write; nil if it succeeded
	Since   time.Time
	Damaged *policy.Fault // the damage that was found and the path of the damaged file; nil if there is none
	Lossy   bool          // it was found at the start, so the contents of the damaged file are lost
	Rebuilt bool          // it was found later, and the database was written again from memory
	Found   time.Time
	Entries map[policy.Kind]int
	Pending int       // writes that wait, without orders
	Orders  int       // orders that wait
	Busy    time.Time // start of the current write; zero if there is none
	Size    int64
	At      time.Time // when this state was read
}

// hangAfter is the duration of a write from which the disk counts as hanging.
const hangAfter = 4 * time.Second

// Hangs returns an error if the current write takes longer than hangAfter.
func (s State) Hangs() error {
	if s.Busy.IsZero() || s.At.Sub(s.Busy) < hangAfter {
		return nil
	}
	return fmt.Errorf("the disk hangs: a write to %s has been under way for %v", s.Path, s.At.Sub(s.Busy).Round(time.Second))
}

// Trouble returns the reason why nothing can be written; nil if the disk works.
func (s State) Trouble() error {
	if err := s.Hangs(); err != nil {
		return err
	}
	return s.Failing
}

// Open locks the data folder and reads it; now is the clock of the node. It fails only if another
// node uses the folder (ErrInUse) or a later release wrote it. With any other fault the node starts
// with a failing disk.
func Open(dir string, now func() time.Time, log *slog.Logger) (*Disk, Stored, error) {
	d := &Disk{
		dir: dir, path: filepath.Join(dir, DatabaseFile), log: log, now: now,
		batched: make(chan struct{}, 1), urgent: make(chan struct{}, 1),
		pending: newBatch(), contents: newBatch(),
	}
	d.state = State{Path: d.path, Since: d.now()}
	if err := d.load(); err != nil {
		if errors.Is(err, ErrInUse) || errors.Is(err, errNewer) {
			d.Close()
			return nil, Stored{}, err
		}
		d.noteFailure(err)
	}
	d.report()
	d.opened = true
	return d, d.stored(), nil
}

// load locks the folder and reads the database, even if it can't be written.
func (d *Disk) load() error {
	if err := d.ensureLock(); err != nil {
		return err
	}
	s, c, err := openStore(d.path, os.O_RDWR)
	switch {
	case errors.Is(err, errCorrupt):
		if err := d.moveDamaged(err); err != nil {
			return err
		}
		d.loaded = true
		c = contents{batch: newBatch()}
		s, err = rebuildStore(d.path, &c.batch)
	case errors.Is(err, fs.ErrNotExist):
		d.noteMissing()
		c = contents{batch: newBatch()}
		s, err = rebuildStore(d.path, &c.batch) // atomically: an incomplete new file would look like damage
	}
	if err == nil {
		d.store, d.contents, d.loaded = s, c.batch, true
		d.noteLost(c.lost)
		return nil
	}
	if r, c, rerr := openStore(d.path, os.O_RDONLY); rerr == nil {
		r.close()
		d.contents, d.loaded = c.batch, true
		d.noteLost(c.lost)
	}
	return err
}

// ensureLock creates and locks the folder. It locks it again if the lock file was deleted.
func (d *Disk) ensureLock() error {
	if err := os.MkdirAll(d.dir, 0o750); err != nil {
		return fmt.Errorf("data folder: %w", err)
	}
	if d.lock != nil {
		mine, err := d.lock.Stat()
		if err != nil {
			return err
		}
		if there, err := os.Stat(d.lock.Name()); err == nil && os.SameFile(mine, there) {
			return nil
		}
		d.lock.Close()
		d.lock = nil
	}
	var err error
	d.lock, err = lockFolder(d.dir)
	return err
}

// Close closes the database and unlocks the folder.
func (d *Disk) Close() {
	if d.store != nil {
		d.store.close()
		d.store = nil
	}
	if d.lock != nil {
		d.lock.Close()
		d.lock = nil
	}
}

// stored returns the contents for the start of the node.
func (d *Disk) stored() Stored {
	return Stored{
		Sealed: slices.Collect(maps.Values(d.contents.entries)), Health: slices.Collect(maps.Values(d.contents.health)),
		Stamped: d.contents.stamp, Marks: d.contents.marks,
	}
}

// moveDamaged renames a damaged database, so that operators can examine it.
func (d *Disk) moveDamaged(why error) error {
	aside := d.damagedPath()
	if err := os.Rename(d.path, aside); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("rename the damaged %s: %w", d.path, err)
	}
	d.noteDamage(policy.Fault{Title: d.path + " is damaged", Error: why.Error(), Detail: "it was renamed to " + aside})
	return nil
}

func (d *Disk) damagedPath() string {
	return d.path + ".damaged-" + d.now().UTC().Format("20060102T150405")
}

// noteLost reports damaged values, and copies the database, because the next write replaces it.
func (d *Disk) noteLost(keys []string) {
	if len(keys) == 0 {
		return
	}
	const mostNamed = 10
	named := strings.Join(keys[:min(len(keys), mostNamed)], ", ")
	if len(keys) > mostNamed {
		named += fmt.Sprintf(" and %d more", len(keys)-mostNamed)
	}
	aside := d.damagedPath()
	text, err := os.ReadFile(d.path)
	if err == nil {
		err = atomicfile.Write(aside, text, 0o600)
	}
	damage := policy.Fault{Title: d.path + " has damaged values, which count as lost", Reason: named, Detail: "it was copied to " + aside}
	if err != nil {
		damage.Error, damage.Detail = err.Error(), "it could not be copied"
	}
	d.noteDamage(damage)
}

// noteMissing reports damage if a folder that was used before has no database. A key file alone
// proves nothing: operators create it before the first start.
func (d *Disk) noteMissing() {
	signs, _ := filepath.Glob(filepath.Join(d.dir, "zones", "*.zone"))
	if _, err := os.Lstat(filepath.Join(d.dir, ConfigurationFile)); err == nil {
		signs = []string{filepath.Join(d.dir, ConfigurationFile)}
	}
	if len(signs) > 0 {
		d.noteDamage(policy.Fault{
			Title:  d.path + " is missing, although this node ran before",
			Detail: "see " + signs[0],
			Effect: "orders that no other node has stored are lost, unless you restore a copy of the file while the node is stopped",
		})
	}
}

func (d *Disk) noteDamage(damage policy.Fault) {
	d.log.Error("the data folder is damaged", "damage", damage.Headline())
	d.mu.Lock()
	defer d.mu.Unlock()
	d.state.Damaged, d.state.Found = &damage, d.now()
	d.state.Lossy = d.state.Lossy || !d.opened
}

// Keep writes automatic changes: it deletes the entries in drop, then writes the others. It does
// not wait. A failing disk writes them once it works again.
func (d *Disk) Keep(entries []*cluster.Sealed, drop []policy.EntryKey, health []policy.HealthEntry) {
	if len(entries)+len(drop)+len(health) == 0 {
		return
	}
	d.change(func(b *batch) {
		for _, k := range drop {
			b.drop(k)
		}
		for _, s := range entries {
			b.put(s)
		}
		for _, h := range health {
			b.health[h.Target] = h
		}
	})
}

// change adds automatic changes to the pending batch.
func (d *Disk) change(f func(b *batch)) {
	d.mu.Lock()
	f(&d.pending)
	d.state.Pending = d.pending.count()
	d.mu.Unlock()
	signal(d.batched)
}

// Mark writes marks soon.
func (d *Disk) Mark(m Marks) { d.change(func(b *batch) { b.marks.update(m) }) }

// Backup copies the database before the next write to it.
func (d *Disk) Backup() { d.backupFirst.Store(true) }

// Store writes an order at once and calls done when it is on disk, or with an error. It does not
// wait.
func (d *Disk) Store(entries []*cluster.Sealed, done func(error)) {
	d.mu.Lock()
	d.orders = append(d.orders, storedOrder{entries, done})
	d.mu.Unlock()
	signal(d.urgent)
}

// Serving records whether the node answers queries. While it does, the disk stores the time
// regularly.
func (d *Disk) Serving(yes bool) {
	d.mu.Lock()
	d.serving, d.servingChanged = yes, yes
	d.mu.Unlock()
	signal(d.batched)
}

// State returns the state of the data folder.
func (d *Disk) State() State {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := d.state
	s.Entries, s.Orders, s.At = maps.Clone(s.Entries), len(d.orders), d.now()
	return s
}

// Run writes until ctx ends. It then writes all pending changes and calls Close.
func (d *Disk) Run(ctx context.Context) error {
	defer d.Close()
	tick := time.After(0)
	var delay <-chan time.Time
	for {
		stamp := false
		select {
		case <-ctx.Done():
			d.commit(true)
			d.rejectOrders()
			return nil
		case <-d.batched:
			if d.store != nil && delay == nil { // more changes do not restart the delay: it might never end
				delay = time.After(batchDelay)
			}
			continue // a failing disk writes at its next attempt
		case <-delay:
		case <-d.urgent:
		case <-tick:
			stamp = true
		}
		delay = nil
		d.commit(stamp)
		if d.store == nil {
			tick = time.After(retryInterval)
		} else if stamp {
			tick = time.After(stampInterval)
		}
	}
}

// commit writes all pending changes in one transaction.
func (d *Disk) commit(stamp bool) {
	automatic, orders, all := d.collect(stamp)
	if all.count() == 0 && all.stamp.IsZero() && d.store != nil {
		d.finish(automatic, orders, nil)
		return
	}
	if d.backupFirst.Swap(false) {
		d.writeBackup()
	}
	err := d.write(&all)
	if err != nil {
		d.noteFailure(err)
	} else {
		d.contents.add(&all)
		clear(d.contents.forget)
		d.compact()
		d.noteSuccess()
		d.report()
	}
	d.finish(automatic, orders, err)
}

// collect removes and returns all pending changes. Orders come last, because they may depend on
// automatic changes.
func (d *Disk) collect(stamp bool) (automatic batch, orders []storedOrder, all batch) {
	d.mu.Lock()
	defer d.mu.Unlock()
	automatic, orders = d.pending, d.orders
	d.pending, d.orders = newBatch(), nil
	all = automatic.clone()
	for _, o := range orders {
		for _, s := range o.entries {
			all.put(s)
		}
	}
	stampDue := stamp || d.servingChanged || len(all.entries) > 0
	if d.serving && stampDue {
		all.stamp, d.servingChanged = d.now(), false
	}
	d.state.Busy = d.now()
	return automatic, orders, all
}

// finish reports the result to the orders. After an error the automatic changes stay pending.
func (d *Disk) finish(automatic batch, orders []storedOrder, err error) {
	d.mu.Lock()
	d.state.Busy = time.Time{}
	if err != nil {
		automatic.add(&d.pending)
		d.pending, d.state.Pending = automatic, automatic.count()
	}
	d.mu.Unlock()
	for _, o := range orders {
		o.done(err)
	}
}

// rejectOrders rejects orders that arrived while the disk stopped.
func (d *Disk) rejectOrders() {
	d.mu.Lock()
	orders := d.orders
	d.orders = nil
	d.mu.Unlock()
	for _, o := range orders {
		o.done(ErrStopping)
	}
}

// write writes a batch. After an error the contents of the file are unknown, so it then writes a
// new file from memory.
func (d *Disk) write(b *batch) error {
	if d.store != nil {
		r, err := b.records(d.contents.entries)
		if err == nil {
			if err = d.store.append(r); err == nil {
				return nil
			}
		}
		d.log.Warn("writing a new database file from memory", "error", err)
		d.store.close()
		d.store = nil
		if errors.Is(err, errCorrupt) {
			if err := d.moveDamaged(err); err != nil {
				return err
			}
		}
	}
	if err := d.ensureLock(); err != nil {
		return err
	}
	if !d.loaded {
		if _, err := os.Stat(d.path); !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("%s was not readable at the start and may contain orders: restart the node to load them", d.path)
		}
	}
	next := d.contents.clone()
	next.add(b)
	s, err := rebuildStore(d.path, &next)
	if err != nil {
		return err
	}
	d.store, d.loaded = s, true
	d.noteRebuilt()
	return nil
}

// compact replaces a database that consists mostly of replaced records. If that fails, for example
// on a nearly full disk, the old file stays in use.
func (d *Disk) compact() {
	if d.store.length < d.store.compactAt {
		return
	}
	s, err := rebuildStore(d.path, &d.contents)
	if err != nil {
		d.log.Warn("can't compact the database", "error", err)
		d.store.compactAt = d.store.length + mostGarbage
		return
	}
	d.store.close()
	d.store = s
}

// noteFailure records that the disk is not writable.
func (d *Disk) noteFailure(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.state.Failing == nil {
		d.state.Since = d.now()
		d.log.Error("the disk is not writable: orders are rejected, everything else continues", "error", err)
	}
	d.state.Failing = err
}

// noteSuccess records that the disk is writable.
func (d *Disk) noteSuccess() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.state.Failing != nil {
		d.log.Info("the disk is writable again", "after", d.now().Sub(d.state.Since).Round(time.Second))
		d.state.Failing, d.state.Since = nil, d.now()
	}
}

// report updates the counts for metrics and status.
func (d *Disk) report() {
	var size int64
	if info, err := os.Stat(d.path); err == nil {
		size = info.Size()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.state.Entries, d.state.Size = maps.Clone(d.contents.kinds), size
	d.state.Pending = d.pending.count()
}

// noteRebuilt records that damage found in a running node lost nothing.
func (d *Disk) noteRebuilt() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.state.Rebuilt = d.state.Damaged != nil && !d.state.Lossy
}

// signal wakes the receiver of c, or makes it run once more if it is busy.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
