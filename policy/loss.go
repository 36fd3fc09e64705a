package policy

import (
	"slices"
	"time"
)

// Loss is the data of a database or dataset that a failover would lose now.
type Loss struct {
	Object    string        `json:"object"` // name of the database or dataset
	Condition LossCondition `json:"condition"`
	// Known reports whether AtMost is an upper bound of the time whose changes are lost.
	Known  bool          `json:"known"`
	AtMost time.Duration `json:"at_most_ns,omitempty"`
	Goal   time.Duration `json:"goal_ns,omitempty"` // the RPO; 0 if there is none
	Since  time.Time     `json:"since,omitzero"`    // no earlier change is lost; zero if there is no such time
	Sites  []SiteID      `json:"sites,omitempty"`   // sites with the lost changes, if Condition names them
}

// LossCondition is the state of the source and the target under which a Loss holds.
type LossCondition string

// The conditions of a known loss.
const (
	LossSourceFailed LossCondition = "source failed" // AtMost after Since, the source failed
	LossCopyComplete LossCondition = "copy complete" // the source failed at Since, before the last copy
	LossIsPrimary    LossCondition = "is primary"    // the target is the only primary
)

// The conditions of an unknown loss.
const (
	LossNeverMeasured LossCondition = "never measured" // the lag of the replica was never known
	LossNeverCopied   LossCondition = "never copied"   // no copy of the dataset was complete
	LossNoPrimary     LossCondition = "no primary"     // the time at which the primary failed is unknown
	LossPrimaryWorks  LossCondition = "primary works"  // the primary at Sites still accepts writes
	LossServicesWork  LossCondition = "services work"  // applications still write to the source
	LossDiverged      LossCondition = "diverged"       // the target and Sites are all primaries
	// The target is a former primary. Sites replaced it at Since, without or with the clients.
	LossPromoted LossCondition = "promoted"
	LossMoved    LossCondition = "moved"
)

// LossBetween returns the loss of the changes between the time to which a copy is complete and the
// failure of its source. It is rounded outward to the precision that operators see and confirm.
func LossBetween(object string, complete, failed time.Time, goal time.Duration) Loss {
	const precision = 100 * time.Millisecond
	return Loss{
		Object: object, Condition: LossSourceFailed, Known: true, Goal: goal,
		AtMost: (max(0, failed.Sub(complete)) + precision - 1).Truncate(precision),
		Since:  complete.UTC().Truncate(time.Second),
	}
}

// Covers reports whether the confirmation of l is valid for a later loss: that loss has not grown.
func (l Loss) Covers(later Loss) bool {
	none := later.Known && later.AtMost == 0
	grown := later.AtMost > l.AtMost || later.Since.Before(l.Since)
	same := later.Condition == l.Condition && slices.Equal(later.Sites, l.Sites)
	return later.Object == l.Object && (none || same && !grown)
}
