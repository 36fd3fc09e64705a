package replication

import (
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
)

// ErrUnknown is the error of a dataset that is not configured.
var ErrUnknown = errors.New("unknown dataset")

// ErrElsewhere is the error of an order on a node that cannot copy the dataset.
var ErrElsewhere = errors.New("this node cannot copy it")

// ErrFollows is the error of a change of the direction that the service of the dataset would take back.
var ErrFollows = errors.New("follows the service")

// ErrPartial is the error of an order that only some of the ordered copies got.
var ErrPartial = errors.New("partially applied")

// ErrNotRenewed is the error of Renew if there is nothing to renew, or if an operator must name the source.
var ErrNotRenewed = errors.New("not renewed")

// Condition is the state of a job in one word.
type Condition string

// The conditions of a job.
const (
	Waiting Condition = "waiting" // for its first run
	Copying Condition = "copying"
	InSync  Condition = "in sync" // the last run was complete
	Blocked Condition = "blocked" // the last run did not apply its overwrites and deletes
	Suspect Condition = "suspect" // the last recovery point has changed by more than max_change
	Failing Condition = "failed"  // the last run was not complete
	Paused  Condition = "paused"
	Unknown Condition = "unknown" // this node has no information
)

// State is published by the owner of a job. It is part of the lease.
type State struct {
	Condition Condition `json:"condition"`
	Reason    string    `json:"reason,omitempty"` // of Blocked and Failing
	// Untrusted reports that the copy is blocked until a control record is renewed.
	Untrusted bool `json:"untrusted,omitempty"`
	// Vanished reports that the store of that record has no objects either. Its disk may not be mounted.
	Vanished bool `json:"vanished,omitzero"`
	// Unlocated reports that the last run found no host of a machine. The next run is due when one is found.
	Unlocated bool `json:"unlocated,omitempty"`
	// Awaits names the work for which the current run waits. It is only valid during Copying.
	Awaits string `json:"awaits,omitempty"`
	// Previous is the condition before the current run. It is only valid during Copying.
	Previous Condition `json:"previous,omitempty"`
	// CompleteTo is the time before which everything written to the source is at the target; zero before the first
	// complete run.
	CompleteTo time.Time `json:"complete_to,omitzero"`
	// Begun is the time since which the first complete run is due. It is zero after that run.
	Begun        time.Time     `json:"begun,omitzero"`
	meter.Amount               // of the current run
	Troubled     time.Time     `json:"troubled_since,omitzero"` // start of the first of several runs that were not complete
	Next         time.Time     `json:"next,omitzero"`           // run
	Started      time.Time     `json:"started,omitzero"`
	Took         time.Duration `json:"took_ns,omitempty"` // the last complete incremental run, except for the first
	// Full is the start of the last full run that reached the end of the dataset. Before that, it is the start of the
	// first run, from which the schedule of full runs counts.
	Full time.Time `json:"full,omitzero"`
	// Unverified are the objects that the last full run could not compare, mostly because the source is damaged, and the
	// damaged copies that it could not replace. For recovery points, it is the error of the last verification.
	Unverified *objects.Failed    `json:"unverified,omitempty"`
	Remainder  *objects.Remainder `json:"rest,omitempty"` // of a full run that has not ended; else nil
	// Until is the time at which the current run is expected to leave a remainder to the next run, or zero.
	Until     time.Time       `json:"until,omitzero"`
	Skipped   int             `json:"skipped,omitempty"` // runs that were due during another run
	Failed    *objects.Failed `json:"failed,omitempty"`
	Features  store.Features  `json:"features"`             // of the target
	Done      uint64          `json:"done,omitempty"`       // number of the last order whose run has begun
	Ended     uint64          `json:"ended,omitempty"`      // number of the last order whose run has ended
	Complete  uint64          `json:"complete,omitempty"`   // number of the last order whose run, or a later run, was complete
	FullOrder uint64          `json:"full_order,omitempty"` // number of the order whose full run has a remainder; else 0
	Copied    int64           `json:"copied,omitempty"`     // objects that the last complete run copied, overwrote or deleted
	// Folders are the source and the target to which the state belongs. If they are changed, it begins again.
	Folders string `json:"folders,omitempty"`
	// Direction is that of the runs to which the state belongs.
	Direction Direction `json:"direction,omitzero"`
	objects.Findings
	PointState
	LogState
}

// Brief returns the status with the first keys of each list, for the reports to other nodes.
func (s Status) Brief() Status {
	s.Findings, s.Failed, s.Unverified = s.Findings.Brief(), s.Failed.Brief(), s.Unverified.Brief()
	s.Remainder, s.Damage = nil, s.Damage.brief()
	return s
}

// setDirection begins a new state if the direction was changed. A store that remains a target keeps its history.
func (s *State) setDirection(to Direction) {
	if !to.newer(s.Direction) {
		return
	}
	before, points := s.Findings, s.PointState
	s.begin(to)
	if before.History.Store != to.Source {
		s.History = before.History
	}
	s.Conflicts, s.Collected, s.PointState = before.Conflicts, before.Collected, points
	s.Volumes, s.Excluded = before.Volumes, before.Excluded
}

func (s *State) begin(d Direction) {
	*s = State{Condition: Waiting, Direction: d, Done: s.Done, Begun: d.Since}
}

// Orders of operators are part of the lease, so they survive a change of the owner, except for Accept and Discard.
type Orders struct {
	Paused bool   `json:"paused,omitempty"`
	Run    uint64 `json:"run,omitempty"` // grows with each order to run now
	// Next is the number of an order that a plan may give soon: see watchOrders.
	Next   uint64 `json:"next,omitempty"`
	Full   bool   `json:"full,omitempty"`
	Accept bool   `json:"accept,omitempty"` // apply the changes that block the dataset, once
	// Discard also overwrites and deletes the objects in State.Kept, State.Foreign and State.Conflicts, once.
	Discard bool `json:"discard,omitempty"`
	// Restored is the time of the last order that follows a restore of the source.
	Restored time.Time `json:"restored,omitzero"`
	// RestoredTo is the site of that restore. The owner may be cut off from the cluster, and still reach the former source.
	RestoredTo string `json:"restored_to,omitempty"`
	// Held is the serial number of a recovery point that must not expire before HeldUntil: see Replicator.storeHolds.
	Held      uint64    `json:"held,omitempty"`
	HeldUntil time.Time `json:"held_until,omitzero"`
	// Direction is also stored beside the lease in all other stores of the dataset.
	Direction Direction `json:"direction,omitzero"`
}

// Status is the state of a dataset at a target.
type Status struct {
	Dataset string        `json:"dataset"`
	Source  string        `json:"source"`                // the store that is copied now
	Target  string        `json:"target"`                // the store that is written to now
	Lease   string        `json:"lease"`                 // the configured target, whose store has the lease
	Goal    time.Duration `json:"rpo_goal_ns,omitempty"` // 0 if there is none
	Owner   string        `json:"owner,omitempty"`       // node; empty if there is none
	Read    time.Time     `json:"read,omitzero"`         // when the owner published the state
	// Idle reports that Owner has released the lease until the next run or order. Read is then the last time at which a node
	// has read the state.
	Idle  bool   `json:"idle,omitzero"`
	Usage *Usage `json:"usage,omitzero"` // nil if no bucket is used, or without a node
	// Service is the service whose site is the source, and SourceSite that site. Both are empty for other datasets.
	Service    string `json:"service,omitempty"`
	SourceSite string `json:"source_site,omitempty"`
	// Awaited are the exceptions from CompleteTo: files that were written at former sources.
	Awaited []Awaited `json:"awaited,omitempty"`
	// Keys are the nodes with a key for recovery points; nil if the dataset has none.
	Keys []KeyHolder `json:"keys,omitzero"`
	// Drilled is the start of the last drill that has restored from the target and passed; zero if there is none.
	Drilled time.Time `json:"drilled,omitzero"`
	// Slot is the replication slot of a database; nil if its engine has none, or if this node has not checked it.
	Slot *dblog.Slot `json:"slot,omitempty"`
	// Lock is the configured lock of recovery points.
	Lock store.Lock `json:"lock,omitzero"`
	State
}

// ReverseCommand returns the command that makes the target the source.
func (s Status) ReverseCommand() string {
	return fmt.Sprintf("pharos replication reverse %s --from %s", s.Dataset, s.Target)
}

// RPO returns the time for which changes would be lost if the source were destroyed now. It is false if no run was
// complete yet, or if a wrong clock has dated it.
func (s Status) RPO(now time.Time) (time.Duration, bool) {
	return max(now.Sub(s.CompleteTo), 0), !s.CompleteTo.IsZero() && !store.InFuture(s.CompleteTo, now)
}

// Missed reports whether the RPO is longer than its goal.
func (s Status) Missed(now time.Time) bool {
	rpo, known := s.RPO(now)
	return s.Goal > 0 && known && rpo > s.Goal
}

// Endangered reports whether the goal will be missed before the current or the next run ends, at the current rate.
// The log of a database is stored all the time, so its RPO does not depend on the next run.
func (s Status) Endangered(now time.Time) bool {
	return s.Base.IsZero() && !s.Missed(now) && s.Missed(s.end(now))
}

// steadyAfter is the time after which the rate of a run predicts its end. Before, the listing and the
// first connections dominate it.
const steadyAfter = 15 * time.Second

// end returns when the current or the next run will probably end.
func (s Status) end(now time.Time) time.Time {
	switch {
	case s.Condition != Copying:
		return s.Next.Add(s.Took)
	case s.Left > 0 && now.Sub(s.Started) >= steadyAfter:
		end := now.Add(s.Left)
		if s.Until.IsZero() || end.Before(s.Until) {
			return end
		}
		return s.Until
	default:
		return s.Started.Add(s.Took)
	}
}
