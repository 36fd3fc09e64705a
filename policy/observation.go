package policy

import "time"

// Outcome is the result of a check.
type Outcome uint8

const (
	Success Outcome = iota
	Refused         // a negative response: connection refused, reset, or a wrong status
	Timeout         // no response in time, which packet loss can cause too
	Unable          // the node could not make the check, so it has no result
)

// Observation is the result of a check by a node.
type Observation struct {
	Target  TargetID
	At      time.Time // end of the check
	Outcome Outcome
	Latency time.Duration
	// Reason is for display, such as "503 from 203.0.113.10:443 after 12 ms". For Unable, it has
	// the fault and its remedy.
	Reason string
}

// HealthState is the health of a target, an endpoint or a site.
type HealthState uint8

const (
	Unknown HealthState = iota
	Up
	Down
)

// HealthEntry is the health of a target by this node's checks. It is stored on disk to survive a
// restart.
type HealthEntry struct {
	Target     TargetID    `json:"target"`
	State      HealthState `json:"state"`
	Since      time.Time   `json:"since"`
	LastResult time.Time   `json:"seen"` // time of the last check result; zero if the target is no longer checked
	Reason     string      `json:"reason,omitempty"`
}
