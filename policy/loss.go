package policy

import (
	"slices"
	"time"
)

// UnlessCrashed returns the condition of a statement that no commit is lost, such as ", unless MyISAM tables have lost
// rows in a crash". It is "" without such tables.
func UnlessCrashed(crashUnsafe string) string {
	if crashUnsafe == "" {
		return ""
	}
	return ", unless " + crashUnsafe + " have lost rows in a crash"
}

// Loss is the data of a database or dataset that a failover would lose now.
type Loss struct {
	Object    string        `json:"object"` // name of the database or dataset
	Condition LossCondition `json:"condition"`
	// Known reports whether the size of the loss is proven. Otherwise, it can be all changes since Since.
	Known bool      `json:"known"`
	Since time.Time `json:"since,omitzero"` // no earlier change is lost; zero if there is no such time
	// AtMost is the time whose changes are lost, if the source accepted no writes after Failed. A source
	// that is only cut off continues to accept them.
	AtMost time.Duration `json:"at_most_ns,omitempty"`
	Failed time.Time     `json:"failed,omitzero"`
	Lag    time.Duration `json:"lag_ns,omitempty"`  // of the target, while the source works
	Goal   time.Duration `json:"goal_ns,omitempty"` // the RPO; 0 if there is none
	Sites  []SiteID      `json:"sites,omitempty"`   // sites with the lost changes, if Condition names them
	// Synchronous reports whether the commits of the source waited for the target when it last responded.
	Synchronous bool `json:"synchronous,omitempty"`
	// CrashUnsafe names the tables that can lose rows although the target is Synchronous, or the run is planned; "" if there are none.
	CrashUnsafe string `json:"crash_unsafe,omitempty"`
	// Rest is the loss that remains if the target catches up from the member at Donor; nil if there is no such member.
	Rest  *Loss  `json:"rest,omitempty"`
	Donor SiteID `json:"donor,omitempty"`
	// OtherDay reports that Since is not on the day of its run, so that texts need the date.
	OtherDay bool `json:"other_day,omitempty"`
	// Hours is the rounded time from Since to the run, if an operator has named an earlier state.
	Hours int `json:"hours,omitzero"`
}

// Worst returns the loss without a catch-up.
func (l Loss) Worst() Loss {
	l.Rest, l.Donor = nil, ""
	return l
}

// LossCondition is the state of the source and the target under which a Loss holds.
type LossCondition string

// LossIsPrimary is the condition of a known loss: the target is the only primary.
const LossIsPrimary LossCondition = "is primary"

// The conditions of an unknown loss.
const (
	LossSourceFailed   LossCondition = "source failed"   // the source does not respond since Failed
	LossNeverMeasured  LossCondition = "never measured"  // the lag of the replica was never known
	LossNeverCopied    LossCondition = "never copied"    // no copy of the dataset was complete
	LossNoPrimary      LossCondition = "no primary"      // the time at which the primary failed is unknown
	LossPrimaryWorks   LossCondition = "primary works"   // the primary at Sites still accepts writes
	LossPrimaryAnswers LossCondition = "primary answers" // the primary at Sites answers with an error, so it may accept writes
	LossServicesWork   LossCondition = "services work"   // applications still write to the source
	LossDiverged       LossCondition = "diverged"        // the target and Sites have each accepted changes of their own
	// The target is a former primary. Sites replaced it at Since, without or with the clients.
	LossPromoted LossCondition = "promoted"
	LossMoved    LossCondition = "moved"
)

// The conditions of data that is restored, and ends at Since.
const (
	LossEarlierTime  LossCondition = "earlier time"  // a database, at the time that an operator has chosen
	LossEarlierPoint LossCondition = "earlier point" // files, at their last recovery point before that time
	LossEndOfLog     LossCondition = "end of log"    // a database, as far as its log is stored
	LossLastPoint    LossCondition = "last point"    // files, at their last recovery point
)

// LossBetween returns the loss of a copy that is complete to a time, and whose source does not respond
// since failed.
func LossBetween(object string, complete, failed time.Time, goal time.Duration) Loss {
	return Loss{
		Object: object, Condition: LossSourceFailed, Goal: goal,
		Since: lossTime(complete), AtMost: lossDuration(failed.Sub(complete)), Failed: lossTime(failed),
	}
}

// Behind returns l for a copy that is complete to a time, and has a lag while its source works.
func (l Loss) Behind(complete time.Time, lag, goal time.Duration) Loss {
	l.Since, l.Lag, l.Goal = lossTime(complete), lossDuration(lag), goal
	return l
}

// lossTime and lossDuration round outward, to the precision that operators see and confirm.
func lossTime(t time.Time) time.Time { return t.UTC().Truncate(time.Second) }

func lossDuration(d time.Duration) time.Duration {
	const precision = 100 * time.Millisecond
	return (max(0, d) + precision - 1).Truncate(precision)
}

// Measured returns the time by which the target was behind when the source last responded.
func (l Loss) Measured() time.Duration { return max(l.AtMost, l.Lag) }

// Missed reports whether the measured loss is larger than the RPO.
func (l Loss) Missed() bool { return l.Goal > 0 && l.Measured() > l.Goal }

// Covers reports whether the confirmation of l is valid for a later loss: that loss has not grown.
// The lag varies all the time, so only a lag that begins to miss the RPO counts.
func (l Loss) Covers(later Loss) bool {
	none := later.Known && later.AtMost == 0
	beginsToMiss := later.Missed() && !l.Missed()
	grown := later.AtMost > l.AtMost || later.Since.Before(l.Since) || beginsToMiss
	sameCause := later.Condition == l.Condition && slices.Equal(later.Sites, l.Sites)
	confirmed := sameCause && !grown
	return later.Object == l.Object && (none || confirmed)
}
