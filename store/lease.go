package store

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// The times of a lease. Nobody compares the clocks of two nodes: each node measures by its own.
const (
	leaseRenew  = 5 * time.Second  // between two renewals by the owner, and between two looks of the others
	leaseStop   = 20 * time.Second // after its last successful renewal the owner stops its work
	leaseExpire = 30 * time.Second // after the last renewal that it saw, another node takes over
)

// LeaseRecord is the content of the object that represents a lease.
type LeaseRecord struct {
	// Format is 0 in this release. A later release raises it if this release must not work on the task anymore.
	Format int `json:"format,omitempty"`

	Owner string `json:"owner,omitempty"` // empty if the lease is free
	// Token grows with each change of the owner.
	Token uint64 `json:"token"`
	// Renewal is different after each renewal. Orders leave it unchanged.
	Renewal string    `json:"renewal"`
	Renewed time.Time `json:"renewed"` // by the owner's clock, for display
	// Released equals Renewal while the lease is released: see Idle. So each renewal ends the release.
	Released string `json:"released,omitzero"`
	// Yields reports that the owner leaves the lease to a node with priority. Such a node names itself in Successor.
	Yields    bool   `json:"yields,omitempty"`
	Successor string `json:"successor,omitempty"`

	State  json.RawMessage `json:"state,omitempty"`  // written by the owner
	Orders json.RawMessage `json:"orders,omitempty"` // written by operators

	// These fields authenticate the record. Its Records set and check them.
	Serial    int64  `json:"serial,omitempty"` // grows with each write
	Signer    string `json:"signer,omitempty"`
	Signature []byte `json:"signature,omitempty"`

	decoded []byte // the text from which the record was decoded
}

// leaseFields is a LeaseRecord without its methods.
type leaseFields LeaseRecord

// UnmarshalJSON remembers the text for MarshalJSON.
func (r *LeaseRecord) UnmarshalJSON(text []byte) error {
	r.decoded = bytes.Clone(text)
	return json.Unmarshal(text, (*leaseFields)(r))
}

// MarshalJSON keeps the fields of later releases, which a signature covers too.
func (r LeaseRecord) MarshalJSON() ([]byte, error) { return Rewrite(r.decoded, leaseFields(r)) }

// ErrUntrusted is the error of a record that is damaged, forged, outdated or missing. Nobody owns its lease.
var ErrUntrusted = errors.New("the control record can't be trusted")

// conflictPause is the time between two writes of a record that the store has refused, although it has not changed. AWS does
// that while another write is under way, and some servers always.
const conflictPause = time.Second

// mostRefusals is the number of refused writes of one version of a record, after which the store counts as faulty.
const mostRefusals = 5

var errUnchanged = errors.New("the store refuses to replace the control record under the right condition: run pharos doctor stores")

// Records reads and writes the versions of the record of a lease. LeaseFile documents the methods.
type Records interface {
	Read(ctx context.Context) (LeaseRecord, Object, error)
	Write(ctx context.Context, r LeaseRecord, former Object) (Object, error)
}

// Lease gives a task one owner in the cluster. All fields but Due must be set.
type Lease struct {
	Records Records
	Owner   string // this node. Two processes must not use the same name
	// Delay returns the extra time that this node waits before it takes over, so that others come first. Nodes without a delay have
	// priority: the others leave the lease to them.
	Delay func() time.Duration
	// State returns the state of the task, which is stored with each renewal.
	State func() json.RawMessage
	// Seen is called with each record that was read or written, or with the error of the store.
	Seen func(LeaseRecord, error)
	// Due reports whether the task has work, according to the last record. It must be set if the work calls Rest.
	Due func() bool

	poke      chan struct{}
	idle      *idleness
	published json.RawMessage // the state of the last successful write
	now       LeaseRecord
	stored    Object    // the object with this record
	renewed   time.Time // when the last successful write was sent
	refusals  int       // of writes that were to replace stored
}

// NewLease returns a lease that is ready for Run.
func NewLease(l Lease) *Lease {
	l.poke, l.idle = make(chan struct{}, 1), new(idleness)
	return &l
}

// Poke makes the owner renew the lease now, which publishes its state and reads new orders. Other nodes read it.
func (l *Lease) Poke() {
	select {
	case l.poke <- struct{}{}:
	default:
	}
}

// Run waits until this node owns the lease, and runs work while it does. The context of work ends when the lease is
// lost. Run returns when ctx ends; the lease is free then.
func (l *Lease) Run(ctx context.Context, work func(ctx context.Context)) {
	for ctx.Err() == nil && l.acquire(ctx) {
		l.hold(ctx, work)
	}
}

// acquire returns true when this node owns the lease, and false when ctx ends.
func (l *Lease) acquire(ctx context.Context) bool {
	var renewal string
	var seen time.Time // when the renewal was first seen
	var due time.Time  // since when a released lease has work; zero if it has none
	for {
		if l.read(ctx) == nil {
			if l.now.Renewal != renewal || seen.IsZero() {
				renewal, seen, due = l.now.Renewal, time.Now(), time.Time{}
			}
			if !l.now.Idle() || !l.Due() {
				due = time.Time{}
			} else if due.IsZero() {
				due = time.Now()
			}
			neglected := !due.IsZero() && time.Since(due) >= idleGrace+l.Delay()
			// A former process of this node is dead, because its data folder was locked.
			if l.now.Owner == l.Owner || neglected || time.Since(seen) >= l.takeoverDelay() {
				next := l.now
				next.Token++
				next.Successor = ""
				if l.write(ctx, next) == nil {
					return true
				}
			} else if l.now.Yields && l.Delay() == 0 && l.now.Successor == "" {
				l.ask(ctx)
			}
		}
		next := leaseRenew
		if left := idleGrace + l.Delay() - time.Since(due); !due.IsZero() && left > 0 {
			next = min(next, left)
		}
		if !supervise.SleepOrWake(ctx, next, l.poke) {
			return false
		}
	}
}

// ask tells an owner without priority that this node waits. If the write fails, it is repeated after the next look.
func (l *Lease) ask(ctx context.Context) {
	next := l.now
	next.Successor = l.Owner
	_, _ = l.Records.Write(ctx, next, l.stored)
}

// takeoverDelay returns how long this node waits for another owner.
func (l *Lease) takeoverDelay() time.Duration {
	if l.now.Owner == "" {
		return l.Delay()
	}
	if l.now.Idle() {
		return idleRenew + leaseExpire + l.Delay()
	}
	return leaseExpire + l.Delay()
}

// hold runs work and renews the lease until it is lost or ctx ends.
func (l *Lease) hold(ctx context.Context, work func(ctx context.Context)) {
	var worker supervise.WaitGroup
	defer func() { *l.idle = idleness{} }()
	defer worker.Wait() // after a panic too: work must have ended before the lease is taken again
	working, stop := context.WithCancel(ctx)
	defer stop()
	worker.Go(ctx, func() { work(working) })
	expiry := time.AfterFunc(leaseStop-time.Since(l.renewed), stop)
	defer expiry.Stop()
	yields := false
	for !yields && supervise.SleepOrWake(working, leaseRenew, l.poke) {
		attempt, cancel := context.WithTimeout(working, leaseStop/2)
		err := l.keep(attempt)
		cancel()
		if errors.Is(err, ErrChanged) || errors.Is(err, ErrUntrusted) {
			break // another node took over, or may have
		}
		yields = err == nil && l.Delay() > 0 && l.now.Successor != ""
		switch {
		case err != nil:
		case l.now.Idle():
			expiry.Stop() // the work does nothing that needs the lease
		default:
			expiry.Reset(leaseStop - time.Since(l.renewed))
			if time.Since(l.renewed) < leaseStop {
				l.idle.end()
			}
		}
	}
	stop()
	worker.Wait()
	if yields || ctx.Err() != nil {
		l.release()
	}
}

// renew writes the state. ErrChanged means that another node owns the lease.
func (l *Lease) renew(ctx context.Context) error {
	for {
		err := l.write(ctx, l.now)
		if !errors.Is(err, ErrChanged) {
			return err
		}
		// An operator gave an order, or the answer to an earlier write was lost.
		before := l.stored.ETag
		if err := l.confirm(ctx); err != nil {
			return err
		}
		if l.stored.ETag == before && !supervise.Sleep(ctx, conflictPause) {
			return errUnchanged
		}
	}
}

// release frees the lease, so that another node does not need to wait for its expiry.
func (l *Lease) release() {
	ctx, cancel := context.WithTimeout(context.Background(), leaseRenew)
	defer cancel()
	free := l.now
	free.Owner, free.State = "", l.State()
	if _, err := l.Records.Write(ctx, free, l.stored); err != nil {
		l.Seen(free, err) // the lease expires
	}
}

func (l *Lease) read(ctx context.Context) error {
	now, stored, err := l.Records.Read(ctx)
	if err == nil {
		if stored.ETag != l.stored.ETag {
			l.refusals = 0
		}
		l.now, l.stored = now, stored
	}
	switch {
	case errors.Is(err, context.Canceled): // the end of the task is no fault of the store
	case err == nil && l.refusals >= mostRefusals: // nobody can own the lease, although each read succeeds
		l.Seen(now, errUnchanged)
	default:
		l.Seen(now, err)
	}
	return err
}

func (l *Lease) write(ctx context.Context, next LeaseRecord) error {
	next.Owner, next.State = l.Owner, l.State()
	next.Renewal, next.Renewed, next.Yields = rand.Text(), time.Now(), l.Delay() > 0
	next.Released = ""
	if l.idle.begin() {
		next.Released = next.Renewal
	}
	sent := time.Now()
	stored, err := l.Records.Write(ctx, next, l.stored)
	if err == nil {
		l.now, l.stored, l.renewed, l.published = next, stored, sent, next.State
		l.refusals = 0
	}
	switch {
	case errors.Is(err, ErrChanged): // the next read shows whether it has really changed
		l.refusals++
	case !errors.Is(err, context.Canceled):
		l.Seen(next, err)
	}
	return err
}

// LeaseFile is the object with the record of a lease. It authenticates nothing.
type LeaseFile struct {
	Store Store
	Key   string
}

// Read returns the record of a lease and its object. A lease that never had an owner is an empty record, and its object
// has the ETag Absent.
func (f LeaseFile) Read(ctx context.Context) (LeaseRecord, Object, error) {
	const longest = 1 << 20 // bytes
	var r LeaseRecord
	body, o, err := f.Store.Open(ctx, f.Key, Range{})
	if errors.Is(err, ErrNotFound) {
		return r, Object{ETag: Absent}, nil
	}
	if err != nil {
		return r, o, err
	}
	data, err := io.ReadAll(io.LimitReader(body, longest))
	if err := errors.Join(err, body.Close()); err != nil {
		return r, o, fmt.Errorf("%s: read %s: %w", f.Store, f.Key, err)
	}
	if json.Unmarshal(data, &r) != nil {
		return r, o, fmt.Errorf("%w: %s is damaged", ErrUntrusted, f.Key)
	}
	return r, o, nil
}

// Write replaces the object of a lease. Its former version is deleted, because a version is written every few seconds.
func (f LeaseFile) Write(ctx context.Context, r LeaseRecord, former Object) (Object, error) {
	data, err := json.Marshal(r)
	if err != nil {
		return Object{}, fmt.Errorf("lease %s: %w", f.Key, err)
	}
	sum := md5.Sum(data)
	return f.Store.Put(ctx, Write{
		Key: f.Key, Body: bytes.NewReader(data), Size: int64(len(data)), MD5: sum[:], If: former.ETag, Replaces: former.Version,
		Header: map[string]string{"Content-Type": "application/json"},
	})
}

// ChangeOrders replaces the orders of a lease. The owner reads them with its next renewal.
func ChangeOrders(ctx context.Context, records Records, change func(json.RawMessage) (json.RawMessage, error)) error {
	for refused, refusals := "", 0; ; refusals++ {
		r, former, err := records.Read(ctx)
		if err != nil {
			return err
		}
		if former.ETag != refused {
			refused, refusals = former.ETag, 0
		} else if refusals == mostRefusals || !supervise.Sleep(ctx, conflictPause) {
			return errUnchanged
		}
		r.Orders, err = change(r.Orders)
		if err != nil {
			return err
		}
		if _, err = records.Write(ctx, r, former); !errors.Is(err, ErrChanged) {
			return err
		}
	}
}
