package words

// Obstacle is a state that prevents a change, with the step that removes it. It can only be made with both.
type Obstacle struct {
	message Message
	vital   bool
}

// NewObstacle returns an obstacle of planned changes; for a rescue it is only a warning. next must be
// possible in the state that cause describes, and its commands must work as they are printed.
func NewObstacle(cause, next string) Obstacle { return Plain(cause).Until(next) }

// Until is like NewObstacle for a cause that may have a raw error.
func (m Message) Until(next string) Obstacle {
	m.Remedy = next
	return Obstacle{message: m}
}

// VitalIf returns an obstacle that stops a rescue too, if that would be impossible or unsafe.
func (o Obstacle) VitalIf(vital bool) Obstacle {
	o.vital = vital
	return o
}

// Vital reports whether the obstacle stops a rescue.
func (o Obstacle) Vital() bool { return o.vital }

// Cause returns the state that is in the way, with its raw error.
func (o Obstacle) Cause() string { return Clauses(": ", o.message.Text, o.message.Error) }

// Next returns the step that removes the obstacle.
func (o Obstacle) Next() string { return o.message.Remedy }

// Message returns the parts of the obstacle.
func (o Obstacle) Message() Message { return o.message }

// Of returns the obstacle with the name of its object in front.
func (o Obstacle) Of(object string) Obstacle {
	o.message = o.message.Of(object)
	return o
}

func (o Obstacle) String() string { return o.message.String() }
