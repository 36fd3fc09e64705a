package probe

import (
	"context"
	"crypto/tls"
	"io"
	"net/netip"
	"regexp"
	"strconv"
)

// maxBody limits the data that is read from a server, in bytes.
const maxBody = 64 << 10

type tcpChecker struct {
	addr   netip.AddrPort
	name   string // addr, for people
	tls    *tlsClient
	proxy  ProxyProtocol
	send   []byte
	expect *regexp.Regexp
}

func newTCPChecker(t Target, files *tlsFiles) (*tcpChecker, error) {
	c := &tcpChecker{addr: netip.AddrPortFrom(t.Address, t.Check.TCP.Port), send: []byte(t.Check.TCP.Send)}
	c.name, c.proxy = c.addr.String(), t.Check.TCP.Proxy
	var err error
	if t.Check.TCP.TLS != nil {
		c.tls, err = newTLSClient(*t.Check.TCP.TLS, t.Address.String(), files)
		if err != nil {
			return nil, err
		}
	}
	if t.Check.TCP.Expect != "" {
		c.expect, err = regexp.Compile(t.Check.TCP.Expect)
	}
	return c, err
}

func (c *tcpChecker) peer() string { return c.name }
func (c *tcpChecker) close()       {}

func (c *tcpChecker) attempt(ctx context.Context, _ int) result {
	sends := c.tls != nil || c.proxy != 0 || len(c.send) > 0
	if !sends && c.expect == nil {
		if err := reach(ctx, c.addr); err != nil {
			return judge(err, c.name)
		}
		return success("connected to " + c.name)
	}
	var config *tls.Config
	var err error
	if c.tls != nil { // before dial: without its files, the check must have no result at all
		if config, err = c.tls.get(); err != nil {
			return judge(err, c.name)
		}
	}
	socket, err := dial(ctx, c.addr, c.proxy)
	if err != nil {
		return judge(err, c.name)
	}
	defer socket.drop()
	var stream io.ReadWriter = socket
	if config != nil {
		stream, err = socket.secure(config)
		c.tls.presented.noteHandshake(tlsRoute{c.addr, c.proxy, config}, stream, err)
		if err != nil {
			return judge(err, c.name)
		}
	}
	if len(c.send) > 0 {
		if _, err := stream.Write(c.send); err != nil {
			return judge(err, c.name)
		}
	}
	if c.expect == nil {
		return success("connected to " + c.name)
	}
	return c.await(stream)
}

// await reads until the expected data arrives. Data may arrive in pieces, so a mismatch is certain
// only at the end.
func (c *tcpChecker) await(r io.Reader) result {
	buf := make([]byte, 0, 512)
	for {
		if len(buf) == cap(buf) {
			buf = append(buf, make([]byte, len(buf))...)[:len(buf)]
		}
		n, err := r.Read(buf[len(buf):min(cap(buf), maxBody)])
		buf = buf[:len(buf)+n]
		switch {
		case n > 0 && c.expect.Match(buf):
			return success("expected answer from " + c.name)
		case err == nil && len(buf) < maxBody:
			continue
		}
		got := ""
		if len(buf) > 0 {
			got = "got " + quote(buf)
		}
		if err == nil {
			return refused("unexpected answer from "+c.name, got)
		}
		r := judge(err, c.name)
		if r.detail == "" {
			r.detail = got
		}
		return r
	}
}

// quote is the beginning of data, fit for a reason.
func quote(data []byte) string {
	const most = 60
	if len(data) > most {
		return strconv.QuoteToASCII(string(data[:most])) + "..."
	}
	return strconv.QuoteToASCII(string(data))
}
