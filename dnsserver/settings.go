package dnsserver

import (
	"encoding/binary"
	"net/netip"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones/transfer"
	"github.com/scloudstack/pharos/zones/update"
)

// settings are the parts of the configuration that affect answers.
type settings struct {
	udpSize  int
	opt      [optLen]byte // without DO and options
	nsid     string
	version  string // "": refused
	serverID string // "": refused
	trusted  []netip.Prefix
	limiter  *limiter          // nil: no rate limit
	primary  *transfer.Primary // nil: no secondaries and no updates
	updates  *update.Handler   // nil: no updates
}

func newSettings(c Config, l *limiter) *settings {
	s := &settings{
		udpSize: int(c.EDNSSize), nsid: c.NSID, version: c.Version, serverID: c.ServerID, trusted: c.ECSTrusted, limiter: l,
		primary: c.Primary, updates: c.Updates,
	}
	if c.HideVersion {
		s.version = ""
	}
	binary.BigEndian.PutUint16(s.opt[1:], dns.TypeOPT)
	binary.BigEndian.PutUint16(s.opt[3:], c.EDNSSize)
	return s
}

// putOPT writes an OPT without options behind the message buf[:n], and returns the new length.
func (s *settings) putOPT(buf []byte, n int, do bool) int {
	copy(buf[n:], s.opt[:])
	if do {
		buf[n+7] = 0x80
	}
	binary.BigEndian.PutUint16(buf[10:], binary.BigEndian.Uint16(buf[10:])+1)
	return n + optLen
}

// trusts says whether a source's EDNS Client Subnet is believed.
func (s *settings) trusts(a netip.Addr) bool {
	for _, p := range s.trusted {
		if p.Contains(a) {
			return true
		}
	}
	return false
}
