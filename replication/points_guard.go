package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// PointState is the part of a State that only datasets with recovery points have.
type PointState struct {
	// Stored is the serial number of the latest recovery point; 0 before the first one.
	Stored uint64 `json:"stored_point,omitempty"`
	// Lost reports that the target no longer has that recovery point. None is made until an operator accepts that.
	Lost bool `json:"points_lost,omitempty"`
	// Suspect is the change of the latest recovery point if it exceeds max_change; else nil.
	Suspect *backup.Change `json:"suspect,omitempty"`
	// Catalog has the times of the recovery points that the target must have, so that lost ones can be named.
	Catalog []time.Time `json:"catalog,omitempty"`
	// Damage is the result of the last verification; nil if it has found none.
	Damage *Damage `json:"damage,omitempty"`
	// Branches are the times at which the source was replaced by restored data.
	Branches []time.Time `json:"branches,omitempty"`
	// Restored is the last of them until a recovery point follows it. That point is never suspect.
	Restored time.Time `json:"restored,omitzero"`
	// Versions is zero unless the versions in a bucket were listed.
	Versions VersionState `json:"versions,omitzero"`
	Locks    Locks        `json:"locks,omitzero"`
	Machine  MachineState `json:"machine,omitzero"`
}

const lostReason = "the recovery points have disappeared from the target"

// ChangeText describes the change of a suspect recovery point.
func ChangeText(c *backup.Change) string {
	if c.Replaced {
		return "it is of another server than the base backup of " + utcSecond(c.Good)
	}
	amount := words.Bytes(float64(c.Bytes)) + " of " + words.Bytes(float64(c.OfBytes))
	if c.Files > 0 {
		amount = fmt.Sprintf("%s of %s files (%s)", words.Thousands(c.Files), words.Thousands(c.OfFiles), amount)
	}
	if c.Inherited {
		return "the method of the backups has changed, after " + amount + " had vanished since " + utcSecond(c.Good)
	}
	changed := amount + " have changed or vanished since " + c.Good.UTC().Format(time.DateTime)
	if c.Unmounted != "" { // with the amount, because --accept also accepts all other damage
		return fmt.Sprintf("the volume at %s/ is no longer mounted, and in all %s", c.Unmounted, changed)
	}
	return changed
}

// AcceptCommand returns the command that accepts a suspect recovery point, or the loss of recovery points.
func (s Status) AcceptCommand() string {
	return fmt.Sprintf("pharos replication run %s --to %s --accept", s.Dataset, s.Target)
}

// openRepository opens the repository of a run. It creates one only if the dataset never had a recovery point at the target,
// or if an operator accepts the loss.
func (r *pointRun) openRepository(ctx context.Context, o backup.Options) (err error) {
	if hidden := r.job.status().Versions.Hidden != nil; hidden || r.job.target.locked() {
		// A run must not compact or free anything by an index that lacks parts.
		if err = r.job.checkVersions(ctx, depth(r.full)); hidden || err != nil {
			err = cmp.Or(err, backup.DropCache(o)) // it may have replaced objects
		}
		if err != nil {
			return err
		}
	}
	lost, err := r.openIfComplete(ctx, o, r.job.status().Stored)
	if r.points == nil { // the repository is new, lost or damaged
		err = r.job.causeOf(ctx, err)
	}
	if err != nil {
		return err
	}
	if lost && !r.accept {
		r.job.report(func(s *State) { s.Lost = true })
		return &objects.BlockedError{Reason: lostReason}
	}
	if lost {
		r.job.report(func(s *State) {
			s.PointState, s.CompleteTo, s.Base, s.LogEnds = PointState{Locks: Locks{Until: s.Locks.Until}, Versions: s.Versions}, time.Time{}, time.Time{}, nil
		})
	} else {
		r.job.report(func(s *State) { s.Lost = false })
	}
	if r.points == nil {
		r.points, err = backup.Create(ctx, o)
	}
	return err
}

// openIfComplete opens the repository if it exists and has the recovery point with a serial number, or a later one. It
// reports whether that recovery point is lost.
func (r *pointRun) openIfComplete(ctx context.Context, o backup.Options, serial uint64) (lost bool, err error) {
	exists, err := backup.Exists(ctx, o)
	if err != nil {
		return false, err
	}
	if exists {
		points, err := backup.Open(ctx, o)
		if err != nil {
			return false, err
		}
		all, err := points.Points(ctx)
		hasPoint := len(all) > 0 && all[backup.Latest(all)].Serial >= serial
		if err == nil && (serial == 0 || hasPoint) {
			r.points = points
			return false, nil
		}
		points.Close()
		if err != nil {
			return false, err
		}
	}
	return serial > 0, backup.DropCache(o)
}

// repositoryInterval is the time between two tests whether a repository still exists.
const repositoryInterval = time.Minute

// watchRepository makes a run due when the repository disappears, until ctx ends. The next run may be a day away, and the
// log of a database is of no use without a base backup.
func (m pointMethod) watchRepository(ctx context.Context, j *job, home objects.Place) {
	for supervise.Sleep(ctx, repositoryInterval) {
		before := j.status()
		if before.Stored == 0 || before.Lost || before.Versions.Hidden != nil {
			continue
		}
		if exists, err := backup.Exists(ctx, backup.Options{Store: home.Store, Prefix: home.Prefix + m.folder}); exists || err != nil {
			continue // the lease reports a store that fails
		}
		if errors.As(j.checkVersions(ctx, everything), new(*objects.BlockedError)) {
			continue
		}
		j.report(func(s *State) {
			if s.Stored == before.Stored && j.active == nil {
				s.Lost, s.Condition = true, Waiting
			}
		})
		j.wake()
	}
}

// showPoints sets the condition that follows from the PointState.
func (s *Status) showPoints() {
	switch {
	case s.Lost:
		s.Condition, s.Reason, s.CompleteTo = Blocked, lostReason, time.Time{}
	case s.Suspect != nil && s.Condition == InSync:
		s.Condition, s.Reason = Suspect, ChangeText(s.Suspect)
	case s.Damage.open() && s.Condition == InSync:
		s.Reason = "last verification: " + s.Damage.String()
	}
}

// suspectAlarm returns the alarm about a source that may be damaged, or the zero value.
func (s Status) suspectAlarm() policy.AlarmStatus {
	if s.Suspect == nil || s.Lost || s.Versions.Hidden != nil {
		return policy.AlarmStatus{}
	}
	a := policy.AlarmStatus{
		Code: policy.AlarmPointSuspect, Stage: 1,
		Title:   fmt.Sprintf("the source of %s may be damaged", s.Dataset),
		Reason:  ChangeText(s.Suspect) + ", more than max_change",
		Remedy:  "The good recovery points are kept. Repair the source, or accept the change with '" + s.AcceptCommand() + "'",
		Command: "pharos backup list " + s.Dataset + " --from " + s.Target,
	}
	if s.Suspect.Unmounted != "" {
		a.Reason = ChangeText(s.Suspect)
		a.Remedy = "The good recovery points are kept. Mount the volume, or accept the whole change with '" + s.AcceptCommand() + "'"
	}
	if s.Suspect.Inherited {
		a.Remedy = "The good recovery points are kept. The new method can't show a repair: once the data is right, accept it with '" + s.AcceptCommand() + "'"
	}
	if s.Suspect.Replaced {
		a.Title, a.Reason = fmt.Sprintf("another server has taken the place of %s", s.Dataset), "the new base backup is suspect: "+ChangeText(s.Suspect)
		a.Remedy = "The former server stays the latest state. If the new one has the right data, accept it with '" + s.AcceptCommand() + "'. If not, restore the former one"
	}
	return a
}
