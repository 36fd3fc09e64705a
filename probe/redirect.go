package probe

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
)

const (
	resolvConf = "/etc/resolv.conf"
	maxAliases = 8               // CNAME records in a row
	askTimeout = 2 * time.Second // for each resolver and transport
	ednsSize   = 1232
)

// Names has the names that Pharos answers, so that a check can follow a redirect without asking
// for them. Their answers lead to the active site, whichever site is checked. All are canonical.
type Names struct {
	Zones   []string
	Steered []string // of all services, sorted
	Own     []string // of the services that check the target's address
	// Addresses has those of all endpoints of these services. A name of another provider can have
	// them as a copy of an answer, and the route of a VIP leads to the active site too.
	Addresses []netip.Addr
}

// locator finds the hosts of redirects.
type locator struct {
	Names
	plain func(name string) policy.PlainName // see Config.Plain
}

// MatchName returns the entry of a sorted list that is a canonical name, or else the closest
// wildcard above it. It returns "" if there is none.
func MatchName(sorted []string, name string) string {
	for i, start := range dns.Split(name) {
		entry := name
		if i > 0 {
			entry = "*." + name[start:]
		}
		if _, found := slices.BinarySearch(sorted, entry); found {
			return entry
		}
	}
	return ""
}

// inZone reports whether a canonical name is in a zone of Pharos.
func (n Names) inZone(name string) bool {
	return slices.ContainsFunc(n.Zones, func(zone string) bool { return dns.IsSubDomain(zone, name) })
}

// errOtherService ends a check at a redirect to another service or server in the zones of Pharos.
// Only an answer of Pharos could locate it, and a failover of this service would not repair it.
var errOtherService = errors.New("redirect to another service")

// follow returns the request for a redirect. Only the target's address receives the configured headers,
// except those of isPublic: any other may be a credential.
func (c *httpChecker) follow(ctx context.Context, h *hop, a answer) (*hop, error) {
	u, err := h.url.Parse(a.location)
	if err == nil {
		u.Host, err = asciiHost(u.Host)
	}
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Hostname() == "" || port(u) == 0 {
		return nil, malformed("redirect to %q", a.location)
	}
	method := h.method
	if a.status <= http.StatusSeeOther && method != http.MethodHead {
		method = http.MethodGet
	}
	addr, stays := c.served, true
	requested := sameName(u.Hostname(), c.first.url.Hostname()) || sameName(u.Hostname(), hostname(c.first.host))
	if !requested {
		found, err := c.names.locate(ctx, u.Hostname())
		if err != nil {
			return nil, err
		}
		if found.IsValid() {
			addr, stays = found, false
		}
	}
	headers, host := c.h.Headers, hostHeader(u)
	if !stays {
		headers = maps.Clone(headers)
		maps.DeleteFunc(headers, func(name, _ string) bool { return !isPublic(name) })
	}
	if strings.EqualFold(u.Host, c.first.url.Host) {
		host = c.first.host
	}
	next := c.newHop(u, host, method, headers)
	next.addr, next.elsewhere = netip.AddrPortFrom(addr, port(u)), !stays
	if !requested {
		next.tls, err = c.tls.forName(u.Hostname(), stays)
	}
	return next, err
}

// judgeLastRedirect returns the result of a check that ends at a redirect to another service. A load
// balancer without servers may redirect to a status page, so the redirect must be expected.
func (c *httpChecker) judgeLastRedirect(a answer, name string) result {
	r := c.judge(a, name)
	r.what += " with a redirect to another service"
	return r
}

func sameName(a, b string) bool { return dns.CanonicalName(a) == dns.CanonicalName(b) }

func isPublic(header string) bool {
	return slices.Contains([]string{"accept", "accept-language", "user-agent"}, strings.ToLower(header))
}

// locate returns the address for the host of a redirect: the zero address if the request stays at
// the target, or errOtherService.
func (n locator) locate(ctx context.Context, host string) (netip.Addr, error) {
	found, err := n.addressesOf(ctx, host)
	if len(found) == 0 || n.hasAny(found) {
		return netip.Addr{}, err
	}
	return found[0].Unmap(), nil
}

// addressesOf returns the addresses of a host, or none if Pharos would have to answer for it.
func (n locator) addressesOf(ctx context.Context, host string) ([]netip.Addr, error) {
	if name := dns.CanonicalName(host); n.inZone(name) {
		outside, err := n.followInZones(name)
		if outside == "" {
			return nil, err
		}
		host = outside
	}
	if found := lookUpLocally(ctx, host); len(found) > 0 {
		return found, nil
	}
	conf, err := dns.ClientConfigFromFile(resolvConf) // each time, because DHCP can change the file
	if err != nil {
		conf = &dns.ClientConfig{Port: "53", Ndots: 1}
	}
	if len(conf.Servers) == 0 {
		conf.Servers = []string{"127.0.0.1"} // the default of the C library
	}
	var found []netip.Addr
	for _, name := range conf.NameList(host) {
		name = dns.CanonicalName(name)
		if n.isMissing(name) { // a search domain can be a zone of Pharos
			err = &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
			continue
		}
		found, err = n.resolve(ctx, conf, name)
		lookup, failed := errors.AsType[*net.DNSError](err)
		if !failed || !lookup.IsNotFound {
			break
		}
	}
	return found, err
}

// followInZones follows the aliases of a canonical name in the zone files, and returns the first
// name outside them. It returns "" if they end inside: with errOtherService, or with nil if the
// request stays at the target.
func (n locator) followInZones(name string) (outside string, err error) {
	for range maxAliases + 1 {
		if !n.inZone(name) {
			return name, nil
		}
		steered := MatchName(n.Steered, name)
		var file policy.PlainName
		if n.plain != nil && steered != name {
			file = n.plain(name)
		}
		switch {
		case file.Alias != "":
			name = file.Alias
		case file.Wildcard != "":
			name = file.Wildcard
		case n.hasAny(file.Addresses):
			return "", nil
		case len(file.Addresses) > 0, file.Cut != "":
			return "", errOtherService
		case steered != "" && !slices.Contains(n.Own, steered):
			return "", errOtherService
		default:
			return "", nil
		}
	}
	return "", nil
}

// isMissing reports whether a canonical name is in a zone whose file and services have no address for it.
func (n locator) isMissing(name string) bool {
	if n.plain == nil || !n.inZone(name) || MatchName(n.Steered, name) != "" {
		return false
	}
	file := n.plain(name)
	return !file.Unserved && len(file.Addresses) == 0 && file.Alias+file.Wildcard+file.Cut == ""
}

// hasAny reports whether any of the addresses is that of an endpoint of the target's services.
func (n Names) hasAny(addresses []netip.Addr) bool {
	return slices.ContainsFunc(addresses, func(a netip.Addr) bool { return slices.Contains(n.Addresses, a.Unmap()) })
}

// lookUpLocally returns the addresses of a host that is an address, or is in /etc/hosts.
func lookUpLocally(ctx context.Context, host string) []netip.Addr {
	noServer := func(context.Context, string, string) (net.Conn, error) { return nil, errors.ErrUnsupported }
	found, _ := (&net.Resolver{PreferGo: true, Dial: noServer}).LookupNetIP(ctx, "ip", host)
	return found
}

// resolve is addressesOf for a canonical name in DNS. It follows the aliases one by one, because a
// query for addresses would make the resolver follow them into a zone of Pharos.
func (n locator) resolve(ctx context.Context, conf *dns.ClientConfig, name string) ([]netip.Addr, error) {
	for range maxAliases + 1 {
		outside, err := n.followInZones(name)
		if outside == "" {
			return nil, err
		}
		target, err := lookUpAlias(ctx, conf, outside)
		if err != nil {
			return nil, err
		}
		if target == "" {
			// Go's own resolver ends with ctx; the C library's would not.
			return (&net.Resolver{PreferGo: true}).LookupNetIP(ctx, "ip", outside)
		}
		name = target
	}
	return nil, &net.DNSError{Name: name, Err: "too many CNAME records in a row"}
}

// lookUpAlias returns the target of the CNAME record of a name; "" if it has none.
func lookUpAlias(ctx context.Context, conf *dns.ClientConfig, name string) (string, error) {
	failure := &net.DNSError{Name: name}
	for _, server := range conf.Servers {
		failure.Server = net.JoinHostPort(server, conf.Port)
		m, err := Exchange(ctx, "udp", failure.Server, name, dns.TypeCNAME)
		switch {
		case ctx.Err() != nil:
			return "", ctx.Err()
		case err != nil:
			failure.Err = errorText(err)
		case m.Rcode != dns.RcodeSuccess && m.Rcode != dns.RcodeNameError:
			failure.Err = dns.RcodeToString[m.Rcode]
		default:
			return aliasIn(m, name), nil
		}
	}
	return "", failure
}

func aliasIn(m *dns.Msg, name string) string {
	for _, rr := range m.Answer {
		if alias, is := rr.(*dns.CNAME); is && sameName(alias.Hdr.Name, name) {
			return dns.CanonicalName(alias.Target)
		}
	}
	return ""
}

// Exchange sends a query to a resolver over "udp" or "tcp", and returns the response.
func Exchange(ctx context.Context, transport, server, name string, qtype uint16) (*dns.Msg, error) {
	client := &dns.Client{Net: transport, Timeout: askTimeout}
	conn, err := client.DialContext(ctx, server)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	// The library applies only the deadline of ctx.
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	m, _, err := client.ExchangeWithConnContext(ctx, new(dns.Msg).SetQuestion(name, qtype).SetEdns0(ednsSize, false), conn)
	return m, err
}
