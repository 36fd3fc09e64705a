package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// shutdownTime is the time that the guest of a replaced machine gets to shut down.
const shutdownTime = 5 * time.Minute

// SetAside frees a name for the machine with a UUID. A machine of that name is shut down, and kept under the name former
// with a new UUID and without autostart. Its disks stay where they are. A second call completes an interrupted call.
func SetAside(ctx context.Context, h *Hypervisor, name, uuid, former string) error {
	m, err := h.Machine(name)
	if errors.Is(err, ErrUnknown) {
		return nil
	} else if err != nil {
		return err
	}
	kept, err := m.withSecrets()
	if err != nil {
		return err
	}
	if state, err := m.State(); err != nil {
		return err
	} else if state != ShutOff && kept.UUID != uuid {
		return fmt.Errorf("another machine with the name %s is %s: shut it down", name, state)
	}
	// The copy comes first: a transient machine disappears when it stops.
	if _, err = h.Machine(former); errors.Is(err, ErrUnknown) {
		Rename(kept, former, "")
		err = h.Define(kept)
	}
	if err != nil {
		return fmt.Errorf("keep %s as %s: %w", name, former, err)
	}
	if err = turnOff(ctx, m); err == nil {
		err = m.Undefine()
	}
	if _, remains := h.Machine(name); errors.Is(remains, ErrUnknown) {
		return nil
	} else if err == nil {
		err = errors.New("it was started again")
	}
	return fmt.Errorf("remove the former %s: %w", name, err)
}

// Try starts a copy of a definition under another name, paused and without networks, and ends it. So it finds all that keeps
// libvirt and QEMU from starting the machine, such as a processor model, a missing firmware or a rule of AppArmor.
func Try(h *Hypervisor, definition, name string) error {
	d, err := parseDefinition(definition)
	if err != nil {
		return err
	}
	Rename(d, name, "")
	d.Metadata, d.Devices.Interfaces = nil, nil // a virtual switch would move the port of the running source here
	if definition, err = d.Marshal(); err == nil {
		err = Machine{rpc: h.rpc}.startPaused(definition)
	}
	return cmp.Or(err, EndTry(h, name))
}

// EndTry ends the copy of an interrupted Try, if there is any.
func EndTry(h *Hypervisor, name string) error {
	m, err := h.Machine(name)
	if errors.Is(err, ErrUnknown) {
		return nil
	} else if err != nil {
		return err
	}
	return m.Destroy()
}

// turnOff shuts a guest down, or destroys it if it can't or does not react.
func turnOff(ctx context.Context, m Machine) error {
	state, err := m.State()
	var asked time.Time
	for end := time.Now().Add(shutdownTime); err == nil && state == Running; {
		inTime := time.Now().Before(end)
		if !inTime || !supervise.Sleep(ctx, 200*time.Millisecond) {
			break
		}
		if time.Since(asked) > 5*time.Second { // a guest that boots, or is frozen, misses the request
			asked, _ = time.Now(), m.Shutdown()
		}
		state, err = m.State()
	}
	if err != nil || state == ShutOff {
		return err
	}
	return m.Destroy() // it fails if ctx has ended, and with it the connection
}
