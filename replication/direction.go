package replication

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// Direction names the source of a dataset. Each store has a record of it beside the lease, and so has the cluster. The
// newest record wins.
// A run reads the record of the store that it writes to, so a source that returns after a failover cannot overwrite the
// data of its successor.
type Direction struct {
	Source string `json:"source,omitempty"` // name of the store; empty: the configured source
	// Place reports that Source is the site of a place: see Dataset.Movable.
	Place bool `json:"place,omitzero"`
	// Since is the time of the last change in UTC, and later than that of all earlier changes that were known then.
	Since time.Time `json:"since,omitzero"`
	// Diverged is the time from which programs wrote to both the former source and a target; zero if no run found that.
	Diverged time.Time `json:"diverged,omitzero"`
}

func (d Direction) newer(than Direction) bool { return d.Since.After(than.Since) }

// covers reports whether another direction is this direction or an older direction.
func (d Direction) covers(other Direction) bool {
	initial := other.Since.IsZero() && other.Source == ""
	same := other.Source == d.Source && other.Since.Equal(d.Since)
	return d.newer(other) || initial || same
}

// valid reports whether a direction can be shown, encoded, and replaced by a later direction.
func (d Direction) valid() bool {
	_, err := json.Marshal(d)
	printable := d.Source != "" && !strings.ContainsFunc(d.Source, unicode.IsControl)
	return err == nil && printable && d.Since.Before(farFuture())
}

func newest(all ...Direction) Direction {
	return slices.MaxFunc(all, func(a, b Direction) int { return a.Since.Compare(b.Since) })
}

// Text describes the change of a dataset to this direction.
func (d Direction) Text(dataset string) string {
	if d.Place {
		return fmt.Sprintf("the source of dataset %s is now at %s", dataset, d.Source)
	}
	return fmt.Sprintf("the source of dataset %s is now the store %s", dataset, d.Source)
}

// Stores returns the source of a dataset and its targets.
func (d Dataset) Stores() []Location { return append([]Location{d.Source}, d.Targets...) }

// StoreAt returns the name of the dataset's store at a site, or "" if there is none.
func (d Dataset) StoreAt(site string) string {
	for _, l := range d.Stores() {
		if l.Site == site {
			return l.Name
		}
	}
	return ""
}

// From returns the dataset with another of its stores as the source. The former source takes the place of that target.
func (d Dataset) From(name string) (Dataset, error) {
	if name == "" || name == d.Source.Name {
		return d, nil
	}
	if !d.traits().sourceIsStore {
		return d, fmt.Errorf("dataset %s has recovery points, which can only be restored", d.Name)
	}
	i := slices.IndexFunc(d.Targets, func(t Location) bool { return t.Name == name })
	if i < 0 {
		names := words.Each(d.Stores(), func(l Location) string { return l.Name })
		return d, fmt.Errorf("dataset %s has no store %q: expected %s", d.Name, name, strings.Join(names, " or "))
	}
	d.Targets = slices.Clone(d.Targets)
	d.Source, d.Targets[i] = d.Targets[i], d.Source
	return d, nil
}

// reversedError ends a run whose direction was changed after it began.
type reversedError struct{ to Direction }

func (e *reversedError) Error() string { return "the source is now the store " + e.to.Source }

func (r record) readDirection(ctx context.Context) (Direction, error) {
	l, _, err := r.Read(ctx)
	if err != nil {
		return Direction{}, err
	}
	o, err := parseOrders(l.Orders)
	return o.Direction, err
}

// confirm returns an error if the direction was changed after a run began. All objects that were listed before have
// ETags of that time, so later changes at the new source cannot be overwritten.
func (r record) confirm(ctx context.Context, run Direction) error {
	stored, err := r.readDirection(ctx)
	if err != nil {
		return err
	}
	known, err := r.direction(ctx, r.dataset)
	if now := newest(stored, known); now.newer(run) {
		return &reversedError{now}
	}
	return err
}

// writeDirection stores a direction unless the store has a newer direction.
func (r record) writeDirection(ctx context.Context, d Direction) error {
	return r.changeOrders(ctx, func(o *Orders) {
		if d.newer(o.Direction) {
			o.Direction, o.Discard = d, false // that order was given for another target
		}
	})
}

func parseOrders(text json.RawMessage) (Orders, error) {
	var o Orders
	if len(text) == 0 {
		return o, nil
	}
	err := json.Unmarshal(text, &o)
	return o, err
}

func (r record) changeOrders(ctx context.Context, change func(*Orders)) error {
	return store.ChangeOrders(ctx, r, func(text json.RawMessage) (json.RawMessage, error) {
		o, err := parseOrders(text)
		if err != nil {
			return nil, fmt.Errorf("orders of dataset %s: %w", r.dataset.Name, err)
		}
		change(&o)
		return store.Rewrite(text, o)
	})
}

// storeTimeout is the time after which a store counts as unreachable for a command.
const storeTimeout = 3 * time.Second

// eachStore calls use for the records in all stores at the same time, and returns the errors in the order of Stores.
func (d Dataset) eachStore(ctx context.Context, use func(ctx context.Context, i int, at record) error) []error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	errs := make([]error, len(d.Targets)+1)
	var all supervise.WaitGroup
	for i, l := range d.Stores() {
		if i == 0 && !d.traits().sourceIsStore {
			continue
		}
		all.Go(ctx, func() {
			at, err := l.Open()
			if err == nil {
				err = use(ctx, i, d.record(l, at.Store))
			}
			errs[i] = err
		})
	}
	all.Wait()
	return errs
}

// readDirection returns the newest direction that the cluster and the stores have, and the error of each store. It is an
// error if no store answers. A record that can't be trusted has no effect, so it can't stop a failover.
func (d Dataset) readDirection(ctx context.Context) (Direction, []error, error) {
	found := make([]Direction, len(d.Targets)+1)
	errs := d.eachStore(ctx, func(ctx context.Context, i int, at record) (err error) {
		found[i], err = at.readDirection(ctx)
		if errors.Is(err, store.ErrUntrusted) {
			found[i] = at.memory(d.Name, at.boundTo()).get().Direction
		}
		return err
	})
	known, err := d.trust.direction(ctx, d)
	if !slices.ContainsFunc(errs, answered) {
		err = errors.Join(errs...)
	}
	now := newest(append(found, known)...)
	now.Source = cmp.Or(now.Source, d.Source.Name)
	return now, errs, err
}

// answered reports whether a store has answered the request for its record.
func answered(err error) bool { return err == nil || errors.Is(err, store.ErrUntrusted) }

// Current returns the dataset in its current direction, as far as its stores answer. It returns ErrNoObjects for a dataset
// with recovery points.
func (d Dataset) Current(ctx context.Context) (Dataset, error) {
	if !d.traits().sourceIsStore {
		return d, ErrNoObjects
	}
	now, _, err := d.readDirection(ctx)
	if err != nil {
		return d, err
	}
	return d.From(now.Source)
}

// Direction returns the current direction of a dataset, as far as its stores answer.
func (r *Replicator) Direction(ctx context.Context, dataset string) (Direction, error) {
	_, d, err := r.active(dataset)
	if err != nil {
		return Direction{}, err
	}
	now, _, err := d.readDirection(ctx)
	return now, err
}

// active returns the settings of a dataset if this node replicates.
func (r *Replicator) active(dataset string) (Config, Dataset, error) {
	cfg := r.config()
	d, err := cfg.Find(dataset)
	if err == nil && !cfg.Active {
		err = cfg.elsewhere(d, ErrElsewhere)
	}
	return cfg, d, err
}

// SetSource makes a store the source of a dataset, from which all its other stores are copied. It returns when the new
// source has the record. From then on, no run overwrites or deletes anything there. Stores that do not answer get the
// record later. Records that can't be trusted are replaced, except for those of targets that have vanished.
//
// For a Movable dataset, name is the site of a place. It returns when any store has the record.
func (r *Replicator) SetSource(ctx context.Context, dataset, name string) (Direction, error) {
	cfg, d, err := r.active(dataset)
	if err != nil {
		return Direction{}, err
	}
	now, unread, err := d.readDirection(ctx)
	name, invalid := d.checkSourceName(name, now)
	if err = cmp.Or(invalid, err); err != nil {
		return now, err
	}
	if now.Source != name {
		now = Direction{name, d.Movable(), latest(time.Now(), now.Since.Add(time.Millisecond)).UTC(), d.diverged(ctx, unread)}
	}
	errs := d.eachStore(ctx, func(ctx context.Context, i int, at record) error {
		switch {
		case errors.Is(unread[i], errVanished) && d.Stores()[i].Name != name:
			return unread[i] // a new record would let runs fill its mount point
		case now.Since.IsZero() && !errors.Is(unread[i], store.ErrUntrusted):
			return nil // the configured direction was never changed
		case !answered(unread[i]):
			return unread[i]
		case !d.Stores()[i].Readable(cfg.Node, cfg.Site):
			return ErrElsewhere
		}
		at.renews = true
		err := at.writeDirection(ctx, now)
		if err == nil {
			at.learn(ctx, d, now, Direction{})
		}
		return err
	})
	if d.Movable() && !slices.Contains(errs[1:], nil) {
		return now, errors.Join(errs...)
	}
	for i, l := range d.Stores() {
		if errs[i] != nil && l.Name == name && !d.Movable() {
			return now, errs[i]
		}
		if errs[i] != nil {
			r.log.Warn("a store does not have the new direction yet", "dataset", dataset, "store", l.Name, "error", errs[i])
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, j := range r.jobs {
		if j.dataset.Name == dataset {
			j.poke() // an owner on this node reads the order now
		}
	}
	return now, nil
}

// diverged returns the earliest time from which another program may have changed a target, or zero if no run found such a
// change. It skips the stores with an error in unread.
func (d Dataset) diverged(ctx context.Context, unread []error) time.Time {
	found := make([]time.Time, len(unread))
	d.eachStore(ctx, func(ctx context.Context, i int, at record) error {
		if unread[i] != nil {
			return unread[i]
		}
		s, err := at.readState(ctx)
		if s.Foreign != nil {
			found[i] = latest(s.History.Checked, time.Unix(0, 0)).UTC()
		}
		return err
	})
	if found = slices.DeleteFunc(found, time.Time.IsZero); len(found) == 0 {
		return time.Time{}
	}
	return slices.MinFunc(found, time.Time.Compare)
}

// readState returns the state in the lease of a store.
func (r record) readState(ctx context.Context) (State, error) {
	lease, _, err := r.Read(ctx)
	var s State
	if err == nil && len(lease.State) > 0 {
		err = json.Unmarshal(lease.State, &s)
	}
	return s, err
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// RunResult is the result of the last complete run of a dataset.
type RunResult struct {
	Complete bool          // it started after the order, and all objects are at the target
	Copied   int64         // objects that it copied, overwrote or deleted
	Reason   words.Message // why the latest run was not complete
}

// RunNow orders a run to a target and returns the number of the order. The owner then expects another one.
func (r *Replicator) RunNow(ctx context.Context, dataset, target string) (uint64, error) {
	var number uint64
	err := r.Order(ctx, dataset, target, func(o *Orders) {
		o.Run++
		o.Full, o.Accept, o.Discard = false, false, false
		number, o.Next = o.Run, o.Run+1
	})
	return number, err
}

// RunResult returns the result of the last complete run to a target, which counts if it started after an order of
// RunNow. It does not count while a restore or a gap in a log needs another recovery point.
func (r *Replicator) RunResult(ctx context.Context, dataset, target string, order uint64) (RunResult, error) {
	s, err := r.storedState(ctx, dataset, target)
	if err != nil {
		return RunResult{}, err
	}
	result := RunResult{Complete: s.Complete >= order && s.Restored.IsZero() && s.LostLog().IsZero(), Copied: s.Copied}
	if !result.Complete {
		result.Reason = s.Cause()
	}
	return result, nil
}

// storedState reads the state of a dataset from a target.
func (r *Replicator) storedState(ctx context.Context, dataset, target string) (State, error) {
	jobs, err := r.find(ctx, dataset, target)
	if err != nil {
		return State{}, err
	}
	at, err := jobs[0].openRecord()
	if err != nil {
		return State{}, err
	}
	return at.readState(ctx)
}

// ends returns the locations between which the job copies: those of its dataset and target, or the reverse. If another
// target is the source, that is copied to the job's target.
func (j *job) ends(d Direction) (from, to Location, err error) {
	reversed, err := j.dataset.directed(d.Source)
	i := slices.IndexFunc(j.dataset.Targets, func(t Location) bool { return t.Name == j.target.Name })
	return reversed.Source, reversed.Targets[i], err
}

// knownDirection returns the direction that the cluster has. The first call also reads all stores: a node that starts
// may have missed a failover, and so may its peers at the same site and both stores of its run.
func (j *job) knownDirection(ctx context.Context) (Direction, error) {
	if j.surveyed || len(j.dataset.Targets) == 1 {
		return j.dataset.trust.direction(ctx, j.dataset)
	}
	now, _, err := j.dataset.readDirection(ctx)
	j.surveyed = err == nil && ctx.Err() == nil
	return now, err
}

// agree stores the direction of a run in the store without the lease. If that has a newer direction, agree follows it.
func agree(ctx context.Context, now Direction, home, other record) error {
	there, err := other.readDirection(ctx)
	switch {
	case errors.Is(err, store.ErrCredentials) && now.Since.IsZero():
		return nil // permission for the folder of the dataset is enough until the direction is changed
	case err != nil:
		return err
	case now.newer(there):
		return other.writeDirection(ctx, now)
	}
	return follow(ctx, now, there, home)
}

// follow returns nil unless a direction is newer than that of a run. Then it stores it with the lease, and returns it as
// an error.
func follow(ctx context.Context, now, found Direction, home record) error {
	if !found.newer(now) {
		return nil
	}
	return cmp.Or[error](home.writeDirection(ctx, found), &reversedError{found})
}
