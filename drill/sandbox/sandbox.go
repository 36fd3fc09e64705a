package sandbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/policy/words"
)

// Bridge is the name of the network device that has the gateways.
const Bridge = "drill"

// The entries of Config.Folder.
const (
	dataFolder = "data" // writable, at the same path as on the host
	tmpFolder  = "tmp"  // /tmp and /var/tmp
	varFolder  = "var"  // the folders of scratch
	rootFolder = "root" // mount point of the new root
	socketFile = "agent.sock"
	pidFile    = "pid"
)

// nobody replaces user and group 0 inside, because PostgreSQL refuses to run as root.
const nobody = 65534

// Config describes a sandbox.
type Config struct {
	// Folder is created by Start and removed by Clean. It must not exist.
	Folder string
	// Hide lists files and directories of the host that do not exist inside. Neither do the parent
	// of Folder, and the files in /run, /tmp, /var/tmp, /var/log, /var/cache and /dev.
	Hide []string
	// Show lists files that are readable inside even if they are below such a directory.
	Show []string
	// Links turns hidden paths into symbolic links to entries of Dir. A path that exists inside stays as it is.
	Links map[string]string
	// Hosts has names for /etc/hosts, which precede those of the host.
	Hosts     map[string]netip.Addr
	Gateways  []netip.Prefix // addresses of the bridge
	Addresses []netip.Addr   // further local addresses, on the device lo
	Cables    int            // one for each network interface of a virtual machine
}

// Sandbox is a running sandbox.
type Sandbox struct {
	folder   string
	first    *exec.Cmd
	lifeline io.Closer // standard input of first
	cables   []Cable
}

// Start creates a sandbox. After an error too, the caller must call Clean.
func Start(ctx context.Context, cfg Config) (*Sandbox, error) {
	if err := cfg.makeFolders(); err != nil {
		return nil, err
	}
	listener, err := listen(cfg.Folder)
	if err != nil {
		return nil, err
	}
	defer listener.Close()
	s := &Sandbox{folder: cfg.Folder, first: firstProcess(listener)}
	for range cfg.Cables {
		cable, socket, err := newCable()
		if err != nil {
			return nil, fmt.Errorf("open a UDP socket for a machine: %w", err)
		}
		defer socket.Close()
		s.cables, s.first.ExtraFiles = append(s.cables, cable), append(s.first.ExtraFiles, socket)
	}
	input, errIn := s.first.StdinPipe()
	output, errOut := s.first.StdoutPipe()
	if err := errors.Join(errIn, errOut); err != nil {
		return nil, err
	}
	s.lifeline = input
	if s.first.Start() != nil {
		return nil, refusal(Available())
	}
	defer context.AfterFunc(ctx, func() { _ = s.first.Process.Kill() })()
	err = writePID(cfg.Folder, s.first.Process.Pid)
	if err == nil {
		err = json.NewEncoder(input).Encode(setup{cfg, os.Getuid() == 0})
	}
	if err == nil { // the output ends when the agent runs
		if problem, _ := io.ReadAll(io.LimitReader(output, 4096)); len(problem) > 0 {
			err = refusal(errors.New(strings.TrimSpace(string(problem))))
		}
	}
	if err == nil {
		err = s.Call(ctx, callPing, nil, nil)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// makeFolders creates the folders, and resolves the symbolic links in all paths.
func (c *Config) makeFolders() (err error) {
	if err := os.MkdirAll(filepath.Dir(c.Folder), 0o700); err != nil {
		return err
	}
	for _, name := range []string{"", dataFolder, tmpFolder, rootFolder} {
		if err := os.Mkdir(filepath.Join(c.Folder, name), 0o700); err != nil {
			return err
		}
	}
	c.Hide, c.Show = words.Each(c.Hide, resolve), words.Each(c.Show, resolve)
	links := map[string]string{}
	for path, entry := range c.Links {
		links[resolve(path)] = entry
	}
	c.Links = links
	c.Folder, err = filepath.EvalSymlinks(c.Folder)
	return err
}

// resolve returns an absolute path without symbolic links, as far as it exists.
func resolve(path string) string {
	path, _ = filepath.Abs(path)
	if resolved, err := filepath.EvalSymlinks(path); err == nil || path == "/" {
		return resolved
	}
	return filepath.Join(resolve(filepath.Dir(path)), filepath.Base(path))
}

func firstProcess(listener *os.File) *exec.Cmd {
	env := []string{"PATH=" + os.Getenv("PATH") + ":/usr/sbin:/sbin", "HOME=/tmp"}
	if zone, set := os.LookupEnv("TZ"); set {
		env = append(env, "TZ="+zone)
	}
	return &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{"pharos", argFirst}, Env: env, Dir: "/",
		ExtraFiles: []*os.File{listener}, SysProcAttr: namespaces(),
	}
}

func namespaces() *syscall.SysProcAttr {
	own := func(id int) []syscall.SysProcIDMap {
		inside := id
		if id == 0 {
			inside = nobody
		}
		return []syscall.SysProcIDMap{{ContainerID: inside, HostID: id, Size: 1}}
	}
	return &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWIPC,
		UidMappings: own(os.Getuid()), GidMappings: own(os.Getgid()),
		AmbientCaps: append([]uintptr{unix.CAP_NET_ADMIN, unix.CAP_NET_RAW, unix.CAP_NET_BIND_SERVICE}, setupCapabilities...),
		Setsid:      true, // without the terminal of the node
	}
}

// Available returns an error if this process can't create the namespaces.
func Available() error {
	trial := &exec.Cmd{Path: "/proc/self/exe", Args: []string{"pharos", argTrial}, Env: []string{}, SysProcAttr: namespaces()}
	if err := trial.Run(); err != nil {
		return fmt.Errorf("no user namespaces: %w", err)
	}
	return nil
}

func refusal(cause error) error {
	if cause == nil {
		cause = errors.New("its first process did not start")
	}
	// Ubuntu lets programs create the namespaces, but takes their capabilities away.
	if text, _ := os.ReadFile("/proc/sys/kernel/apparmor_restrict_unprivileged_userns"); string(text) == "1\n" {
		cause = fmt.Errorf("%w (AppArmor restricts user namespaces on this host)", cause)
	}
	return fmt.Errorf("the sandbox can't be created: %w: see docs/drills.md", cause)
}

// Dir returns the only directory of the host that programs can change, beside their own /tmp. The
// node must not use it once a program has run: that may have left symbolic links.
func (s *Sandbox) Dir() string { return filepath.Join(s.folder, dataFolder) }

// Cables returns as many cables as Config.Cables has asked for.
func (s *Sandbox) Cables() []Cable { return s.cables }

// Close kills all processes of the sandbox, and waits for them.
func (s *Sandbox) Close() {
	_ = s.lifeline.Close()
	_ = s.first.Process.Kill()
	_ = s.first.Wait() // it was killed
}

// atSocket calls use with a name of the agent's socket that fits the 108 bytes of an address.
func atSocket[T any](folder string, use func(*net.UnixAddr) (T, error)) (none T, err error) {
	dir, err := os.Open(folder)
	if err != nil {
		return none, err
	}
	defer dir.Close()
	return use(&net.UnixAddr{Net: "unix", Name: fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), socketFile)})
}

func listen(folder string) (*os.File, error) {
	return atSocket(folder, func(a *net.UnixAddr) (*os.File, error) {
		l, err := net.ListenUnix("unix", a)
		if err != nil {
			return nil, err
		}
		l.SetUnlinkOnClose(false)
		defer l.Close()
		return l.File()
	})
}
