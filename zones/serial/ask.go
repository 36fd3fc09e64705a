package serial

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

// askTimeout limits one query. The first version after a start waits that long for a dead secondary.
const askTimeout = time.Second

// ask returns the serial of a zone on a server. A serial above newest causes a new version, so it
// counts only from TCP, where an answer is harder to forge.
func ask(ctx context.Context, server netip.AddrPort, zone string, newest Version) (uint32, error) {
	serial, err := query(ctx, "udp", server, zone)
	causesVersion := err == nil && (newest.Number == 0 || zones.HigherSerial(serial, newest.Serial()))
	if errors.Is(err, errTruncated) || causesVersion {
		return query(ctx, "tcp", server, zone)
	}
	return serial, err
}

var errTruncated = errors.New("its answer is truncated")

// query asks a server for the SOA record of a zone. Its errors continue a sentence about the server.
func query(ctx context.Context, network string, server netip.AddrPort, zone string) (uint32, error) {
	q := new(dns.Msg).SetQuestion(zone, dns.TypeSOA)
	q.RecursionDesired = false
	answer, _, err := (&dns.Client{Net: network, Timeout: askTimeout}).ExchangeContext(ctx, q, server.String())
	if err != nil {
		return 0, fmt.Errorf("it does not answer over %s (%s)", strings.ToUpper(network), reason(err))
	}
	switch {
	case answer.Truncated:
		return 0, errTruncated
	case answer.Rcode != dns.RcodeSuccess:
		return 0, fmt.Errorf("it answers %s", dns.RcodeToString[answer.Rcode])
	}
	for _, rr := range answer.Answer {
		if soa, ok := rr.(*dns.SOA); ok && answer.Authoritative && dns.CanonicalName(soa.Hdr.Name) == zone {
			return soa.Serial, nil
		}
	}
	return 0, errors.New("it is not authoritative for the zone")
}

// reason returns the cause of a network error without its addresses, whose ports change with each query.
func reason(err error) string {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
		return "timeout"
	}
	return "invalid answer"
}
