package dnsserver

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"runtime"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
	"github.com/scloudstack/pharos/zones/transfer"
	"github.com/scloudstack/pharos/zones/update"
)

// Config holds the settings of the server. The zero value of every field is usable.
type Config struct {
	Listen  []netip.AddrPort // UDP and TCP alike; IPv6 addresses take IPv6 only
	Threads int              // UDP sockets and threads for each of Listen; 0: one per core

	Version     string // TXT of version.bind and version.server in class CHAOS
	HideVersion bool   // refuse version.bind and version.server
	ServerID    string // TXT of id.server and hostname.bind; "": refused
	NSID        string // RFC 5001; "": not answered

	EDNSSize   uint16         // most octets of a UDP answer, 512 to 4096; 0: 1232
	ECSTrusted []netip.Prefix // sources whose EDNS Client Subnet is believed

	TCP       TCPConfig
	RateLimit RateLimit

	Primary *transfer.Primary // answers transfers and checks TSIG; nil: both are refused
	Updates *update.Handler   // nil: updates are not implemented
}

// TCPConfig limits the resources of TCP clients.
type TCPConfig struct {
	MaxConns     int           // connections in all; past it the longest idle connection is closed. 0: 1024
	MaxPerSource int           // connections from an IPv4 address or IPv6 /64; past it its longest idle connection is closed. 0: 64
	Idle         time.Duration // how long a connection may wait for a whole question. 0: 10 s
}

// Data is the source of all answers: a decision and the zones below it.
type Data struct {
	Revision *policy.Revision // nil: every steered name answers SERVFAIL
	Zones    []*zones.Zone    // with the steered names put in by WithNames, and perhaps from a zones.Editor
	Failed   []string         // zones (canonical names) that answer SERVFAIL to everything
	// Serials replace the serials of the zones' files, by canonical name. A new serial compiles nothing.
	Serials map[string]uint32
	// Services are those whose answers are exported as metrics, for each site of their endpoints.
	Services []policy.Service
}

const (
	defaultEDNSSize = 1232 // fits any path without fragments (DNS flag day 2020)
	minUDPSize      = 512  // RFC 1035 §4.2.1
	maxUDPSize      = 4096
)

// cores is how many the process may use; lendP has not changed it yet.
var cores = runtime.GOMAXPROCS(0)

// shareOfOpenFiles returns the number of file descriptors that TCP clients may occupy. The other
// half stays free: without descriptors no health check runs, and the answers would freeze.
func shareOfOpenFiles() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return math.MaxInt
	}
	return int(min(limit.Cur/2, math.MaxInt32))
}

// filled returns the configuration with its defaults, or an error if a setting is invalid.
func (c Config) filled() (Config, error) {
	c.Threads = cmp.Or(c.Threads, cores)
	c.EDNSSize = cmp.Or(c.EDNSSize, defaultEDNSSize)
	c.TCP.MaxConns = min(cmp.Or(c.TCP.MaxConns, 1024), shareOfOpenFiles())
	c.TCP.MaxPerSource = cmp.Or(c.TCP.MaxPerSource, 64)
	c.TCP.Idle = cmp.Or(c.TCP.Idle, 10*time.Second)
	c.RateLimit.Responses = cmp.Or(c.RateLimit.Responses, defaultResponses)
	switch {
	case c.Threads < 0 || c.Threads > maxThreads:
		return c, fmt.Errorf("threads: %d, want 1 to %d", c.Threads, maxThreads)
	case c.EDNSSize < minUDPSize || c.EDNSSize > maxUDPSize:
		return c, fmt.Errorf("EDNS size: %d octets, want %d to %d", c.EDNSSize, minUDPSize, maxUDPSize)
	case c.TCP.MaxConns < 0 || c.TCP.MaxPerSource < 0 || c.TCP.Idle < 0:
		return c, errors.New("TCP limits: negative")
	case c.RateLimit.Responses < 0 || c.RateLimit.Responses > MaxResponses:
		return c, fmt.Errorf("rate limit: %d responses, want 1 to %d", c.RateLimit.Responses, MaxResponses)
	case len(c.Version) > 255 || len(c.ServerID) > 255 || len(c.NSID) > 255:
		return c, errors.New("version, server id or NSID: longer than 255 octets")
	}
	seen := map[netip.AddrPort]bool{}
	for _, a := range c.Listen {
		if !a.IsValid() || a.Addr().Is4In6() {
			return c, fmt.Errorf("listen %v: not an IPv4 or IPv6 address with a port", a)
		}
		if a.Port() != 0 && seen[a] {
			return c, fmt.Errorf("listen %v: given twice", a)
		}
		seen[a] = true
	}
	return c, nil
}
