package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe"
)

const (
	maxAliases = 8 // CNAME records in a response
	maxIgnored = 4 // addresses of a response that an alarm names
	resolvConf = "/etc/resolv.conf"
)

// Response is the result of a query for one address family.
type Response struct {
	Addresses []netip.Addr  // empty after NXDOMAIN or NODATA
	Ignored   []netip.Addr  // can't be used
	TTL       time.Duration // the lowest of its records, also of a negative response
	Err       error         // no server gave a usable response; the other fields are zero
}

// Lookup has the responses for A and AAAA. Either can fail alone.
type Lookup [2]Response

// Resolve asks for both address families of a host.
func (r Resolver) Resolve(ctx context.Context, host string) (l Lookup) {
	servers := r.Addresses()
	var both sync.WaitGroup
	for i, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
		both.Go(func() {
			l[i] = r.askInTurn(ctx, servers, dns.Question{Name: dns.Fqdn(host), Qtype: qtype, Qclass: dns.ClassINET})
		})
	}
	both.Wait()
	return l
}

// Addresses returns the resolvers to ask, at least one.
func (r Resolver) Addresses() []netip.AddrPort {
	if len(r.Servers) > 0 {
		return r.Servers
	}
	return systemServers(resolvConf) // each time, because DHCP can change the file
}

// systemServers returns the resolvers in a file like resolv.conf, or else the default of the C library.
func systemServers(file string) (list []netip.AddrPort) {
	if conf, err := dns.ClientConfigFromFile(file); err == nil {
		for _, s := range conf.Servers {
			if a, err := netip.ParseAddr(s); err == nil {
				list = append(list, netip.AddrPortFrom(a, 53))
			}
		}
	}
	if len(list) == 0 {
		return []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:53")}
	}
	return list
}

// askInTurn returns the first usable response of the servers.
func (r Resolver) askInTurn(ctx context.Context, servers []netip.AddrPort, q dns.Question) Response {
	var failures []string
	for _, server := range servers {
		m, err := probe.Exchange(ctx, "udp", server.String(), q.Name, q.Qtype)
		if m != nil && m.Truncated {
			m, err = probe.Exchange(ctx, "tcp", server.String(), q.Name, q.Qtype)
		}
		if err == nil {
			var response Response
			if response, err = r.read(m, q); err == nil {
				return response
			}
		}
		failures = append(failures, fmt.Sprintf("%s: %v", server, cause(err)))
	}
	return Response{Err: errors.New(strings.Join(failures, "; "))}
}

// cause returns the innermost error. The others have the local port, which differs each time.
func cause(err error) error {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err
}

// read returns the addresses at the end of the CNAME chain of a message. It ignores all other records.
func (r Resolver) read(m *dns.Msg, q dns.Question) (Response, error) {
	switch {
	case m.Rcode != dns.RcodeSuccess && m.Rcode != dns.RcodeNameError:
		return Response{}, errors.New(cmp.Or(dns.RcodeToString[m.Rcode], "unknown response code"))
	case !m.Response || m.Truncated || len(m.Question) != 1 || m.Question[0].Qtype != q.Qtype || !strings.EqualFold(m.Question[0].Name, q.Name):
		return Response{}, errors.New("incomplete response, or one to another question")
	}
	owner, ttl, err := r.followAliases(m.Answer, dns.CanonicalName(q.Name))
	if err != nil {
		return Response{}, err
	}
	var out Response
	for _, rr := range m.Answer {
		a, ok := addressOf(rr)
		if h := rr.Header(); !ok || h.Rrtype != q.Qtype || dns.CanonicalName(h.Name) != owner {
			continue
		}
		ttl = min(ttl, ttlOf(rr))
		if policy.IsRemoteUnicast(a) && !r.Reserved[a] && !isNAT64(a) {
			out.Addresses = append(out.Addresses, a)
		} else {
			out.Ignored = append(out.Ignored, a)
		}
	}
	if len(out.Addresses)+len(out.Ignored) == 0 {
		negative, proven := negativeTTL(m)
		if !proven && !m.RecursionAvailable { // a referral, or an alias that the server does not follow
			return Response{}, errors.New("the server is no recursive resolver")
		}
		ttl = min(ttl, negative)
	}
	out.Addresses, out.Ignored, out.TTL = lowest(out.Addresses, policy.MaxHostAddresses), lowest(out.Ignored, maxIgnored), ttl
	return out, nil
}

// followAliases returns the name at the end of a CNAME chain, and the lowest TTL of the chain.
func (r Resolver) followAliases(answer []dns.RR, name string) (string, time.Duration, error) {
	ttl := maxTTL
	for range maxAliases + 1 {
		if probe.MatchName(r.Steered, name) != "" {
			return "", 0, fmt.Errorf("it is an alias of %s, which Pharos steers", name)
		}
		i := slices.IndexFunc(answer, func(rr dns.RR) bool {
			_, is := rr.(*dns.CNAME)
			return is && dns.CanonicalName(rr.Header().Name) == name
		})
		if i < 0 {
			return name, ttl, nil
		}
		name, ttl = dns.CanonicalName(answer[i].(*dns.CNAME).Target), min(ttl, ttlOf(answer[i]))
	}
	return "", 0, fmt.Errorf("found more than %d CNAME records in a row", maxAliases)
}

func addressOf(rr dns.RR) (netip.Addr, bool) {
	switch v := rr.(type) {
	case *dns.A:
		return netip.AddrFromSlice(v.A.To4())
	case *dns.AAAA:
		return netip.AddrFromSlice(v.AAAA)
	}
	return netip.Addr{}, false
}

func ttlOf(rr dns.RR) time.Duration { return time.Duration(rr.Header().Ttl) * time.Second }

// negativeTTL returns the TTL of a response without records (RFC 2308, section 5), and whether it has one.
func negativeTTL(m *dns.Msg) (time.Duration, bool) {
	for _, rr := range m.Ns {
		if soa, ok := rr.(*dns.SOA); ok {
			return min(ttlOf(rr), time.Duration(soa.Minttl)*time.Second), true
		}
	}
	return 0, false
}

// lowest returns at most n different addresses, sorted.
func lowest(list []netip.Addr, n int) []netip.Addr {
	slices.SortFunc(list, netip.Addr.Compare)
	list = slices.Compact(list)
	return list[:min(len(list), n)]
}
