package testkit

import (
	"bytes"
	"io"
	"net"
	"sync/atomic"
	"testing"
)

// HangingProxy is a TCP proxy that can stop one connection in the middle of a transfer, and keep it open.
type HangingProxy struct {
	Address string
	// Hung counts the connections that have stopped.
	Hung atomic.Int64

	next atomic.Pointer[hang]
	end  <-chan struct{}
}

type hang struct {
	marker []byte
	after  int
}

// StartHangingProxy starts a proxy for the server at an address. It ends with the test.
func StartHangingProxy(t testing.TB, server string) *HangingProxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	p := &HangingProxy{Address: l.Addr().String(), end: t.Context().Done()}
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			if upstream, err := net.Dial("tcp", server); err != nil {
				_ = client.Close()
			} else {
				go p.pass(upstream, client)
				go p.pass(client, upstream)
			}
		}
	}()
	return p
}

// HangOnce stops the first connection that passes so many bytes after a marker, in the same direction.
func (p *HangingProxy) HangOnce(marker string, after int) { p.next.Store(&hang{[]byte(marker), after}) }

func (p *HangingProxy) pass(to io.WriteCloser, from io.Reader) {
	defer func() { _ = to.Close() }()
	buffer := make([]byte, 32<<10)
	var marked *hang
	for left := 0; ; {
		n, err := from.Read(buffer)
		if h := p.next.Load(); h != nil && h != marked {
			if i := bytes.Index(buffer[:n], h.marker); i >= 0 {
				marked, left = h, i+h.after
			}
		}
		if marked != nil && left < n && p.next.CompareAndSwap(marked, nil) {
			_, _ = to.Write(buffer[:left])
			p.Hung.Add(1)
			<-p.end
			return
		}
		left -= n
		if _, failed := to.Write(buffer[:n]); failed != nil || err != nil {
			return
		}
	}
}
