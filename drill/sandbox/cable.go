package sandbox

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"unsafe"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Cable connects a virtual machine of the host to the bridge. Each UDP datagram is an Ethernet frame.
type Cable struct {
	Sandbox netip.AddrPort // it accepts frames only from Machine
	Machine netip.AddrPort
}

const (
	firstCableFD = listenerFD + 1 // in the first process; no other process inside gets a cable
	cableMTU     = 65000          // machines may send each other jumbo frames
	bridgeMTU    = 1500
	cableBuffer  = 4 << 20 // bytes; the kernel limits it to net.core.rmem_max
)

// newCable returns a cable, and the socket of the sandbox. Both ends have the same port: while the socket
// has it, the kernel gives it to no other cable.
func newCable() (Cable, *os.File, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return Cable{}, nil, err
	}
	socket := os.NewFile(uintptr(fd), "cable")
	own, peer := [4]byte{127, 0, 0, 1}, [4]byte{127, 0, 0, 2}
	errBind := unix.Bind(fd, &unix.SockaddrInet4{Addr: own})
	bound, err := unix.Getsockname(fd)
	if err = errors.Join(errBind, err); err != nil {
		return Cable{}, nil, errors.Join(err, socket.Close())
	}
	port := bound.(*unix.SockaddrInet4).Port
	if err := unix.Connect(fd, &unix.SockaddrInet4{Addr: peer, Port: port}); err != nil {
		return Cable{}, nil, errors.Join(err, socket.Close())
	}
	at := func(a [4]byte) netip.AddrPort { return netip.AddrPortFrom(netip.AddrFrom4(a), uint16(port)) }
	return Cable{at(own), at(peer)}, socket, nil
}

// connectCables gives each cable a port of the bridge. A veth pair with a packet socket needs no /dev/net/tun.
func (s setup) connectCables(bridge netlink.Link) error {
	for i := range s.Cables {
		port := &netlink.Veth{
			Name: "port" + strconv.Itoa(i), MTU: cableMTU, TxQLen: -1, MasterIndex: bridge.Attrs().Index,
			PeerName: "plug" + strconv.Itoa(i),
		}
		if err := netlink.LinkAdd(port); err != nil {
			return fmt.Errorf("create a veth pair: %w", err)
		}
		plug, err := openPlug(port)
		if err != nil {
			return err
		}
		_ = unix.SetsockoptInt(firstCableFD+i, unix.SOL_SOCKET, unix.SO_RCVBUF, cableBuffer) // a smaller one only drops more
		go relay(firstCableFD+i, plug)                                                       // both end with the process
		go relay(plug, firstCableFD+i)
	}
	return netlink.LinkSetMTU(bridge, bridgeMTU) // it has taken that of its ports
}

// openPlug returns a packet socket on the far end of a port.
func openPlug(port *netlink.Veth) (int, error) {
	plug, err := netlink.LinkByName(port.PeerName)
	if err != nil {
		return 0, err
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("open a packet socket: %w", err)
	}
	// The kernel would answer ARP for the gateways on the plug too. Frames for other MAC addresses it ignores there.
	all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	return fd, errors.Join(
		netlink.LinkSetARPOff(plug), withoutOffload(fd, port.Name), netlink.LinkSetUp(plug), netlink.LinkSetUp(port),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, cableBuffer),
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: plug.Attrs().Index}),
	)
}

// withoutOffload makes the kernel compute checksums and split segments. Otherwise a guest drops all TCP segments.
func withoutOffload(socket int, device string) error {
	request := struct { // struct ifreq
		name  [unix.IFNAMSIZ]byte
		value *[2]uint32
		_     [16]byte
	}{value: &[2]uint32{unix.ETHTOOL_STXCSUM, 0}}
	copy(request.name[:], device)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(socket), unix.SIOCETHTOOL, uintptr(unsafe.Pointer(&request))); errno != 0 {
		return fmt.Errorf("turn off checksum offload: %w", errno)
	}
	return nil
}

// relay passes frames on. An error, such as that of a machine that is not running, loses one frame.
func relay(from, to int) {
	for frame := make([]byte, 1<<16); ; {
		if n, err := unix.Read(from, frame); err == nil {
			_, _ = unix.Write(to, frame[:n])
		}
	}
}
