package words

import "strings"

// Obstacle is a state that prevents a change, with the step that removes it. It can only be made with both.
type Obstacle struct {
	cause, next string
	vital       bool
}

// NewObstacle returns an obstacle of planned changes; for a rescue it is only a warning. next must be
// possible in the state that cause describes, and its commands must work as they are printed.
func NewObstacle(cause, next string) Obstacle { return Obstacle{cause: cause, next: next} }

// VitalIf returns an obstacle that stops a rescue too, if that would be impossible or unsafe.
func (o Obstacle) VitalIf(vital bool) Obstacle {
	o.vital = vital
	return o
}

// Vital reports whether the obstacle stops a rescue.
func (o Obstacle) Vital() bool { return o.vital }

// Cause returns the state that is in the way.
func (o Obstacle) Cause() string { return o.cause }

// Next returns the step that removes the obstacle.
func (o Obstacle) Next() string { return o.next }

// Of returns the obstacle with the name of its object in front.
func (o Obstacle) Of(object string) Obstacle {
	o.cause = object + ": " + o.cause
	return o
}

func (o Obstacle) String() string { return o.cause + ": " + o.next }

// ParseObstacle reverses String, for display only: both parts can have colons. Without any, the text is the cause.
func ParseObstacle(text string) Obstacle {
	i := strings.Index(text, ": run ")
	if i < 0 {
		i = strings.LastIndex(text, ": ")
	}
	if i < 0 {
		return Obstacle{cause: text}
	}
	return NewObstacle(text[:i], text[i+len(": "):])
}
