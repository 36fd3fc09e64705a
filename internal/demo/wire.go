package demo

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"regexp"
	"sync"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// wire is the network in front of a database server. It holds back the connections from a site while
// the link to that site is cut: drills cut only gossip and health checks, and a firewall needs root.
type wire struct {
	site  string
	isCut func(a, b string) bool

	stop  context.CancelFunc
	tasks sync.WaitGroup
}

// siteOption returns the option with which a client names its site in its first message.
func siteOption(site string) string { return "-c demo.site=" + site }

var namedSite = regexp.MustCompile(siteOption(`([a-z-]+)`))

// open relays connections from one address to another until close.
func (w *wire) open(from, to netip.AddrPort) error {
	l, err := net.Listen("tcp", from.String())
	if err != nil {
		return fmt.Errorf("database of %s: %w", w.site, err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	w.stop = func() {
		cancel()
		_ = l.Close()
	}
	w.tasks.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			w.tasks.Go(func() { w.relay(ctx, client, to) })
		}
	})
	return nil
}

func (w *wire) close() {
	w.stop()
	w.tasks.Wait()
}

func (w *wire) relay(ctx context.Context, client net.Conn, to netip.AddrPort) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = client.Close() })
	first := make([]byte, 4096)
	n, err := client.Read(first)
	if err != nil {
		return
	}
	var from string
	if m := namedSite.FindSubmatch(first[:n]); m != nil {
		from = string(m[1])
	}
	if w.isCut(from, w.site) { // no reply, until the client gives up
		_ = client.SetReadDeadline(time.Now().Add(3 * time.Second))
		_, _ = io.Copy(io.Discard, client)
		return
	}
	server, err := (&net.Dialer{}).DialContext(ctx, "tcp", to.String())
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	if _, err := server.Write(first[:n]); err != nil {
		return
	}
	w.tasks.Go(func() {
		defer cancel()
		w.pass(ctx, from, server, client)
	})
	w.pass(ctx, from, client, server)
}

// pass copies one direction of a connection. Its end, too, arrives only over a working link.
func (w *wire) pass(ctx context.Context, from string, to io.Writer, source io.Reader) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := source.Read(buffer)
		for w.isCut(from, w.site) && supervise.Sleep(ctx, pollEvery) {
		}
		if ctx.Err() != nil {
			return
		}
		if _, failed := to.Write(buffer[:n]); err != nil || failed != nil {
			return
		}
	}
}
