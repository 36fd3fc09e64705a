package decide

import "github.com/scloudstack/pharos/policy"

// ackKind acknowledges an alarm. The node checks whether the alarm exists.
type ackKind struct{ plainKind }

func (ackKind) entry(s *State, o policy.Order, e *policy.Entry) error {
	if o.Clear {
		return s.endOrder(e, "alarm "+e.Key+" is not acknowledged", "no alarms are acknowledged", "acknowledged alarms")
	}
	return nil
}

func (ackKind) text(e policy.Entry, keys string) string {
	return verb(e, "alarm ack ", "alarm ack clear ") + keys
}
