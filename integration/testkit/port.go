package testkit

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"syscall"
)

// FreePort returns a port that is free for TCP and UDP on all addresses. No other test gets it until
// this one ends, so a server can restart on it.
func FreePort(t TB) uint16 {
	t.Helper()
	port, release, err := ReservePort()
	must(t, err)
	t.Cleanup(release)
	return port
}

// FreeAddress returns 127.0.0.1 with a FreePort.
func FreeAddress(t TB) netip.AddrPort {
	t.Helper()
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), FreePort(t))
}

// ReservePort is FreePort for programs that are not tests.
func ReservePort() (port uint16, release func(), err error) {
	for range 1000 {
		port = uint16(20000 + rand.IntN(12000)) // below the ports that the kernel gives to connections
		// The name of an abstract socket is a lock between processes, which ends with its holder.
		var lock net.Listener
		if lock, err = net.Listen("unix", fmt.Sprintf("@pharos-test-port-%d", port)); err != nil {
			continue
		}
		if err = tryPort(port); err == nil {
			return port, func() { _ = lock.Close() }, nil
		}
		_ = lock.Close()
	}
	return 0, nil, fmt.Errorf("find a free port: %w", err)
}

// tryPort returns an error if the port is in use.
func tryPort(port uint16) error {
	syscall.ForkLock.RLock() // a new process would keep the sockets open until its exec
	defer syscall.ForkLock.RUnlock()
	address := fmt.Sprintf(":%d", port)
	tcp, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	udp, err := net.ListenPacket("udp", address)
	if err == nil {
		err = udp.Close()
	}
	return errors.Join(err, tcp.Close())
}
