package machine

import "errors"

// Presence says whether a hypervisor has a machine.
type Presence string

// The presences of a machine.
const (
	Absent  Presence = ""
	Active  Presence = "running"
	Stopped Presence = "stopped" // shut off, paused or crashed
	Moving  Presence = "moving"  // it is migrating, or has migrated to another host
)

// Presence returns the presence of the machine with a name.
func (h *Hypervisor) Presence(name string) (Presence, error) {
	var p Presence
	m, err := h.Machine(name)
	if err == nil {
		p, err = m.presence()
	}
	if errors.Is(err, ErrUnknown) {
		return Absent, nil
	}
	return p, err
}
