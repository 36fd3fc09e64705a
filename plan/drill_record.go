package plan

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// Drill is the kind of a run that rehearses a plan on copies. Package drill executes it, and stores
// its record as an entry of the kind drill, so Runner never does.
const Drill Kind = "drill"

// StepClean is the last step of a drill: no process, file or network of it is left.
const StepClean Step = "clean"

// The final states that only drills have. A drill that has passed is Done.
const (
	DrillFailed   State = "failed"
	DrillCanceled State = "canceled" // by an operator or by a real run; it proves nothing
)

// DrillRecord is the part of a Run that only drills have.
type DrillRecord struct {
	Dir string `json:"dir"` // on the node Run.Owner; the drill has a folder in it
	// Time is the time to which the data is restored; zero for the latest state.
	Time time.Time `json:"time,omitzero"`
	// AsOf is the time whose versions are read from the stores; zero for the current versions.
	AsOf time.Time     `json:"as_of,omitzero"`
	Keep time.Duration `json:"keep_ns,omitempty"` // delay of the step clean
	// Result is Done, DrillFailed or DrillCanceled from the end of the step verify or of a failed
	// step, and "" before. It becomes the state of the run after the step clean.
	Result    State     `json:"result,omitempty"`
	Decided   time.Time `json:"decided,omitzero"`    // when Result was set
	KeptUntil time.Time `json:"kept_until,omitzero"` // zero unless the step clean is or was delayed

	// Unreachable is not stored. The API sets it while the node of a drill that has not ended is unreachable.
	Unreachable bool `json:"unreachable,omitempty"`
	// Foreign is set by each reader whose configuration names another node for the drills of the plan, or none.
	Foreign bool `json:"foreign,omitempty"`
	// Interrupted reports that the drill was canceled because its node was stopped, or was away at its start.
	Interrupted bool `json:"interrupted,omitempty"`

	Choices []replication.Choice `json:"choices,omitempty"` // from the end of the step check
	Data    []DrillData          `json:"data,omitempty"`
	// Machines are the transient machines that the step clean removes; from the end of the step check.
	Machines []DrillMachine `json:"machines,omitempty"`
	// Recovery is the time from the start of the step check to the end of verify, without the time
	// for copies of objects, which a real run does not restore. It is 0 unless the drill has passed.
	Recovery time.Duration `json:"recovery_ns,omitempty"`
	// Restore is the part of Recovery in which data was restored; 0 unless the step sync has passed.
	Restore time.Duration `json:"restore_ns,omitempty"`
	// DataAge is the age of the oldest restored state at the start, or at Time.
	DataAge time.Duration `json:"data_age_ns,omitempty"`
	// NotRehearsed names the steps and the parts of the plan about which the drill proves nothing.
	NotRehearsed []string `json:"not_rehearsed"`
}

// DrillMachine is the copy of a virtual machine on the hypervisor of a drill's node.
type DrillMachine struct {
	Name string `json:"name"`
	Pool string `json:"pool"` // with its volumes
}

// DrillData is a dataset with recovery points that a drill has restored.
type DrillData struct {
	Dataset  string        `json:"dataset"`
	Database string        `json:"database,omitempty"` // "" for files
	Store    string        `json:"store"`
	Until    time.Time     `json:"until"` // the last commit, or the time of the recovery point
	Size     int64         `json:"bytes"`
	Took     time.Duration `json:"took_ns"`
	// Age is that of the restored state at the start of the drill, or at DrillRecord.Time. Goal is the RPO of the dataset, or 0.
	Age      time.Duration `json:"age_ns"`
	Goal     time.Duration `json:"goal_ns,omitempty"`
	Warnings []string      `json:"warnings,omitempty"` // the reasons why the state may not be the wanted state
}

// Passed reports whether a run is a drill that has passed. Its step clean may not have ended.
func (r *Run) Passed() bool { return r.Drill != nil && r.Drill.Result == Done }

// MissedRTO reports whether a run is a drill that has passed, but too slowly.
func (r *Run) MissedRTO() bool {
	return r.Passed() && r.Outage.Goal > 0 && r.Drill.Recovery > r.Outage.Goal
}

// Kept reports whether a run is a drill whose step clean is delayed.
func (r *Run) Kept() bool {
	return r.Drill != nil && !r.Drill.KeptUntil.IsZero() && r.record(StepClean) == nil
}

// drillOptions is Options for a drill.
func (r *Run) drillOptions() []Option {
	abort := "pharos plan abort " + r.ID
	switch {
	case r.Kept():
		return []Option{{"pharos drill shell " + r.ID, "open a shell in the sandbox, on " + string(r.Owner)}, {abort, "remove it now"}}
	case r.Drill.Result == "":
		return []Option{{abort, "end the drill"}}
	}
	return nil
}

// DrillResult returns "passed", "failed" or "canceled" for a drill, or "running" before it has a result.
func (r *Run) DrillResult() string {
	switch {
	case r.Passed():
		return "passed"
	case r.Drill == nil || r.Drill.Result == "":
		return string(Running)
	}
	return string(r.Drill.Result)
}

// RecoveryText describes the figures of a drill that has passed, such as "Recovery took 8m31s (RTO
// goal 1h: met); the restored data was at most 1h old".
func (r *Run) RecoveryText() string {
	text := "Recovery took " + words.Lag(r.Drill.Recovery) + GoalText("RTO", r.Drill.Recovery, r.Outage.Goal)
	if len(r.Drill.Data) > 0 {
		text += "; the restored data was at most " + words.Duration(r.Drill.DataAge.Truncate(time.Second)+time.Second) + " old"
		if !r.Drill.Time.IsZero() {
			text += " at the chosen time"
		}
	}
	return text
}

// Earlier reports whether the drill restores a state that an operator has named, instead of the latest state.
func (d *DrillRecord) Earlier() bool { return !d.Time.IsZero() || !d.AsOf.IsZero() }

// Rehearses reports whether a run is a drill that counts for the alarms, the schedule and the estimates of a plan. An
// earlier state proves nothing about the latest, and any node with the role replicate can sign a record of its own.
func (r *Run) Rehearses(plan string) bool {
	drillOfPlan := r.Plan == plan && r.Drill != nil
	return drillOfPlan && !r.Drill.Earlier() && !r.Drill.Foreign
}

// LastDrill returns the newest drill that rehearses a plan and has passed or failed, or nil. drills are sorted
// with the oldest first.
func LastDrill(drills []Run, plan string) (last *Run) {
	for i, r := range drills {
		if r.Rehearses(plan) && (r.Drill.Result == Done || r.Drill.Result == DrillFailed) {
			last = &drills[i]
		}
	}
	return last
}

// LastPassed returns the newest drill that rehearses a plan and has passed, or nil.
func LastPassed(drills []Run, plan string) (last *Run) {
	for i, r := range drills {
		if r.Rehearses(plan) && r.Passed() {
			last = &drills[i]
		}
	}
	return last
}

// LastRestored returns the start of the newest drill that has restored a dataset from a store and has passed, or zero.
func LastRestored(drills []Run, dataset, store string) time.Time {
	restored := func(d DrillData) bool { return d.Dataset == dataset && d.Store == store }
	for _, r := range slices.Backward(drills) {
		if r.Passed() && !r.Drill.Foreign && slices.ContainsFunc(r.Drill.Data, restored) {
			return r.Started
		}
	}
	return time.Time{}
}

// Follow sets PreviousDrill.
func (r *Run) Follow(drills []Run) {
	r.PreviousDrill = ""
	for _, d := range drills {
		if d.Plan == r.Plan && d.Started.Before(r.Started) {
			r.PreviousDrill = d.ID
		}
	}
}
