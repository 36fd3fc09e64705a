package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// balancer is the load balancer of a site. It answers 503 while it is broken, and does not listen
// while it is killed.
type balancer struct {
	site
	port   uint16
	broken atomic.Bool
	shop   atomic.Pointer[shop] // nil in a demo without a database

	mu      sync.Mutex
	server  *http.Server // nil while killed
	serving sync.WaitGroup
}

// open starts to listen. Port 0 selects a free port, which later calls use again.
func (b *balancer) open() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.server != nil {
		return nil
	}
	l, err := net.Listen("tcp", netip.AddrPortFrom(b.address, b.port).String())
	if err != nil {
		return fmt.Errorf("load balancer of %s: %w", b.name, err)
	}
	b.port = l.Addr().(*net.TCPAddr).AddrPort().Port()
	server := &http.Server{
		Handler:           http.HandlerFunc(b.serve),
		ReadHeaderTimeout: 5 * time.Second,
		IdleTimeout:       time.Minute,
	}
	b.server = server
	b.serving.Go(func() { _ = server.Serve(l) }) // until it is closed
	return nil
}

// close stops listening and drops every connection.
func (b *balancer) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.server != nil {
		_ = b.server.Close()
		b.server = nil
	}
	b.serving.Wait()
}

func (b *balancer) serve(w http.ResponseWriter, r *http.Request) {
	switch {
	case b.broken.Load():
		http.Error(w, b.name+" is broken", http.StatusServiceUnavailable)
	case r.URL.Path == "/healthz":
		_, _ = io.WriteString(w, "ok\n")
	case b.shop.Load() != nil:
		b.shop.Load().ServeHTTP(w, r)
	default:
		_, _ = fmt.Fprintf(w, "Hello from %s.\n", b.name)
	}
}

// openBalancers starts all load balancers on the same port: port want if it is free on all
// addresses, otherwise another.
func openBalancers(want uint16) ([]*balancer, uint16, error) {
	const tries = 20
	var err error
	for range tries {
		var all []*balancer
		if all, err = openAll(want); err == nil {
			return all, all[0].port, nil
		}
		want = 0
	}
	return nil, 0, err
}

func openAll(port uint16) ([]*balancer, error) {
	var all []*balancer
	for _, s := range sites {
		b := &balancer{site: s, port: port}
		if err := b.open(); err != nil {
			for _, b := range all {
				b.close()
			}
			return nil, err
		}
		all = append(all, b)
		port = b.port // if port was 0, all use the port of the first balancer
	}
	return all, nil
}

// serveUntil serves until ctx ends, then closes all connections at once.
func serveUntil(ctx context.Context, s *http.Server, l net.Listener) error {
	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	defer stop()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
