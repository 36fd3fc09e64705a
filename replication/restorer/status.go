package restorer

import (
	"fmt"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/meter"
)

// Task is a restore that a run needs.
type Task struct {
	Run string
	replication.Choice
	Site    string // of the place
	Install bool   // false: only prepare the data
	// Start boots a machine once it is installed. Installed reports that the run has recorded that installation, so
	// that a node without its journal does not repeat it.
	Start, Installed bool
	// Try marks a planned run, in which the preparation of a machine proves that it starts. A rescue has no time for that,
	// and no way back.
	Try    bool
	Paused bool // its run is paused, so the task gives way to others
}

// Phase is the state of a task.
type Phase string

// The phases of a task, in order.
const (
	Preparing  Phase = "preparing"
	Prepared   Phase = "prepared"
	Installing Phase = "installing"
	Installed  Phase = "installed" // the data is at the path, and the program start has succeeded; a machine is defined
)

// Status is the state of a place.
type Status struct {
	Dataset string `json:"dataset"`
	Node    string `json:"node"`
	Site    string `json:"site"`
	Path    string `json:"path"` // "" for a machine

	// These fields are zero unless the dataset is a machine.
	Machine string        `json:"machine,omitempty"`
	Place   machine.Place `json:"place,omitzero"`
	Host    *machine.Host `json:"host,omitempty"`
	Exports []Export      `json:"exports,omitempty"`

	replication.Destination `json:"destination"`
	// Unusable has an error for each of the programs stop and start that the node can't start.
	Unusable []string `json:"unusable,omitempty"`
	// Idle reports that the dataset is a database, and that no server uses the path.
	Idle bool `json:"idle,omitempty"`
	// InactiveUnit is the unit of the program stop, if a server runs in the path although that unit does not; otherwise "".
	InactiveUnit string        `json:"inactive_unit,omitzero"`
	Trials       []TrialResult `json:"trials,omitempty"`

	// Task is the current task, or the last one that was installed; nil if there is neither.
	Task     *TaskStatus  `json:"task,omitempty"`
	Former   []FormerData `json:"former,omitempty"`
	Reported time.Time    `json:"reported,omitzero"` // set by the receiver
}

// TaskStatus is the progress of a task.
type TaskStatus struct {
	Run    string             `json:"run"`
	Choice replication.Choice `json:"choice"`
	Phase  Phase              `json:"phase"`
	// Queued reports that the task waits for the end of other restores on its node.
	Queued bool `json:"queued,omitzero"`
	// Starting reports that the data is at the path, and that only the program start has not succeeded yet.
	Starting bool `json:"starting,omitzero"`
	// DoneBytes and Bytes count the current attempt to prepare the data. Bytes is 0 if it is not known.
	DoneBytes int64 `json:"done_bytes,omitempty"`
	Bytes     int64 `json:"bytes,omitempty"`
	// Rate and Left are those of meter.Amount. Steps also grows with the work that has no size, such as a replay.
	Rate  int64         `json:"bytes_per_second,omitzero"`
	Left  time.Duration `json:"left_ns,omitzero"`
	Steps int64         `json:"steps,omitzero"`
	// Error is that of the last attempt, also while the next one runs. Failures counts the failed attempts in a row.
	Error        string               `json:"error,omitempty"`
	Failures     int                  `json:"failures,omitempty"`
	FailingSince time.Time            `json:"failing_since,omitzero"`
	Prepared     replication.Prepared `json:"prepared,omitzero"`
	Former       string               `json:"former,omitempty"` // path of the replaced data, or name of the replaced machine; "" if there was none
	// Swapped is the time at which the data got to the path, by the clock of this host.
	Swapped time.Time `json:"swapped,omitzero"`
	Boot    *Boot     `json:"boot,omitempty"` // nil until a machine was started
}

// FormerData is data that a restore has replaced. Only an operator deletes it.
type FormerData struct {
	Path string `json:"path"`           // or the name of a machine
	Size *int64 `json:"size,omitempty"` // bytes; nil if it is not known
}

// FormerSize returns the size of all former data in bytes, and whether it is known.
func (s Status) FormerSize() (size int64, known bool) {
	for _, f := range s.Former {
		if f.Size == nil {
			return 0, false
		}
		size += *f.Size
	}
	return size, true
}

// alarmAfter is the number of failed attempts that raises an alarm.
const alarmAfter = 3

// Alarms returns an alarm for each restore that keeps failing, and for each machine that its store holds up.
func Alarms(places []Status) []policy.AlarmStatus {
	var all []policy.AlarmStatus
	for _, s := range places {
		for _, e := range s.Exports {
			if a, raised := e.alarm(s, time.Now()); raised {
				all = append(all, a)
			}
		}
		t := s.Task
		if t == nil || t.Failures < alarmAfter {
			continue
		}
		a := policy.AlarmStatus{
			Code: policy.AlarmRestoreFailing, Severity: policy.Warning, Cause: "restore/" + s.Dataset + "/" + s.Node, Since: t.FailingSince,
			Title: "the restore of " + s.Dataset + " fails", Error: t.Error,
			Remedy:  fmt.Sprintf("fix the cause on %s; the node tries again by itself", s.Node),
			Command: "pharos plan status " + t.Run,
		}
		if t.Phase == Installing || t.Phase == Installed { // the user of the path may be stopped, or a machine does not start
			a.Severity, a.Title = policy.Critical, "the restored data of "+s.Dataset+" can't be put in service"
		}
		all = append(all, a)
	}
	return all
}

// Restored describes the progress of the current attempt.
func (t TaskStatus) Restored() string {
	return meter.Amount{DoneBytes: t.DoneBytes, Bytes: max(0, t.Bytes-t.DoneBytes), Rate: t.Rate, Left: t.Left}.Text("restored")
}
