package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
)

// RestoreRequest describes a restore. Only the destination is required.
type RestoreRequest struct {
	From string // the store with the copy; empty: the first target
	// To is a directory. For objects it can also be STORE/FOLDER, for a recovery point a file or a block device.
	To string
	// DSNFile has the address and credentials of an empty server. It can replace To if the engine RestoresToServer.
	DSNFile   string
	Stores    map[string]Settings // all configured stores
	Prefix    string              // only the objects whose keys begin with it, or the file or folder with this path
	At        time.Time           // the state at this time; zero: the latest state
	Base      time.Time           // use the last base backup until this time; zero: no limit
	Overwrite bool                // replace objects and files that have another content
	// SkipDamaged has the meaning that it has for Dataset.Restorable.
	SkipDamaged func(error)
	// Selected, unless it is nil, is called before a recovery point is restored or listed. earlier begins with the latest.
	Selected func(p backup.Point, earlier []backup.Point)
}

// Errors of requests that do not fit the kind of the dataset. Nothing was written.
var (
	ErrNoObjects       = errors.New("the dataset has recovery points instead of objects")
	ErrNoPoints        = errors.New("the dataset has no recovery points")
	ErrNoDatabase      = errors.New("the dataset is not a database")
	ErrNoDestination   = errors.New("the destination is missing")
	ErrToStore         = errors.New("a recovery point can't be restored to a store")
	ErrToServer        = errors.New("the dataset can't be restored to a database server")
	ErrTwoDestinations = errors.New("the database is restored to either a directory or a server")
	ErrNeedsDirectory  = dblog.ErrNeedsDirectory
)

// ErrEmptyCopy is the error of a restore that found no objects.
var ErrEmptyCopy = errors.New("found no objects")

// IncompleteError is the error of a restore that continues if it is started again.
type IncompleteError struct{ error }

// Unwrap returns the cause.
func (e *IncompleteError) Unwrap() error { return e.error }

// Restored is the result of a restore. The field for the kind of the dataset is set, and the others are nil.
type Restored struct {
	Objects  *objects.Restored
	Files    *RestoredFiles
	Database *RestoredDatabase
	// Hidden is nil unless others have tampered with the store, so the restored state may not be the wanted state.
	Hidden *Hidden
}

// Restore copies the dataset back from one of its copies. It needs no running node and no lease. Conflicts and damaged
// files are no errors: the result lists them. The restore of a database has phases: see Progress.Next.
func (d Dataset) Restore(ctx context.Context, r RestoreRequest, p *meter.Progress) (Restored, error) {
	result, err := d.method().restore(ctx, r, p)
	if err != nil || d.Points == nil {
		return result, d.explain(ctx, r.From, err)
	}
	filesDamaged := result.Files != nil && len(result.Files.Damaged) > 0
	logIncomplete := result.Database != nil && result.Database.Log != LogComplete
	result.Hidden = d.findHidden(ctx, r.From, depth(filesDamaged || logIncomplete))
	return result, nil
}

// Restorable are the states to which a dataset can be restored.
type Restorable struct {
	Points []backup.Point `json:"points"`           // the latest first
	Ranges []Range        `json:"ranges,omitempty"` // of a database
	// Lost are the times of the recovery points that the last verification has missed.
	Lost []time.Time `json:"lost,omitempty"`
	// Changes has an element for each of Points, if they were asked for: see Dataset.Changes.
	Changes []*backup.Change `json:"changes,omitempty"`
}

// Restorable returns the recovery points in a store, by default in the first target. For objects it returns ErrNoPoints.
// After an attack, the error is a *Hidden.
//
// Damage to the list of recovery points is passed to skipDamaged, which may be nil.
func (d Dataset) Restorable(ctx context.Context, from string, skipDamaged func(error)) (Restorable, error) {
	if d.IsPattern() {
		return Restorable{}, fmt.Errorf("found %s, which has a pattern: expected %[1]s.MACHINE, as in 'pharos replication status'", d.Name)
	}
	if target, err := d.Target(from); err == nil && target.locked() { // the list would name states that can't be restored
		if hidden := d.findHidden(ctx, from, everything); hidden != nil {
			return Restorable{}, hidden
		}
	}
	found, err := d.method().restorable(ctx, from, skipDamaged)
	if err == nil && len(found.Points) == 0 {
		if hidden := d.findHidden(ctx, from, everything); hidden != nil {
			return found, hidden
		}
	}
	return found, d.explain(ctx, from, err)
}

// Changes returns the change of each recovery point of Restorable since the one before, and nil for the earliest.
func (d Dataset) Changes(ctx context.Context, from string, points []backup.Point) ([]*backup.Change, error) {
	m, err := d.method().points()
	if err != nil {
		return nil, err
	}
	stored, err := m.open(ctx, from, nil) // Restorable has reported the damage
	if err != nil {
		return nil, err
	}
	defer stored.Close()
	return stored.Changes(ctx, points)
}

// checkTo returns an error unless the destination is To.
func (r RestoreRequest) checkTo() error {
	switch {
	case r.DSNFile != "":
		return ErrToServer
	case r.To == "":
		return ErrNoDestination
	}
	return nil
}

// checkPath returns an error unless the destination is a path on this host.
func (r RestoreRequest) checkPath() error {
	name, _, _ := strings.Cut(r.To, "/")
	if _, isStore := r.Stores[name]; isStore {
		return cmp.Or(r.checkTo(), ErrToStore)
	}
	return r.checkTo()
}

// rejectIf returns err if a condition is true, else nil.
func rejectIf(condition bool, err error) error {
	if condition {
		return err
	}
	return nil
}
