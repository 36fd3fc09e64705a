package replication

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
)

// record is the control record of a dataset in one of its stores: lease, state, orders and direction. Nothing else reads
// or writes that object. It is signed with the names of the dataset and the store, and has a serial number. See ADR 29.
type record struct {
	*trust
	file    store.LeaseFile
	dataset Dataset // in the configured direction
	name    string  // of the store
	renews  bool    // Read replaces a record that can't be trusted by a new record
}

func leaseKey(dataset string) string { return store.Leases + dataset }

// record returns the record in a store of the dataset. at is that store.
func (d Dataset) record(l Location, at store.Store) record {
	if _, tested := at.(conditional); !tested && d.RunOn != "" {
		at = untested{at}
	}
	return record{trust: d.trust, file: store.LeaseFile{Store: at, Key: leaseKey(d.Name)}, dataset: d, name: l.Name}
}

// boundTo returns the name of the store that is signed. Two names for the same bucket share one record.
func (r record) boundTo() string {
	place := func(l Location) [3]string {
		if l.Dir != "" && !l.Shared { // the same path at another site is another store
			return [3]string{l.Dir, l.Node, l.Site}
		}
		return [3]string{l.Dir, l.S3.Endpoint, l.S3.Bucket}
	}
	first := r.name
	for _, own := range r.dataset.Stores() {
		for _, other := range r.dataset.Stores() {
			if own.Name == r.name && other.Name != "" && place(own) == place(other) {
				first = min(first, other.Name)
			}
		}
	}
	return first
}

// message returns the bytes that are signed.
func (r record) message(l store.LeaseRecord) ([]byte, error) {
	l.Signature = nil
	text, err := json.Marshal(l)
	return fmt.Appendf(nil, "pharos control record\x00%s\x00%s\x00%s", r.dataset.Name, r.boundTo(), text), err
}

// Write signs and stores the next version of the record. The serial number follows the clock, so that it also grows if a
// node without any memory of the record starts it again.
func (r record) Write(ctx context.Context, l store.LeaseRecord, former store.Object) (store.Object, error) {
	if err := r.checkKey(); err != nil {
		return store.Object{}, err
	}
	m := r.memory(r.dataset.Name, r.boundTo())
	select {
	case m.writing <- struct{}{}: // a store that ignores conditions must get the versions in their order
		defer func() { <-m.writing }()
	case <-ctx.Done():
		return store.Object{}, ctx.Err()
	}
	l.Serial, l.Signer = max(l.Serial+1, m.get().Serial+1, time.Now().UnixMicro()), r.config().Node
	message, err := r.message(l)
	if err != nil {
		return store.Object{}, err
	}
	l.Signature = ed25519.Sign(r.cluster.Key, message)
	o, err := r.file.Write(ctx, l, former)
	if err == nil {
		m.add(l)
	}
	return o, err
}

// Read returns the record, which is a new record if the store has none. With store.ErrUntrusted, it returns the content
// that was rejected.
func (r record) Read(ctx context.Context) (store.LeaseRecord, store.Object, error) {
	m := r.memory(r.dataset.Name, r.boundTo())
	last := m.get() // before the request: this node may write meanwhile
	known, err := r.direction(ctx, r.dataset)
	if err != nil {
		return store.LeaseRecord{}, store.Object{}, err
	}
	l, o, err := r.file.Read(ctx)
	source := cmp.Or(newest(known, last.Direction).Source, r.dataset.Source.Name)
	switch {
	case err != nil:
	case o.ETag == store.Absent:
		l, err = last.newRecord(), r.checkMissing(ctx, source, last)
	default:
		if err = r.check(l, last, known); err == nil && l.Format != 0 { // after the signature, or anybody could block the dataset
			return store.LeaseRecord{}, o, fmt.Errorf("store %s: the control record of %s has the format %d: %w", r.name, r.dataset.Name, l.Format, store.ErrLaterRelease)
		} else if err == nil {
			m.add(l)
		}
		if err == nil && !r.renews { // a slow disk must not delay the next direction
			r.learn(ctx, r.dataset, directionOf(l), known)
		}
	}
	switch {
	case !errors.Is(err, store.ErrUntrusted):
		return l, o, err
	case r.renews:
		return last.newRecord(), o, nil
	case errors.Is(err, errVanished):
		return l, o, fmt.Errorf("store %s: %w: mount or repair the store. If they are gone for good, run '%s'", r.name, err, renewCommand(r.dataset.Name))
	case r.dataset.traits().sourceIsStore:
		err = fmt.Errorf("%w; if the application writes to %s", err, source)
	}
	return l, o, fmt.Errorf("store %s: %w: run '%s'", r.name, err, renewCommand(r.dataset.Name))
}

func renewCommand(dataset string) string { return "pharos replication renew " + dataset }

func untrusted(format string, args ...any) error {
	return fmt.Errorf("%w: %s", store.ErrUntrusted, fmt.Sprintf(format, args...))
}

// errVanished is the store.ErrUntrusted of a store that has lost its record and all objects of the dataset.
var errVanished error = vanishedError{}

type vanishedError struct{}

func (vanishedError) Error() string {
	return "the files of the dataset and their control record have vanished"
}

func (vanishedError) Unwrap() error { return store.ErrUntrusted }

// checkVanished returns errVanished if the store has no object of the dataset.
func (r record) checkVanished(ctx context.Context) error {
	stores := r.dataset.Stores()
	i := slices.IndexFunc(stores, func(l Location) bool { return l.Name == r.name })
	for _, err := range (objects.Place{Store: r.file.Store, Prefix: stores[i].Prefix}).List(ctx, "") {
		if _, unlisted := errors.AsType[*store.UnlistedError](err); unlisted {
			return nil
		}
		return err
	}
	return errVanished
}

// checkMissing returns an error if the store must have a record. A store that was down when the direction changed may
// never have had a record.
func (r record) checkMissing(ctx context.Context, source string, last remembered) error {
	if !r.dataset.traits().sourceIsStore { // no run writes to a path, and lost recovery points have their own alarm
		return nil
	}
	if last.Serial != 0 { // a run would fill the mount point of a missing disk
		if err := r.checkVanished(ctx); err != nil {
			return err
		}
	}
	reversed := source != r.dataset.Source.Name
	if !reversed || r.name != source && last.Serial == 0 {
		return nil
	}
	if err := (objects.Place{Store: r.file.Store, Prefix: store.Folder}).Check(ctx); err != nil {
		return err // the whole directory is gone
	}
	return untrusted("it is missing, and the dataset is reversed")
}

// check returns an error unless a record is genuine, not older than the last record that this node has seen, and within
// the permissions of its signer.
func (r record) check(l store.LeaseRecord, last remembered, known Direction) error {
	if r.cluster.Key == nil && len(r.config().Signers) == 0 {
		return nil // a command, which only reads, with a configuration without public keys
	}
	signer, configured := r.signer(l.Signer)
	message, err := r.message(l)
	switch {
	case len(l.Signature) == 0:
		return untrusted("it is not signed")
	case !configured:
		return untrusted("the configuration has no key with which %.63q may sign it", l.Signer)
	case err != nil || !ed25519.Verify(signer.Key, message, l.Signature):
		return untrusted("it was changed, belongs to another dataset or store, or %s has a new key", l.Signer)
	case l.Serial < last.Serial:
		return untrusted("it was replaced by an older version")
	case l.Serial > farFuture().UnixMicro() || directionOf(l).Since.After(farFuture()):
		return untrusted("%s has dated it far in the future", l.Signer)
	}
	var s State
	_ = json.Unmarshal(l.State, &s) // runs ignore a state that can't be decoded
	keepsDirection := known.covers(directionOf(l)) && known.covers(s.Direction)
	if !signer.Replicates && r.cluster.Entries != nil && !keepsDirection {
		return untrusted("it changes the direction, and %s does not have the role replicate", l.Signer)
	}
	return nil
}

// farFuture returns the limit of serial numbers and directions. It leaves room for later versions.
func farFuture() time.Time { return time.Now().AddDate(1000, 0, 0) }

func directionOf(l store.LeaseRecord) Direction {
	o, _ := parseOrders(l.Orders) // runs ignore orders that can't be decoded
	return o.Direction
}

// Renew replaces the records of a dataset that can't be trusted. The new records have the current direction, and a pause
// remains. Their state begins again.
func (r *Replicator) Renew(ctx context.Context, dataset string) error {
	cfg, d, err := r.active(dataset)
	if err != nil {
		return err
	}
	now, _, _ := d.readDirection(ctx) // a store that does not answer has an error below
	renewed := make([]bool, len(d.Stores()))
	errs := d.eachStore(ctx, func(ctx context.Context, i int, at record) error {
		if !d.Stores()[i].Readable(cfg.Node, cfg.Site) {
			return nil
		}
		rejected, _, err := at.Read(ctx)
		renewed[i] = errors.Is(err, store.ErrUntrusted)
		if !renewed[i] {
			return err
		}
		claimed := directionOf(rejected)
		// If the rejected record is right, runs would overwrite the store that the application uses.
		mayBeNewer := now.Since.IsZero() || claimed.newer(now)
		otherSource := cmp.Or(claimed.Source, d.Source.Name) != now.Source
		if d.traits().sourceIsStore && mayBeNewer && otherSource {
			return fmt.Errorf("%w: the record in the store %s has another source than %s, which can't be verified: name the store that the application writes to with 'pharos replication reverse %s --from STORE'",
				ErrNotRenewed, at.name, now.Source, d.Name)
		}
		at.renews = true
		return at.writeDirection(ctx, now)
	})
	var failed error
	found := false
	for i, err := range errs {
		if renewed[i] {
			found, failed = true, errors.Join(failed, err)
		}
	}
	if !found {
		return errors.Join(fmt.Errorf("%w: %s finds no record of %s that can't be trusted: repeat the command on the node that reports it", ErrNotRenewed, cfg.Node, d.Name), errors.Join(errs...))
	}
	if failed == nil {
		r.runUnlessPaused(ctx, dataset)
	}
	return failed
}

// runUnlessPaused spares the operator the wait for the next attempt of a blocked copy.
func (r *Replicator) runUnlessPaused(ctx context.Context, dataset string) {
	err := r.Order(ctx, dataset, "", func(o *Orders) {
		if !o.Paused {
			o.Run++
			o.Full, o.Accept, o.Discard = false, false, false
		}
	})
	if err != nil {
		r.log.Warn("a copy continues only with its next scheduled run", "dataset", dataset, "error", err)
	}
}
