package cluster

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"net"
	"net/netip"
)

// Handshake tests gossip over TCP from the address of a node, without joining the cluster. The
// error is ErrWrongKey if the other node encrypts with a key that the file lacks.
func Handshake(ctx context.Context, keysFile string, from netip.Addr, to netip.AddrPort) error {
	d := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}
	return converse(ctx, d, "tcp", to, keysFile, func(conn net.Conn, keys [][]byte) error { return clientHandshake(conn, keys, to) })
}

// pingMessage is memberlist's type of a ping, and {SeqNo: 1} in MessagePack. Without a name and an
// address, any node answers to the sender's port.
const pingMessage = "\x00" + "\x81\xa5SeqNo\x01"

// Ping is Handshake for UDP. It sends one datagram. A node without the first key does not answer.
func Ping(ctx context.Context, keysFile string, from netip.Addr, to netip.AddrPort) error {
	d := net.Dialer{LocalAddr: net.UDPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}
	return converse(ctx, d, "udp", to, keysFile, func(conn net.Conn, keys [][]byte) error {
		block, err := aes.NewCipher(keys[0])
		if err != nil {
			return err
		}
		gcm, err := cipher.NewGCMWithRandomNonce(block) // it puts the nonce first, as memberlist does
		if err != nil {
			return err
		}
		if _, err := conn.Write(gcm.Seal([]byte{encryptionVersion}, nil, []byte(pingMessage), nil)); err != nil {
			return err
		}
		_, err = conn.Read(make([]byte, maxUDP))
		return err
	})
}

// converse calls talk with a connection that ends at the deadline of ctx.
func converse(ctx context.Context, d net.Dialer, network string, to netip.AddrPort, keysFile string, talk func(net.Conn, [][]byte) error) error {
	keys, err := readKeys(keysFile)
	if err != nil {
		return err
	}
	conn, err := d.DialContext(ctx, network, to.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	return talk(conn, keys)
}
