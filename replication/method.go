package replication

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
)

// method is the part of a job that differs between the kinds of datasets. The job keeps the lease, the schedule and the
// retries. The files that are named after a kind have its method.
type method interface {
	// properties returns the same value for all datasets of a kind.
	properties() traits
	// own calls job.work while the job has the lease, and does the other work of an owner meanwhile. It returns the
	// result of work.
	own(ctx context.Context, j *job, home target) (keepLease bool)
	// due returns the time of the next run after some failures in a row, and whether it is a full run.
	due(s State, failures int) (at time.Time, full bool)
	// run copies the dataset once. It starts at p.Started.
	run(ctx context.Context, j *job, r request, p *meter.Progress) result
	// points returns the method that opens the recovery points, or ErrNoPoints.
	points() (pointMethod, error)
	// restorable, list and restore implement the exported methods of Dataset.
	restorable(ctx context.Context, from string, skipDamaged func(error)) (Restorable, error)
	list(ctx context.Context, r RestoreRequest, depth int, found func(backup.Entry)) error
	restore(ctx context.Context, r RestoreRequest, p *meter.Progress) (Restored, error)
}

// method returns the method for the kind of the dataset. It is the only list of the kinds.
func (d Dataset) method() method {
	switch {
	case d.Points == nil:
		return objectMethod{d}
	case d.Points.Machine != nil:
		return machineMethod{pointMethod{Dataset: d}}
	case d.Points.Database == nil:
		return pointMethod{Dataset: d}
	default:
		return databaseMethod{pointMethod{d, baseFolder}, *d.Points.Database}
	}
}

// traits are the properties of a kind of dataset on which the code for all kinds depends.
type traits struct {
	// sourceIsStore reports that the source is a store like the targets. It has a control record, other
	// nodes can read it, and it can change roles with a target.
	sourceIsStore bool
	// hasLog reports that a log is stored all the time between the recovery points. Its source is the
	// current primary, so no Direction moves it.
	hasLog bool
	// onHypervisor reports that the source can migrate between the hypervisors of a site. Only its
	// current host can read it.
	onHypervisor bool
}

func (objectMethod) properties() traits   { return traits{sourceIsStore: true} }
func (pointMethod) properties() traits    { return traits{} }
func (machineMethod) properties() traits  { return traits{onHypervisor: true} }
func (databaseMethod) properties() traits { return traits{hasLog: true} }

// traits returns the properties of the dataset's kind, also in a pointMethod that is part of another method.
func (d Dataset) traits() traits { return d.method().properties() }

// request describes a run that is due or ordered.
type request struct {
	home      target // the store with the lease
	direction Direction
	order     uint64            // the last order of an operator that was carried out, with this run
	full      bool              // also verify the contents
	remainder objects.Remainder // of the full run when this run begins
	accept    bool              // apply the changes that would block the run
	discard   bool              // also overwrite and delete the objects that would be kept
	restored  time.Time         // see PointState.Restored
	paused    bool              // no scheduled run waits for this run
}

// result is the result of a run.
type result struct {
	err        error         // nil if the run was complete
	warning    string        // about a complete run
	completeTo time.Time     // of a complete run; zero if runs do not determine State.CompleteTo
	objects    int           // at the source
	copied     int64         // see State.Copied
	waited     time.Duration // for other jobs, or for a machine; it says nothing about the next run
	unverified bool          // a full run could not verify all data, or the recovery point is suspect
	// retryBlocked repeats a blocked run like a failed run. Otherwise the next run is on schedule.
	retryBlocked bool
	// update sets the fields of the state that depend on the kind. The condition is set already.
	update func(*State)
}
