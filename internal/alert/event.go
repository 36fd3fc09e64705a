package alert

import (
	"encoding/json"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// State is the change that an event reports.
type State string

// The states of an alarm.
const (
	Raised  State = "raised" // the alarm is new, or has got worse or better
	Cleared State = "cleared"
	// Happened is the state of an event without an end, such as a failover.
	Happened State = "happened"
)

// Event reports the change of an alarm.
type Event struct {
	ID      string        `json:"id"` // equal on all nodes that send it, so that a receiver can drop duplicates
	Cluster string        `json:"cluster"`
	Node    policy.NodeID `json:"node"` // sender
	Cause   string        `json:"cause"`
	State   State         `json:"state"`

	Code     policy.AlarmCode `json:"code"`
	Severity policy.Severity  `json:"severity"` // if the alarm is cleared: as it was raised
	Title    string           `json:"title"`
	Detail   string           `json:"detail,omitempty"`
	Error    string           `json:"error,omitempty"`   // the part of Detail that is a raw error
	Advice   string           `json:"advice,omitempty"`  // consequences, and next steps that are no command
	Alarm    string           `json:"alarm"`             // title, detail and advice as one line
	Command  string           `json:"command,omitempty"` // next command for the operator
	Since    time.Time        `json:"since"`             // start of the problem
	At       time.Time        `json:"at"`                // time of the event

	// Peak is an earlier severity of the alarm that was above Severity; "" if there was none.
	// The receivers of that severity get all later events of the alarm.
	Peak policy.Severity `json:"-"`
}

// Text returns the event as a sentence.
func (e Event) Text() string {
	s := "[" + e.Cluster + "] "
	if e.State == Cleared {
		return s + "cleared: " + e.Cause + words.Prefix(": ", e.Alarm)
	}
	return s + e.Cause + words.Prefix(": ", e.Alarm) + words.Prefix(" → ", e.Command)
}

// MarshalJSON adds the field text, which chat servers show.
func (e Event) MarshalJSON() ([]byte, error) {
	type fields Event
	return json.Marshal(struct {
		Text string `json:"text"`
		fields
	}{e.Text(), fields(e)})
}

// Delivery is the result of sending an event to a receiver.
type Delivery struct {
	Event    Event
	Receiver string // its name; "" if no receiver takes the severity of the event
	Err      error  // nil if the receiver accepted it
}
