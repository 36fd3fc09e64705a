package fencer

import (
	"fmt"
	"time"

	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/policy"
)

// Action is the change of a machine that a run needs. It is stored in the record of the run.
type Action string

// The actions. The first two also turn off the autostart.
const (
	Shutdown Action = "shutdown" // ask the guest to shut down
	Pause    Action = "pause"    // stop a guest that has not done so in time
	Restart  Action = "restart"  // restore the state from before the fence
)

// Order is the desired state of a dataset's machine on all hypervisors.
type Order struct {
	Run     string
	Do      Action // "" if Run needs no change
	Awaited bool   // the run has not ended
	// Home is the last run that has restored the machine. It is zero if there is none.
	Home Home
	// Restores are all runs that have restored it. A machine from another run is newer than this order.
	Restores []string
}

// Home is a run with its target.
type Home struct{ Run, Site string }

// Absent is the state of a machine that the hypervisor does not have.
const Absent machine.State = "absent"

// Status is the state of a dataset's machine on one hypervisor.
type Status struct {
	Dataset string        `json:"dataset"`
	Machine string        `json:"machine"`
	Node    string        `json:"node"`
	State   machine.State `json:"state,omitempty"` // "" if libvirt does not answer
	// Namesake reports that a machine with its name runs here, which the node leaves alone: it may be unrelated.
	Namesake bool `json:"namesake,omitempty"`
	// Transient reports that the machine disappears when it shuts down.
	Transient bool `json:"transient,omitempty"`
	// Saved and LiveOnly are those of machine.Machine.
	Saved    bool     `json:"saved,omitzero"`
	LiveOnly []string `json:"live_only,omitempty"`
	// Replaced is the run that has restored the machine elsewhere; zero if this is the current machine.
	Replaced Home `json:"replaced,omitzero"`
	// Intruded is the time at which the replaced machine was found running; zero while it is shut off.
	Intruded time.Time `json:"intruded,omitzero"`

	// Run and Do are those of the order after which the other fields were read.
	Run     string `json:"run,omitempty"`
	Do      Action `json:"do,omitempty"`
	Stopped bool   `json:"stopped,omitempty"`   // the guest does not run, and its host will not start it
	Unready string `json:"not_ready,omitempty"` // why the machine is not ready after Restart
	Error   string `json:"error,omitempty"`     // of the last attempt
}

// Current reports whether the hypervisor has the machine, and no run has replaced it.
func (s Status) Current() bool { return s.State != "" && s.State != Absent && s.Replaced.Run == "" }

// Alarms returns an alarm for each replaced machine that has run again, and is not shut off.
func Alarms(all []Status) (list []policy.AlarmStatus) {
	for _, s := range all {
		if s.Intruded.IsZero() {
			continue
		}
		a := policy.AlarmStatus{
			Code: policy.AlarmMachineReplaced, Severity: policy.Warning, Cause: "machine-replaced/" + s.Dataset + "/" + s.Node, Since: s.Intruded,
			Title:   fmt.Sprintf("replaced machine %s ran on %s, and is paused", s.Machine, s.Node),
			Effect:  fmt.Sprintf("run %s has restored it at %s, which lacks its later changes", s.Replaced.Run, s.Replaced.Site),
			Remedy:  fmt.Sprintf("run virsh destroy %s on %s: that ends it, and keeps its disks", s.Machine, s.Node),
			Command: "pharos plan status " + s.Replaced.Run,
		}
		if !s.Stopped {
			a.Severity, a.Title, a.Error = policy.Critical, fmt.Sprintf("replaced machine %s can't be stopped on %s", s.Machine, s.Node), s.Error
		}
		list = append(list, a)
	}
	return list
}
