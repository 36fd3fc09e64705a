package machine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// A helper process freezes the guest, and thaws it when its standard input ends: because the node has closed it, or
// because the node was killed. It writes a reply after each of the two steps. A file marks the time between them, in
// case both processes are killed. The helper has its lock.
const (
	helperArgument = "freeze-guest"

	agentTimeout  = 10 * time.Second // for an answer of the guest agent
	longestFreeze = 30 * time.Second
	helperLife    = 10 * time.Minute // the node continues if the guest can't be thawed for so long
)

// reply is the result of a step of the helper.
type reply struct {
	FileSystems int32  // that were frozen at its end, or at its start
	Error       string // of libvirt or the guest agent
	Unanswered  bool
}

// Helper does the work of a helper process, and then exits. In all other processes it returns at once.
func Helper() {
	if len(os.Args) != 5 || os.Args[1] != helperArgument {
		return
	}
	signal.Ignore(syscall.SIGPIPE, syscall.SIGHUP, syscall.SIGINT)
	ctx, cancel := context.WithTimeout(context.Background(), helperLife)
	stopped, _ := signal.NotifyContext(ctx, syscall.SIGTERM) // a service manager sends it when the node has died
	context.AfterFunc(stopped, func() { time.AfterFunc(longestFreeze, cancel) })
	if holdFrozen(ctx, URI(os.Args[2]), os.Args[3]) {
		_ = os.Remove(os.Args[4]) // otherwise the node thaws the guest once more
	}
	os.Exit(0)
}

// holdFrozen freezes and thaws a guest. It reports whether it is certain that it has not left the guest frozen.
func holdFrozen(ctx context.Context, uri URI, name string) bool {
	send := func(r reply) { _ = json.NewEncoder(os.Stdout).Encode(r) } // the node may be dead
	held, release := context.WithTimeout(ctx, longestFreeze)
	defer release()
	supervise.Go(ctx, func() error { _, err := io.Copy(io.Discard, os.Stdin); return err }, func(error) { release() })
	var frozen int32
	asked := false
	err := withMachine(ctx, uri, name, func(m Machine) (err error) {
		asked = true
		frozen, err = m.freeze()
		return err
	})
	if err == nil {
		send(reply{FileSystems: frozen})
		<-held.Done()
	} else {
		send(reply{Error: err.Error(), Unanswered: unanswered(err)})
		if !asked || !unanswered(err) {
			return true // another program may have frozen it
		}
	}
	for {
		if frozen, err = thawGuest(ctx, uri, name); err == nil {
			send(reply{FileSystems: frozen})
			return true
		}
		if !supervise.Sleep(ctx, 500*time.Millisecond) {
			return false
		}
	}
}

// thawGuest returns the number of file systems that were frozen. A machine without a process has none.
func thawGuest(ctx context.Context, uri URI, name string) (frozen int32, err error) {
	err = withMachine(ctx, uri, name, func(m Machine) error {
		if state, err := m.State(); err != nil || state == ShutOff {
			return err
		}
		frozen, err = m.thaw()
		return err
	})
	if errors.Is(err, ErrUnknown) {
		return 0, nil
	}
	return frozen, err
}

// withMachine calls use with a connection of its own.
func withMachine(ctx context.Context, uri URI, name string, use func(Machine) error) error {
	h, err := Connect(ctx, uri)
	if err != nil {
		return err
	}
	defer h.Close()
	m, err := h.Machine(name)
	if err != nil {
		return err
	}
	return use(m)
}

// Freeze describes the state of the guest's file systems in a Snapshot.
type Freeze struct {
	Took  time.Duration // the time for which they were frozen; 0 if they were not
	Cause Reason        // why they were not frozen; "" if they were, or if the machine is shut off
	Error string        // of the guest agent, or ""
}

// helper is the node's side of a helper process.
type helper struct {
	input   io.Closer
	output  *os.File
	replies *json.Decoder
}

// startHelper starts the process, which is not waited for: it may outlive the node.
func startHelper(ctx context.Context, uri URI, name string, mark *os.File) (*helper, error) {
	output, its, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer func() { _ = its.Close() }()
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{"pharos", helperArgument, string(uri), name, mark.Name()},
		Stdout: its, ExtraFiles: []*os.File{mark}, SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, errors.Join(err, output.Close())
	}
	supervise.Go(ctx, cmd.Wait, func(error) {})
	return &helper{input, output, json.NewDecoder(output)}, nil
}

// next returns the next reply, or a reply that is Unanswered.
func (h *helper) next() (r reply) {
	if h.output.SetReadDeadline(time.Now().Add(agentTimeout)) != nil || h.replies.Decode(&r) != nil {
		return reply{Unanswered: true}
	}
	return r
}

// whileFrozen calls use while the guest is frozen, or else without that.
func (s Source) whileFrozen(ctx context.Context, use func() error) (Freeze, error) {
	mark, err := tryLock(s.workspace().frozenMark(), os.O_CREATE)
	if errors.Is(err, errLocked) { // the helper of an earlier run is still waiting for the guest agent
		return Freeze{Cause: AgentSilent}, use()
	}
	if err != nil {
		return Freeze{}, err
	}
	h, err := startHelper(ctx, s.URI, s.Name, mark)
	if _ = mark.Close(); err != nil {
		return Freeze{}, fmt.Errorf("start the process that freezes the guest: %w", err)
	}
	defer func() { _, _ = h.input.Close(), h.output.Close() }()
	began := time.Now()
	if r := h.next(); r.FileSystems == 0 {
		_ = h.input.Close() // a late freeze ends at once
		if r.Unanswered {
			return Freeze{Cause: AgentSilent}, use()
		}
		return Freeze{Cause: AgentRefused, Error: r.Error}, use()
	}
	err = use()
	inTime := time.Since(began) < longestFreeze
	_ = h.input.Close()
	if h.next().FileSystems == 0 || !inTime { // Windows thaws by itself after 10 s
		return Freeze{Cause: ThawedEarly}, err
	}
	return Freeze{Took: time.Since(began)}, err
}
