package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/scloudstack/pharos/internal/node"
)

// ownPorts tests that the node can listen. The tests do not overlap, because two of them could need the same port.
func (d *doctor) ownPorts() {
	d.startAll("own", func(context.Context) (found []Finding) {
		for _, p := range d.listeners() {
			if f, applies := d.canListen(p); applies {
				found = append(found, f.of(p.String()))
			}
		}
		return found
	})
}

func (d *doctor) listeners() (list []port) {
	s := d.Settings
	if s.Gossips() {
		at := s.Node.ListenOn(s.Node.Port)
		list = append(list, port{"gossip", "tcp", at}, port{"gossip", "udp", at})
	}
	if node.MeasuresLinks(s, s.Node) {
		list = append(list, port{"STAMP", "udp", s.Node.ListenOn(s.Cluster.StampPort)})
	}
	if s.Node.Roles.DNS && !s.Observe {
		for _, at := range s.DNS.Listen {
			list = append(list, port{"DNS", "udp", at}, port{"DNS", "tcp", at})
		}
	}
	for _, at := range s.API.Listen {
		list = append(list, port{"API", "tcp", at})
	}
	if len(s.Replication.Served(string(s.Node.Name)).Stores) > 0 {
		list = append(list, port{"stores", "tcp", s.Node.ListenOn(s.Node.StorePort)})
	}
	return list
}

func (d *doctor) canListen(p port) (f Finding, applies bool) {
	good := passed("is free")
	if d.running() { // the port belongs to the node, which may be about to open it
		p.address, good = netip.AddrPortFrom(p.address.Addr(), 0), passed("this host has the address")
	}
	switch err := bind(p); {
	case err == nil:
		return good, true
	case errors.Is(err, syscall.EAFNOSUPPORT) && p.address.Addr().IsUnspecified(): // the node works without IPv6
		return f, false
	case errors.Is(err, syscall.EACCES):
		return notTested("this user can't open ports below 1024", "repeat the command with sudo"), true
	case errors.Is(err, syscall.EADDRINUSE):
		return failed("another program has the port", fmt.Sprintf("stop that program (ss -lnp --%s sport = %d), or configure another address. "+
			"If it is this node, set --data-dir", p.network, p.address.Port())), true
	default:
		return failed(err, "add the address to an interface, or correct the configuration: behind NAT, a node needs listen. "+
			"If this host is another node, set --node"), true
	}
}

// bind opens a port and closes it again.
func bind(p port) error {
	family := "6"
	if p.address.Addr().Is4() {
		family = "4"
	}
	if p.network == "udp" {
		conn, err := net.ListenPacket("udp"+family, p.address.String())
		if err != nil {
			return err
		}
		return conn.Close()
	}
	l, err := net.Listen("tcp"+family, p.address.String())
	if err != nil {
		return err
	}
	return l.Close()
}
