package probe

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// tlsFiles holds the contents of certificate files, read once for all targets that name the same
// files. Its zero value, with a log, is ready for use.
type tlsFiles struct {
	log *slog.Logger
	mu  sync.Mutex
	set map[TLS]*tlsEntry // by the settings without ServerName
}

// tlsEntry is the base of all TLS configurations with the same settings. It is
// replaced when a file changed; a file that can't be read changes nothing.
type tlsEntry struct {
	certFile string                     // as configured
	config   atomic.Pointer[tls.Config] // nil until all files could be read
	problem  atomic.Pointer[fileError]  // of the last attempt to read the files, or nil
	stamps   [3]fileStamp               // guarded by tlsFiles.mu
}

// fileError is the reason why this host can't use the certificate files of a check.
type fileError struct {
	err   error
	since time.Time
}

func (e *fileError) Error() string { return e.err.Error() }

type fileStamp struct {
	size     int64
	modified time.Time
	changed  syscall.Timespec // also by chmod and chown, which can make a file unreadable
}

func (f *tlsFiles) get(t TLS) *tlsEntry {
	t.ServerName = ""
	f.mu.Lock()
	defer f.mu.Unlock()
	if e := f.set[t]; e != nil {
		return e
	}
	e := &tlsEntry{certFile: t.CertFile}
	f.read(t, e)
	if f.set == nil {
		f.set = map[TLS]*tlsEntry{}
	}
	f.set[t] = e
	return e
}

// refreshEvery is the time after which renewed certificates are in use.
const refreshEvery = 10 * time.Second

// keepFresh reads changed files until ctx ends.
func (f *tlsFiles) keepFresh(ctx context.Context) {
	ticker := time.NewTicker(refreshEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			f.refresh()
		}
	}
}

// refresh reads the files that changed, and those that could not be read before.
func (f *tlsFiles) refresh() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for t, e := range f.set {
		f.read(t, e)
	}
}

// read reads the files of e, unless those in use did not change. f.mu is held.
func (f *tlsFiles) read(t TLS, e *tlsEntry) {
	stamps := t.stamps()
	if e.config.Load() != nil && stamps == e.stamps {
		e.problem.Store(nil)
		return
	}
	config, err := t.load()
	if err != nil {
		if last := e.problem.Load(); last == nil || last.Error() != err.Error() {
			f.log.Error("health checks can't use their certificate files, and continue with those read before, if any", "error", err)
			e.problem.Store(&fileError{err, time.Now()})
		}
		return
	}
	e.stamps = stamps
	e.config.Store(config)
	e.problem.Store(nil)
}

// get returns the TLS configuration, or a *fileError if the files could never be read.
func (e *tlsEntry) get() (*tls.Config, error) {
	problem := e.problem.Load() // first, because read stores the configuration before it clears the problem
	if config := e.config.Load(); config != nil {
		return config, nil
	}
	return nil, problem
}

// tlsEntries returns the files that the current checks use.
func (p *Prober) tlsEntries() map[*tlsEntry]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	used := map[*tlsEntry]bool{}
	for _, t := range p.targets {
		if c := tlsClientOf(t.checker); c != nil && c.entry.config.Load() != nil {
			used[c.entry] = true
		}
	}
	return used
}

// tlsClientOf returns nil if a checker can't use TLS.
func tlsClientOf(c checker) *tlsClient {
	switch c := c.(type) {
	case *httpChecker:
		return c.tls
	case *tcpChecker:
		return c.tls
	}
	return nil
}

// expiryAlarms returns an alarm for each client certificate of the checks that expires soon.
func (p *Prober) expiryAlarms(now time.Time) (list []policy.AlarmStatus) {
	for entry := range p.tlsEntries() {
		for _, c := range entry.config.Load().Certificates {
			list = append(list, policy.CertificateAlarms(entry.certFile, c.Certificate, "the checks use it within 10 s", now)...)
		}
	}
	slices.SortFunc(list, func(a, b policy.AlarmStatus) int { return cmp.Compare(a.Cause, b.Cause) })
	return slices.CompactFunc(list, func(a, b policy.AlarmStatus) bool { return a.Cause == b.Cause })
}

// StaleFiles returns the errors of certificate files that this host can't read any more, and the
// time of the first error. Checks go on with the previous contents. A renewal takes a moment, so
// errors count after two attempts.
func (p *Prober) StaleFiles() (errs []string, since time.Time) {
	for entry := range p.tlsEntries() {
		e := entry.problem.Load()
		if e == nil || time.Since(e.since) <= refreshEvery || slices.Contains(errs, e.Error()) {
			continue
		}
		errs = append(errs, e.Error())
		if since.IsZero() || e.since.Before(since) {
			since = e.since
		}
	}
	slices.Sort(errs)
	return errs, since
}

func (t TLS) stamps() [3]fileStamp {
	var s [3]fileStamp
	for i, name := range []string{t.CAFile, t.CertFile, t.KeyFile} {
		if name == "" {
			continue
		}
		if info, err := os.Stat(t.path(name)); err == nil {
			s[i] = fileStamp{info.Size(), info.ModTime(), info.Sys().(*syscall.Stat_t).Ctim}
		}
	}
	return s
}

// path returns the path of a file.
func (t TLS) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(t.Dir, name)
}

func (t TLS) load() (*tls.Config, error) {
	pool, err := t.loadPool()
	if err != nil {
		return nil, err
	}
	config := &tls.Config{
		RootCAs:            pool,
		InsecureSkipVerify: t.SkipVerify,
		MinVersion:         tls.VersionTLS12,
		// Apache and IIS renegotiate if only some paths need the certificate of a client.
		Renegotiation: tls.RenegotiateFreelyAsClient,
	}
	if t.SkipVerify {
		config.CipherSuites = suitesWithRSAKeyExchange()
	}
	if t.CertFile != "" {
		cert, err := t.loadPair()
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{cert}
	}
	return config, nil
}

// suitesWithRSAKeyExchange returns Go's default cipher suites, and those with RSA key exchange:
// some load balancers offer nothing else. Without forward secrecy they are no default.
func suitesWithRSAKeyExchange() []uint16 {
	var ids []uint16
	for _, s := range slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites()) {
		if !s.Insecure || strings.HasPrefix(s.Name, "TLS_RSA_WITH_AES_") {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// loadPool reads the CAs in CAFile; nil means the system's.
func (t TLS) loadPool() (*x509.CertPool, error) {
	if t.CAFile == "" {
		return nil, nil
	}
	path := t.path(t.CAFile)
	pem, err := bounded.ReadFile(path, maxFile)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s: no certificate in it, expected PEM", path)
	}
	return pool, nil
}

func (t TLS) loadPair() (tls.Certificate, error) {
	cert, err := bounded.ReadFile(t.path(t.CertFile), maxFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := bounded.ReadSecret(t.path(t.KeyFile), maxFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// maxFile is how large a file of certificates or a key may be, in bytes.
const maxFile = 4 << 20

// tlsClient makes the TLS configuration of a target's connections. Sessions
// are resumed within the target only: another address of the same name may be
// another machine. The server sends no certificate when it resumes a session, so
// sessions are forgotten after keepFor at most: the next handshake verifies the
// certificate.
type tlsClient struct {
	entry *tlsEntry
	name  string
	alpn  []string

	presented presented // by the target, under any name

	mu     sync.Mutex
	base   *tls.Config // that config was made of
	config *tls.Config
	until  time.Time // when config and its sessions are replaced
}

func newTLSClient(t TLS, name string, files *tlsFiles, alpn ...string) (*tlsClient, error) {
	name, err := asciiHost(cmp.Or(t.ServerName, name))
	if err != nil {
		return nil, err
	}
	return &tlsClient{entry: files.get(t), name: name, alpn: alpn}, nil
}

// get returns the configuration of the next connection, or a *fileError.
func (c *tlsClient) get() (*tls.Config, error) {
	base, err := c.entry.get()
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); c.base != base || now.After(c.until) {
		c.base, c.until = base, now.Add(keepFor/2+rand.N(keepFor/2))
		c.config = base.Clone()
		c.config.ServerName = c.name
		c.config.NextProtos = c.alpn
		c.config.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	}
	return c.config, nil
}

// forName returns the configuration for another name, to which a redirect led. Only the target is
// shown the client certificate.
func (c *tlsClient) forName(name string, atTarget bool) (*tls.Config, error) {
	base, err := c.entry.get()
	if err != nil {
		return nil, err
	}
	config := base.Clone()
	if !atTarget {
		config.Certificates = nil
	}
	config.ServerName = name
	config.NextProtos = c.alpn
	return config, nil
}

// tlsRefusal describes a TLS error that the other side's answer caused. It returns "" for any
// other error.
func tlsRefusal(err error) string {
	var (
		unverified *tls.CertificateVerificationError
		invalid    x509.CertificateInvalidError
		header     tls.RecordHeaderError
		handshake  *handshakeError
		alert      *net.OpError
	)
	switch {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return "certificate expired or not yet valid"
	case errors.As(err, &unverified):
		return strings.TrimPrefix(unverified.Err.Error(), "x509: ")
	case errors.As(err, &header):
		return "no TLS spoken"
	case errors.As(err, &alert):
		return strings.TrimPrefix(alert.Err.Error(), "tls: ")
	case errors.As(err, &handshake) && !fromNetwork(err):
		return strings.TrimPrefix(handshake.err.Error(), "tls: ")
	}
	return ""
}

// handshakeError is an error of a TLS handshake, not of connecting.
type handshakeError struct{ err error }

func (e *handshakeError) Error() string { return "TLS handshake: " + e.err.Error() }
func (e *handshakeError) Unwrap() error { return e.err }
