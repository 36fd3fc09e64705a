package sandbox

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"runtime"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The arguments with which this program starts itself.
const (
	argFirst = "sandbox-init"
	argAgent = "sandbox-agent"
	argTrial = "sandbox-trial"
)

// listenerFD is the descriptor of the agent's socket, in the first process and in the agent.
const listenerFD = 3

// setupCapabilities are those that only the first process has. Programs keep those for the network,
// which is their own.
var setupCapabilities = []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_SYS_RESOURCE}

// setup is the input of the first process.
type setup struct {
	Config
	Root bool // the node runs as user 0
}

// Main does the work of a process that Start has created, and then exits. In all other processes it
// returns at once. handlers are the functions for Call, by name.
func Main(handlers map[string]Handler) {
	if len(os.Args) != 2 {
		return
	}
	var err error
	switch os.Args[1] {
	case argTrial:
	case argFirst:
		err = first()
	case argAgent:
		err = serve(handlers)
	default:
		return
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	os.Exit(0)
}

// first builds the sandbox, starts the agent, and returns when that or the node has ended.
func first() error {
	if os.Getpid() != 1 {
		return errors.New("only a node starts this command")
	}
	var s setup
	if err := json.NewDecoder(os.Stdin).Decode(&s); err != nil {
		return err
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	if err := s.makeNetwork(); err != nil {
		return fmt.Errorf("network: %w", err)
	}
	if err := s.makeRoot(); err != nil {
		return err
	}
	agent, err := startAgent()
	if err != nil {
		return fmt.Errorf("agent: %w", err)
	}
	_, _ = os.Stdout.Close(), unix.Close(listenerFD)
	for {
		if pid, err := unix.Wait4(-1, nil, 0, nil); pid == agent || err != nil && err != unix.EINTR {
			return nil
		}
	}
}

// startAgent starts the agent with fewer capabilities, and without the node's pipes and keyring.
func startAgent() (pid int, err error) {
	runtime.LockOSThread()                                              // a child inherits these attributes from the thread
	_, _ = unix.KeyctlInt(unix.KEYCTL_JOIN_SESSION_KEYRING, 0, 0, 0, 0) // it fails where there are no keyrings
	err = errors.Join(unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0), unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
	for _, c := range setupCapabilities {
		err = errors.Join(err, unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_LOWER, c, 0, 0))
	}
	// The node's parent may have left descriptors of the host open.
	err = errors.Join(err, unix.CloseRange(listenerFD, ^uint(0)>>1, unix.CLOSE_RANGE_CLOEXEC))
	null, errNull := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err = errors.Join(err, errNull); err != nil {
		return 0, err
	}
	defer null.Close()
	files := []uintptr{null.Fd(), null.Fd(), null.Fd(), listenerFD}
	return syscall.ForkExec(Program, []string{"pharos", argAgent}, &syscall.ProcAttr{Dir: "/", Env: os.Environ(), Files: files})
}

// makeNetwork creates the bridge and the addresses.
func (s setup) makeNetwork() error {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	bridge := &netlink.Bridge{Name: Bridge, TxQLen: -1}
	if err := netlink.LinkAdd(bridge); err != nil {
		return fmt.Errorf("create a bridge: %w", err)
	}
	err = errors.Join(s.connectCables(bridge), netlink.LinkSetUp(lo), netlink.LinkSetUp(bridge))
	for _, p := range s.Gateways {
		err = errors.Join(err, addAddress(bridge, p))
	}
	for _, a := range s.Addresses {
		if !a.IsLoopback() {
			err = errors.Join(err, addAddress(lo, netip.PrefixFrom(a, a.BitLen())))
		}
	}
	return err
}

func addAddress(link netlink.Link, p netip.Prefix) error {
	a, err := netlink.ParseAddr(p.String())
	if err == nil {
		a.Flags = unix.IFA_F_NODAD // usable at once
		err = netlink.AddrReplace(link, a)
	}
	if err != nil {
		return fmt.Errorf("add the address %s: %w", p, err)
	}
	return nil
}
