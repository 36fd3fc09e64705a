package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/admit"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	headerTimeout = 5 * time.Second
	readTimeout   = 15 * time.Second
	writeTimeout  = time.Minute
	idleTimeout   = 2 * time.Minute
	drainTimeout  = 3 * time.Second // for requests in progress when the server stops
	retryAfter    = 2 * time.Second // for listeners that can't be opened
	maxHeader     = 16 << 10

	// These limits bound the memory for clients without a role, on each listener.
	maxAnonymous = 128 // connections
	maxStreams   = 32  // requests at the same time on an HTTP/2 connection; each visible tab of the dashboard has one
	maxFrame     = 16 << 10
)

// Server is the API of a node.
type Server struct {
	log         *slog.Logger
	anonymous   *slog.Logger // for events that callers without a role can cause
	failedAuth  *slog.Logger // has its own limit, so that other events do not hide the guessing of tokens
	mux         *router
	handler     http.Handler // mux with the caller of each request, without requests of foreign pages
	requests    *supervise.Part
	credentials atomic.Pointer[credentials]
	ended       endedSessions
	tune        func(*http.Server) // changes the timeouts in tests

	mu        sync.Mutex // guards the fields below
	cfg       Config
	listeners map[netip.AddrPort]*listener // TLS listeners, by their configured address
	run       *errgroup.Group              // nil while Run does not run
}

// listener is an open listener with its HTTP server.
type listener struct {
	listener *admit.Listener
	http     *http.Server
}

// New creates the API of a node. The metrics come from gatherer. Run reads the files of the
// configuration and opens the listeners.
func New(cfg Config, b Backend, log *slog.Logger, gatherer prometheus.Gatherer) *Server {
	s := &Server{
		log: log, anonymous: admit.Log(log), failedAuth: admit.Log(log),
		requests: supervise.New(log), cfg: cfg, listeners: map[netip.AddrPort]*listener{},
	}
	s.credentials.Store(&credentials{uid: uint32(os.Geteuid()), groups: cfg.Groups})
	s.mux = newMux(b, log, gatherer)
	protection := http.NewCrossOriginProtection()
	protection.SetDenyHandler(http.HandlerFunc(s.denyCrossOrigin))
	s.handler = s.catchPanics(protection.Handler(http.HandlerFunc(s.serve)))
	return s
}

// Handle adds a handler that is not an operation of the API, such as the dashboard. CallerOf returns the caller of its
// requests. It must be called before Run.
func (s *Server) Handle(pattern string, h http.Handler) { s.mux.Handle(pattern, h) }

// Run serves until ctx ends. It then waits up to drainTimeout for requests in progress, and for
// every goroutine. If a listener can't be opened or fails, it tries again every few seconds. After
// each attempt, report receives the error, or nil if all listeners are open.
func (s *Server) Run(ctx context.Context, report func(error)) {
	for {
		err := s.listenAndServe(ctx, report)
		if ctx.Err() != nil {
			return
		}
		report(err)
		if !supervise.Sleep(ctx, retryAfter) {
			return
		}
	}
}

// listenAndServe opens the socket and then HTTPS. It serves until ctx ends or a listener fails.
func (s *Server) listenAndServe(ctx context.Context, report func(error)) error {
	s.mu.Lock()
	socket := s.cfg.Socket
	s.mu.Unlock()
	unix, err := listenUnix(socket)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	local := &listener{listener: admit.Listen(unix, maxAnonymous, s.log)}
	s.mu.Lock()
	s.run = group
	s.start(local)
	s.admitGroups()
	s.mu.Unlock()
	group.Go(func() error {
		s.openHTTPS(ctx, report)
		return nil
	})
	group.Go(func() error {
		<-ctx.Done()
		s.mu.Lock()
		s.run = nil
		open := append(slices.Collect(maps.Values(s.listeners)), local)
		clear(s.listeners)
		s.mu.Unlock() // a concurrent reload may wait for it
		for _, sv := range open {
			sv.close(s.log)
		}
		return nil
	})
	return group.Wait()
}

// openHTTPS reads the files of the configuration and opens the HTTPS listeners. It tries again
// until it succeeds or ctx ends.
func (s *Server) openHTTPS(ctx context.Context, report func(error)) {
	for {
		s.mu.Lock()
		err := s.configure(s.cfg)
		s.mu.Unlock()
		if err == nil {
			s.log.Info("api is open", "tls", fmt.Sprint(s.Addrs()))
			report(nil)
			return
		}
		report(fmt.Errorf("only the Unix socket is open: %w", err))
		if !supervise.Sleep(ctx, retryAfter) {
			return
		}
	}
}

// Reconfigure changes the settings, completely or not at all. Listeners that stay are not
// reopened; certificates and tokens are read again.
func (s *Server) Reconfigure(cfg Config) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.configure(cfg); err != nil {
		return err
	}
	if s.run != nil {
		s.admitGroups()
	}
	return nil
}

// configure does the work of Reconfigure, except for the groups. The caller holds s.mu.
func (s *Server) configure(cfg Config) error {
	a, err := readCredentials(cfg)
	if err != nil {
		return err
	}
	a.ended = &s.ended
	if s.run == nil {
		s.cfg = cfg
		s.credentials.Store(a)
		return nil
	}
	before := s.credentials.Load()
	s.credentials.Store(a) // the listeners below need them
	if err := s.openTLS(cfg.Listen); err != nil {
		s.credentials.Store(before)
		return err
	}
	for at, sv := range s.listeners {
		switch {
		case !slices.Contains(cfg.Listen, at):
			// Without waiting, because the reload may be a request on this listener.
			s.run.Go(func() error { sv.close(s.log); return nil })
			delete(s.listeners, at)
		case sv.http == nil:
			s.start(sv)
		}
	}
	s.cfg = cfg
	return nil
}

// admitGroups lets the members of api.groups connect. It only logs an error, for example of a file
// system without ACLs: the node's own group and the HTTPS API still work. The caller holds s.mu.
func (s *Server) admitGroups() {
	if err := admitGroups(s.cfg.Socket, s.cfg.Groups); err != nil {
		s.log.Warn("members of api.groups can't connect to the socket: add them to the node's group", "error", err)
	}
}

// Addrs returns the addresses of the open TLS listeners.
func (s *Server) Addrs() []netip.AddrPort {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []netip.AddrPort
	for _, at := range s.cfg.Listen {
		if sv := s.listeners[at]; sv != nil {
			all = append(all, sv.listener.Addr().(*net.TCPAddr).AddrPort())
		}
	}
	return all
}

// openTLS opens the listeners that are not open yet, all or none. start makes them serve.
func (s *Server) openTLS(want []netip.AddrPort) error {
	var opened []netip.AddrPort
	for _, at := range want {
		if s.listeners[at] != nil {
			continue
		}
		l, err := listenTCP(at)
		if err != nil {
			for _, at := range opened {
				_ = s.listeners[at].listener.Close()
				delete(s.listeners, at)
			}
			return fmt.Errorf("listen on %s: %w", at, err)
		}
		s.listeners[at] = &listener{listener: admit.Listen(l, maxAnonymous, s.log)}
		opened = append(opened, at)
	}
	return nil
}

// listenTCP listens on an address that the host may get later (IP_FREEBIND works for IPv6 too).
func listenTCP(at netip.AddrPort) (net.Listener, error) {
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		cerr := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
		return errors.Join(cerr, os.NewSyscallError("setsockopt", err))
	}}
	address := at.String()
	if at.Addr() == netip.IPv6Unspecified() {
		address = fmt.Sprintf(":%d", at.Port()) // IPv4 too, and IPv4 alone if the kernel has no IPv6
	}
	return lc.Listen(context.Background(), "tcp", address)
}

// start serves a listener until it is closed.
func (s *Server) start(sv *listener) {
	sv.http = s.newHTTP()
	s.run.Go(func() error {
		var err error
		if _, ok := sv.listener.Listener.(*net.UnixListener); ok {
			err = sv.http.Serve(sv.listener)
		} else {
			sv.http.TLSConfig = s.tlsConfig()
			err = sv.http.ServeTLS(sv.listener, "", "")
		}
		if errors.Is(err, http.ErrServerClosed) {
			return nil
		}
		return fmt.Errorf("serve on %s: %w", sv.listener.Addr(), err)
	})
}

// tlsConfig returns a configuration that uses the latest certificates for each handshake.
func (s *Server) tlsConfig() *tls.Config {
	latest := func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.credentials.Load().tls, nil }
	return &tls.Config{
		MinVersion:         tls.VersionTLS12,
		Certificates:       s.credentials.Load().tls.Certificates, // ServeTLS requires a certificate here
		GetConfigForClient: latest,
	}
}

func (s *Server) newHTTP() *http.Server {
	stop := make(chan struct{})
	server := &http.Server{
		Handler: s.handler,
		BaseContext: func(net.Listener) context.Context {
			return context.WithValue(context.Background(), stopKey{}, (<-chan struct{})(stop))
		},
		ConnContext:       s.connContext,
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(admit.Log(s.log).Handler(), slog.LevelDebug),
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams, MaxReadFrameSize: maxFrame, MaxReceiveBufferPerConnection: maxBody},
	}
	if s.tune != nil {
		s.tune(server)
	}
	server.RegisterOnShutdown(func() { close(stop) })
	return server
}

// close waits for requests in progress, then closes the remaining connections.
func (sv *listener) close(log *slog.Logger) {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	if err := sv.http.Shutdown(ctx); err != nil {
		log.Warn("api requests were aborted", "listener", sv.listener.Addr().String(), "error", err)
		_ = sv.http.Close()
	}
}
