package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"

	"github.com/digitalocean/go-libvirt"
	"github.com/digitalocean/go-libvirt/socket/dialers"
	"libvirt.org/go/libvirtxml"
)

// ErrUnknown is the error about a machine that the hypervisor does not have.
var ErrUnknown = errors.New("unknown machine")

// Hypervisor is a connection to libvirt. Several goroutines can use it. It does not connect again after a restart of the
// daemon, so each piece of work has its own.
type Hypervisor struct {
	rpc   *libvirt.Libvirt
	conn  net.Conn
	unset func() bool
}

// Connect opens a connection. It is closed when ctx ends, which interrupts all its calls: they have no other time limit.
func Connect(ctx context.Context, uri URI) (*Hypervisor, error) {
	name, sockets, err := uri.parse()
	if err != nil {
		return nil, err
	}
	conn, err := dialFirst(ctx, sockets)
	if err != nil {
		return nil, fmt.Errorf("can't reach libvirt: %w", err)
	}
	h := &Hypervisor{rpc: libvirt.NewWithDialer(dialers.NewAlreadyConnected(conn)), conn: conn}
	h.unset = context.AfterFunc(ctx, func() { conn.Close() })
	if err := h.rpc.ConnectToURI(libvirt.ConnectURI(name)); err != nil {
		h.Close()
		return nil, fmt.Errorf("connect to libvirt at %s: %w", uri, err)
	}
	return h, nil
}

// dialFirst connects to the first socket that exists.
func dialFirst(ctx context.Context, sockets []string) (conn net.Conn, err error) {
	for _, path := range sockets {
		if conn, err = new(net.Dialer).DialContext(ctx, "unix", path); !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return conn, err
}

// Close ends the connection, and with it the machines that were started with autodestroy.
func (h *Hypervisor) Close() {
	h.unset()
	h.conn.Close()
}

// Names returns the names of all machines, also of those that are shut off.
func (h *Hypervisor) Names() ([]string, error) {
	all, _, err := h.rpc.ConnectListAllDomains(1, 0)
	names := make([]string, len(all))
	for i, d := range all {
		names[i] = d.Name
	}
	return names, err
}

// Machine is a domain of libvirt. It is valid as long as its connection.
type Machine struct {
	rpc    *libvirt.Libvirt
	domain libvirt.Domain
}

// Machine returns the machine with a name, or ErrUnknown.
func (h *Hypervisor) Machine(name string) (Machine, error) {
	d, err := h.rpc.DomainLookupByName(name)
	if libvirt.IsNotFound(err) {
		err = fmt.Errorf("%w %q", ErrUnknown, name)
	}
	return Machine{h.rpc, d}, err
}

// Name returns the name of the machine.
func (m Machine) Name() string { return m.domain.Name }

// State is the state of a machine.
type State string

// The states of a machine. In all but ShutOff, it has a process.
const (
	Running State = "running" // also while the guest shuts down, or sleeps
	Paused  State = "paused"
	Stalled State = "paused by an I/O error"
	Crashed State = "crashed"
	ShutOff State = "shut off"
)

// State returns the present state.
func (m Machine) State() (State, error) {
	state, reason, err := m.rpc.DomainGetState(m.domain, 0)
	switch s := libvirt.DomainState(state); {
	case err != nil:
		return "", err
	case s == libvirt.DomainShutoff:
		return ShutOff, nil
	case s == libvirt.DomainCrashed:
		return Crashed, nil
	case s == libvirt.DomainPaused && libvirt.DomainPausedReason(reason) == libvirt.DomainPausedIoerror:
		return Stalled, nil
	case s == libvirt.DomainPaused:
		return Paused, nil
	}
	return Running, nil
}

// Definition returns the definition for the next start of the machine.
func (m Machine) Definition() (*libvirtxml.Domain, error) {
	return m.describe(libvirt.DomainXMLInactive)
}

// Live returns the definition of the running machine, or Definition if it is shut off.
func (m Machine) Live() (*libvirtxml.Domain, error) { return m.describe(0) }

func (m Machine) describe(flags libvirt.DomainXMLFlags) (*libvirtxml.Domain, error) {
	text, err := m.rpc.DomainGetXMLDesc(m.domain, flags)
	if err != nil {
		return nil, err
	}
	d := new(libvirtxml.Domain)
	return d, d.Unmarshal(text)
}

// Backups: the guest agent, jobs and checkpoints.

// End of backups.

// Starts: pools, definitions and block jobs.

// End of starts.

// Fences: shutdown, pause and autostart.

// Instance returns the number of the machine's process at the time of Hypervisor.Machine, or -1 if it had none. Each start
// has another number, until the host restarts.
func (m Machine) Instance() int32 { return m.domain.ID }

// Start boots a machine that is shut off.
func (m Machine) Start() error { return m.rpc.DomainCreate(m.domain) }

// Shutdown asks the guest to shut down: through its agent, or else by ACPI. The guest can ignore that.
func (m Machine) Shutdown() error { return m.rpc.DomainShutdown(m.domain) }

// Destroy ends the process of the machine, like a loss of power.
func (m Machine) Destroy() error { return m.rpc.DomainDestroy(m.domain) }

// Pause stops the processors of the guest.
func (m Machine) Pause() error { return m.rpc.DomainSuspend(m.domain) }

// Resume ends a pause.
func (m Machine) Resume() error { return m.rpc.DomainResume(m.domain) }

// Persistent reports whether the machine stays defined when it is shut off.
func (m Machine) Persistent() (bool, error) {
	is, err := m.rpc.DomainIsPersistent(m.domain)
	return is != 0, err
}

// Autostart reports whether libvirt starts the machine with its host.
func (m Machine) Autostart() (bool, error) {
	on, err := m.rpc.DomainGetAutostart(m.domain)
	return on != 0, err
}

// SetAutostart changes that.
func (m Machine) SetAutostart(on bool) error {
	if on {
		return m.rpc.DomainSetAutostart(m.domain, 1)
	}
	return m.rpc.DomainSetAutostart(m.domain, 0)
}

// End of fences.

// Drills: transient machines.

// End of drills.
