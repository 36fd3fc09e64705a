package dnsserver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxThreads bounds the UDP sockets of a listener.
const maxThreads = 256

// listener is a configured address: a TCP socket and a group of UDP sockets.
type listener struct {
	at    netip.AddrPort // as configured
	bound netip.AddrPort
	tcp   *tcpListener
	udp   *udpGroup
}

// udpGroup is the UDP sockets of a listener and their threads.
type udpGroup struct {
	at     netip.AddrPort
	fds    []int
	stop   int         // an eventfd, readable when the threads are to end
	ending atomic.Bool // the same
	wg     sync.WaitGroup
}

// openListener opens all sockets of an address. With alone, it fails if the address is in use: the
// first socket of each protocol then gets SO_REUSEPORT only after its bind.
//
// A separate socket can't test the address. A child process, such as that of a health check, keeps
// a copy of it between fork and exec, and this copy would block the real sockets.
func openListener(at netip.AddrPort, cfg Config, alone bool) (*listener, error) {
	const tries = 16 // a free TCP port may be taken for UDP
	for try := 1; ; try++ {
		l, err := openOnce(at, cfg, alone)
		if errors.Is(err, unix.EADDRINUSE) && at.Addr().IsUnspecified() && at.Port() != 0 {
			return nil, fmt.Errorf("%w: if another server such as systemd-resolved has this port on one address, "+
				"write the addresses for Pharos into dns.listen", err)
		}
		if err == nil || at.Port() != 0 || try == tries {
			return l, err
		}
	}
}

func openOnce(at netip.AddrPort, cfg Config, alone bool) (*listener, error) {
	ln, err := listenTCP(at, alone)
	if err != nil {
		return nil, err
	}
	bound := netip.AddrPortFrom(at.Addr(), uint16(ln.Addr().(*net.TCPAddr).Port))
	l := &listener{at: at, bound: bound, tcp: &tcpListener{Listener: ln, stop: make(chan struct{}), done: make(chan struct{})}}
	l.udp, err = openGroup(bound, cfg, alone)
	if err != nil {
		ln.Close()
		return nil, err
	}
	return l, nil
}

func listenTCP(at netip.AddrPort, alone bool) (net.Listener, error) {
	network := "tcp4"
	if at.Addr().Is6() {
		network = "tcp6"
	}
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return control(c, func(fd int) error { return setBindOptions(fd, alone) })
	}}
	lc.SetMultipathTCP(false)
	ln, err := lc.Listen(context.Background(), network, at.String())
	if errors.Is(err, fs.ErrPermission) && at.Port() < 1024 {
		return nil, fmt.Errorf("tcp %v: %w: ports below 1024 need the capability CAP_NET_BIND_SERVICE: "+
			"run 'sudo setcap cap_net_bind_service,cap_net_raw,cap_net_admin+ep %s', or use the systemd unit", at, err, executable())
	}
	if err != nil {
		return nil, fmt.Errorf("tcp %v: %w", at, err)
	}
	c, err := ln.(*net.TCPListener).SyscallConn()
	if err == nil {
		err = control(c, sharePort)
	}
	if err != nil {
		ln.Close()
		return nil, fmt.Errorf("tcp %v: %w", at, err)
	}
	return ln, nil
}

// executable returns the path of this program.
func executable() string {
	path, err := os.Executable()
	if err != nil {
		return os.Args[0]
	}
	return path
}

// control calls f with the file descriptor of a socket.
func control(c syscall.RawConn, f func(fd int) error) (err error) {
	if cerr := c.Control(func(fd uintptr) { err = f(int(fd)) }); cerr != nil {
		return cerr
	}
	return err
}

// setBindOptions allows an address that the host does not have yet (IP_FREEBIND works for IPv6
// too). Without alone, it also allows an address that has other sockets.
func setBindOptions(fd int, alone bool) error {
	if err := unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_FREEBIND, 1); err != nil || alone {
		return os.NewSyscallError("setsockopt", err)
	}
	return sharePort(fd)
}

// sharePort lets a socket share its address with other sockets of the same user.
func sharePort(fd int) error {
	return os.NewSyscallError("setsockopt", unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1))
}

func openGroup(at netip.AddrPort, cfg Config, alone bool) (*udpGroup, error) {
	g := &udpGroup{at: at, stop: -1}
	for i := range cfg.Threads {
		fd, err := openUDP(at, cfg.EDNSSize, alone && i == 0)
		if err != nil {
			g.closeAll()
			return nil, err
		}
		g.fds = append(g.fds, fd)
	}
	stop, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		g.closeAll()
		return nil, os.NewSyscallError("eventfd", err)
	}
	g.stop = stop
	return g, nil
}

// closeAll closes the sockets that no thread owns.
func (g *udpGroup) closeAll() {
	for _, fd := range g.fds {
		unix.Close(fd)
	}
	if g.stop >= 0 {
		unix.Close(g.stop)
	}
}

func (g *udpGroup) start(s *Server, wildcard bool) {
	lendP(len(g.fds))
	for i, fd := range g.fds {
		t := newUDPThread(s, g, fd, i, wildcard)
		g.wg.Go(t.run)
	}
}

// end ends the threads, which close their sockets, and waits for them.
func (g *udpGroup) end() {
	one := [8]byte{1}
	g.ending.Store(true)
	_, _ = unix.Write(g.stop, one[:])
	g.wg.Wait()
	unix.Close(g.stop)
	lendP(-len(g.fds))
}

var lending sync.Mutex

// lendP raises GOMAXPROCS by n, or lowers it if n is negative. Each thread that waits in the kernel
// holds a P, and the other goroutines must still have a P for each core.
func lendP(n int) {
	lending.Lock()
	defer lending.Unlock()
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + n)
}

func (l *listener) start(s *Server) {
	l.udp.start(s, l.at.Addr().IsUnspecified())
	go l.tcp.accept(s.tcp)
}

// discard closes a listener that was not started.
func (l *listener) discard() {
	l.tcp.Close()
	l.udp.closeAll()
}

func (l *listener) end(s *Server) {
	l.tcp.close(s.tcp)
	l.udp.end()
}
