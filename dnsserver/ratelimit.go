package dnsserver

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/scloudstack/pharos/policy"
)

// RateLimit configures response rate limiting (RRL) over UDP, where the source of a query may be
// the forged address of a victim. docs/adr/0031-response-rate-limiting.md has the reasons.
type RateLimit struct {
	Off       bool
	Responses int            // equal answers per second to a client network, at most MaxResponses; 0: 500
	Exempt    []netip.Prefix // besides private, shared and loopback addresses
}

// MaxResponses is the highest limit.
const MaxResponses = 1_000_000

const defaultResponses = 500

var alwaysExempt = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), // private, RFC 1918 and RFC 4193
	netip.MustParsePrefix("172.16.0.0/12"),
	netip.MustParsePrefix("192.168.0.0/16"),
	netip.MustParsePrefix("fc00::/7"),
	netip.MustParsePrefix("100.64.0.0/10"), // shared, RFC 6598
	netip.MustParsePrefix("127.0.0.0/8"),
	netip.MustParsePrefix("::1/128"),
}

// limiter applies a RateLimit. All UDP threads of a server share it.
type limiter struct {
	exempt  exemptions
	rates   *rateTable
	limited *limitedNetworks
}

// newLimiter returns nil if the limit is off. It continues the counts of the previous limiter, which
// may be nil, unless the number of responses has changed.
func newLimiter(c RateLimit, previous *limiter, limited *limitedNetworks) *limiter {
	if c.Off {
		return nil
	}
	l := &limiter{exempt: newExemptions(slices.Concat(alwaysExempt, c.Exempt)), limited: limited}
	if previous != nil && previous.rates.limit == uint32(c.Responses) {
		l.rates = previous.rates
	} else {
		l.rates = newRateTable(uint32(c.Responses))
	}
	return l
}

// network is an IPv4 /24 or an IPv6 /56: the first 7 octets of its address, then its length.
type network uint64

const (
	networkBits4 = 24
	networkBits6 = 56
)

// exemptions are the clients without a limit.
type exemptions struct {
	groups *classifier // group 0 is not exempt
	// firstOctets are those of exempt addresses of both families. They save most clients the search.
	firstOctets [256]bool
}

func newExemptions(prefixes []netip.Prefix) exemptions {
	e := exemptions{groups: newClassifier([]policy.Group{{Prefixes: prefixes}})}
	for _, p := range prefixes {
		first, last := keyOf(p.Addr()).block(p.Bits())
		for octet := first.hi >> 56; octet <= last.hi>>56; octet++ {
			e.firstOctets[octet] = true
		}
	}
	return e
}

// networkOf returns the network of a client, or 0 if the client is exempt.
func (e *exemptions) networkOf(client *sockaddr) network {
	var n uint64
	if ip, is4 := client.ipv4(); is4 {
		n = uint64(ip>>8)<<40 | networkBits4
	} else {
		n = binary.BigEndian.Uint64(client[8:])&^0xFF | networkBits6
	}
	if e.firstOctets[n>>56] && e.groups.group(client.addr().Unmap()) != 0 {
		return 0
	}
	return network(n)
}

func (n network) prefix() netip.Prefix {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], uint64(n&^0xFF))
	if n&0xFF == networkBits4 {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte(b[:4])), networkBits4)
	}
	return netip.PrefixFrom(netip.AddrFrom16(b), networkBits6)
}

// pending is an answer that has not been counted yet.
type pending struct {
	key    uint64
	client network
	index  int // in its batch

	// For a truncated answer:
	nameLen  int
	edns, do bool
}

// classify describes the answer that respond has just returned. It returns false if the client is exempt.
func (l *limiter) classify(p *pending, v *view, q *question, msg []byte) bool {
	p.client = l.exempt.networkOf(q.from)
	if p.client == 0 {
		return false
	}
	// hashSeed keeps attackers from computing which keys share a place in the table.
	p.key = mix(mix(uint64(p.client)^hashSeed, mulA)^q.subject(v, msg), mulB)
	p.nameLen, p.edns, p.do = q.name.len, q.edns, q.do
	return true
}

// refuse truncates or drops an answer above the limit. It returns the new length, 0 to drop it.
func (l *limiter) refuse(p *pending, act action, v *view, msg []byte, counters *lane) int {
	counters.limited[act].Add(1)
	l.limited.add(p.client)
	if act == sendNothing {
		return 0
	}
	// Only the header, the question and an OPT (RFC 6891 §7) remain: no more than the query had.
	msg[2] |= flagTC
	if !hasQuestion(msg) {
		return headerLen
	}
	clear(msg[6:headerLen])
	n := headerLen + p.nameLen + 4
	if p.edns {
		n = v.set.putOPT(msg, n, p.do)
	}
	return n
}

// subject returns a hash that equal answers share. It contains nothing that an attacker can vary
// freely: letter case, options, the labels below a wildcard, or the 65,536 types that a CNAME answers.
func (q *question) subject(v *view, msg []byte) uint64 {
	if !hasQuestion(msg) {
		return 0
	}
	// Only negative answers, referrals and signed answers from wildcards have an authority section.
	answers, authorities := binary.BigEndian.Uint16(msg[6:]), binary.BigEndian.Uint16(msg[8:])
	if rcode := msg[3] & 0xF; rcode != 0 || answers == 0 || authorities != 0 && !q.expanded {
		z := v.find(&q.name, q.qtype)
		if z == nil {
			return 0
		}
		return q.name.hash[q.name.labels-z.labels]
	}
	owner := q.name.hash[0]
	if q.matched > 0 {
		owner = wildcardHash(q.name.hash[q.matched])
	}
	return owner + 1 + uint64(countedType(q.qtype))
}

// hasQuestion reports whether an answer repeats the question. That to a malformed packet does not.
func hasQuestion(msg []byte) bool { return len(msg) > headerLen }
