package dnssec

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const childServer = "10.0.6.1"

// everyKindOfName is a zone with all cases of RFC 4035 §3.1. Its delegations lead to childServer.
var everyKindOfName = `
@ MX 10 static
static A 192.0.2.1
failover TXT "beside steered addresses"
deep.empty A 192.0.2.2
*.wild A 192.0.2.3
m.wild A 192.0.2.4
alias CNAME static
chain CNAME alias
to-wild CNAME x.wild
to-absent CNAME absent
to-steered CNAME failover
*.aliases CNAME x.steered
old DNAME wild
signed NS children
plain NS children
children A ` + childServer + `
large TXT` + strings.Repeat(` "`+strings.Repeat("x", 200)+`"`, 6) + "\n"

// everySteerMode has services whose second site has no IPv6.
const everySteerMode = `
services:
  failover: {names: [failover.shop.example., shop.example., "*.steered.shop.example."], steer: failover, endpoints: ENDPOINTS}
  active: {names: [active.shop.example.], steer: active-active, endpoints: ENDPOINTS}
  weighted: {names: [weighted.shop.example.], steer: weighted, endpoints: ENDPOINTS}
  nearest: {names: [nearest.shop.example.], steer: nearest, endpoints: ENDPOINTS}
  only4: {names: [only4.shop.example., "*.only4.shop.example."], endpoints: [{site: city-b, address: 203.0.113.20}]}
`

const unevenEndpoints = `[{site: city-a, addresses: [203.0.113.10, "2001:db8::10"]}, {site: city-b, address: 203.0.113.20}]`

// signedZone returns the section dns for Zone in shop.zone.
func signedZone(key Key) string {
	return fmt.Sprintf("dns:\n  zones:\n    - {name: %s, file: shop.zone, dnssec: {keys: [%q]}}\n", Zone, key.Name)
}

// The outcomes of a question.
const (
	records  = "records"
	noData   = "NODATA"
	nxDomain = "NXDOMAIN"
	either   = "records or NODATA"
)

type question struct {
	name    string // relative to Zone
	qtype   uint16
	outcome string
}

func (q question) fqdn() string { return strings.TrimPrefix(q.name+"."+Zone, ".") }

// check returns an error if an answer has another outcome.
func (q question) check(answer *dns.Msg) error {
	found := noData
	isAsked := func(rr dns.RR) bool { return rr.Header().Rrtype == q.qtype || q.qtype == dns.TypeANY }
	if answer.Rcode != dns.RcodeSuccess {
		found = dns.RcodeToString[answer.Rcode]
	} else if slices.ContainsFunc(answer.Answer, isAsked) {
		found = records
	}
	if !strings.Contains(q.outcome, found) {
		return fmt.Errorf("found %s, expected %s:\n%s", found, q.outcome, answer)
	}
	return nil
}

var everyKindOfQuestion = []question{
	{"", dns.TypeSOA, records},
	{"", dns.TypeDNSKEY, records},
	{"", dns.TypeCDS, records},
	{"", dns.TypeMX, records},
	{"", dns.TypeA, records},
	{"", dns.TypeTXT, noData},
	{"static", dns.TypeA, records},
	{"static", dns.TypeAAAA, noData},
	{"static", dns.TypeNSEC, records},
	{"large", dns.TypeTXT, records},
	{"absent", dns.TypeA, nxDomain},
	{"zzz", dns.TypeA, nxDomain},
	{"a.b.failover", dns.TypeA, nxDomain},
	{"empty", dns.TypeA, noData},
	{"wild", dns.TypeDS, noData},
	{"a.wild", dns.TypeA, records},
	{"y.z.wild", dns.TypeA, records},
	{"y.z.wild", dns.TypeTXT, noData},
	{"chain", dns.TypeA, records},
	{"chain", dns.TypeTXT, noData},
	{"to-absent", dns.TypeA, nxDomain},
	{"to-wild", dns.TypeA, records},
	{"to-wild", dns.TypeTXT, noData},
	{"to-steered", dns.TypeAAAA, records},
	{"to-steered", dns.TypeHTTPS, noData},
	{"x.aliases", dns.TypeA, records},
	{"m.old", dns.TypeA, records},
	{"x.old", dns.TypeA, records},
	{"x.old", dns.TypeTXT, noData},
	{"signed", dns.TypeDS, records},
	{"plain", dns.TypeDS, noData},
	{"failover", dns.TypeA, records},
	{"failover", dns.TypeTXT, records},
	{"failover", dns.TypeMX, noData},
	{"active", dns.TypeA, records},
	{"nearest", dns.TypeA, records},
	{"x.steered", dns.TypeAAAA, records},
	{"weighted", dns.TypeA, records},
	{"weighted", dns.TypeAAAA, either},
	{"only4", dns.TypeAAAA, noData},
	{"x.only4", dns.TypeAAAA, noData},
	{"only4", dns.TypeANY, records},
}

// startChildren serves a signed and an unsigned zone below Zone. It returns the DS record of the first.
func startChildren(n *Network) string {
	const text = "$TTL 2\n@ SOA children.shop.example. hostmaster 1 3600 600 86400 2\n@ NS children.shop.example.\nwww A 192.0.2.9\n"
	key := n.newKeyFor("signed."+Zone, "ED25519")
	n.Write(map[string]string{"child.zone": text})
	n.MustRun("dnssec-signzone", "-q", "-S", "-z", "-o", "signed."+Zone, "-f", "child.signed", "child.zone")
	n.StartServer(NSD, childServer, fmt.Sprintf(
		"zone:\n  name: signed.%s\n  zonefile: %s/child.signed\nzone:\n  name: plain.%[1]s\n  zonefile: %[2]s/child.zone\n", Zone, n.Dir))
	return key.DS()
}

// validateEveryKind asks a server all kinds of questions through Unbound and with delv.
func validateEveryKind(t *testing.T, n *Network, parent *Parent, key Key, server string) {
	resolver := n.StartResolver(parent, server)
	for _, q := range append(slices.Clone(everyKindOfQuestion), question{"www.signed", dns.TypeA, records}) {
		answer, err := resolver.Validate(q.fqdn(), q.qtype)
		if err == nil {
			err = q.check(answer)
		}
		if err != nil {
			t.Errorf("Unbound at %s: %s %s: %v", server, q.fqdn(), dns.Type(q.qtype), err)
		}
	}
	insecure := question{"www.plain", dns.TypeA, records}
	if answer, err := n.Ask(resolver.Address, insecure.fqdn(), insecure.qtype); err != nil || insecure.check(answer) != nil || answer.AuthenticatedData {
		t.Errorf("Unbound at %s, below an unsigned delegation: %v\n%s", server, err, answer)
	}
	if server != NodeA && !tier.Long() {
		return // a process for each question takes seconds
	}
	for _, q := range everyKindOfQuestion {
		if _, err := n.Delv(server, key, q.fqdn(), q.qtype); err != nil {
			t.Error(err)
		}
	}
}

func TestEveryKindOfAnswerIsValid(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoSystem)
	t.Parallel()
	n := NewNetwork(t)
	key := n.NewKey("ECDSAP256SHA256")
	n.Write(map[string]string{"shop.zone": ZoneFile(1, everyKindOfName+startChildren(n))})
	n.StartCluster(signedZone(key) + strings.ReplaceAll(everySteerMode, "ENDPOINTS", unevenEndpoints))
	parent := n.StartParent(key)
	for _, server := range NodeAddresses() {
		testkit.Eventually(t, n.Answers(server, "failover."+Zone, "203.0.113.10"))
		validateEveryKind(t, n, parent, key, server)
	}
}

// The nodes serve a zone and two of its children. The DS records belong to the parent (RFC 4035 §3.1.4.1).
func TestParentAndChildrenOnOneServer(t *testing.T) {
	tier.System(t)
	t.Parallel()
	n := NewNetwork(t)
	key, childKey := n.NewKey("ECDSAP256SHA256"), n.newKeyFor("signed."+Zone, "ED25519")
	n.Write(map[string]string{
		"shop.zone":  ZoneFile(1, "signed NS ns1\nplain NS ns1\n"+childKey.DS()),
		"child.zone": "$TTL 2\n@ SOA ns1.shop.example. hostmaster 1 3600 600 86400 2\n@ NS ns1.shop.example.\nwww A 192.0.2.9\n",
	})
	n.StartCluster(signedZone(key) +
		fmt.Sprintf("    - {name: signed.%s, file: child.zone, dnssec: {keys: [%q]}}\n", Zone, childKey.Name) +
		fmt.Sprintf("    - {name: plain.%s, file: child.zone}\n", Zone))
	resolver := n.StartResolver(n.StartParent(key))
	for _, q := range []question{
		{"www.signed", dns.TypeA, records},
		{"absent.signed", dns.TypeA, nxDomain},
		{"signed", dns.TypeSOA, records},
		{"signed", dns.TypeDS, records},
		{"plain", dns.TypeDS, noData},
	} {
		answer, err := resolver.Validate(q.fqdn(), q.qtype)
		if err == nil {
			err = q.check(answer)
		}
		if err != nil {
			t.Errorf("%s %s: %v", q.fqdn(), dns.Type(q.qtype), err)
		}
	}
	insecure := question{"www.plain", dns.TypeA, records}
	if answer, err := n.Ask(resolver.Address, insecure.fqdn(), insecure.qtype); err != nil || insecure.check(answer) != nil || answer.AuthenticatedData {
		t.Errorf("in the unsigned child: %v\n%s", err, answer)
	}
}

// TestFailoversBehindAValidator moves a name between a site with IPv6 and a site without. Negative
// answers of the zone may be cached for an hour, but not those of the name.
func TestFailoversBehindAValidator(t *testing.T) {
	tier.Soak(t, 5*time.Minute, tier.AlsoSystem)
	t.Parallel()
	const (
		name = "www." + Zone
		ttl  = time.Second
	)
	n := NewNetwork(t)
	key := n.NewKey("ECDSAP256SHA256")
	n.Write(map[string]string{"shop.zone": "$TTL 3600\n@ SOA ns1 hostmaster 1 3600 600 1209600 3600" + nameServers})
	cluster := n.StartCluster(signedZone(key) + fmt.Sprintf("services:\n  www: {names: [%s], ttl: %v, endpoints: %s}\n", name, ttl, unevenEndpoints))
	resolver := n.StartResolver(n.StartParent(key))
	answered := func(address string) bool {
		return !slices.ContainsFunc(NodeAddresses(), func(node string) bool { return n.Answers(node, name, address)() != nil })
	}
	testkit.Until(t, "all nodes answer", func() bool { return answered("203.0.113.10") })

	pace := time.NewTicker(10 * time.Millisecond)
	defer pace.Stop()
	queries := 0
	// resolve returns the addresses of the name. The NXDOMAIN puts its NSEC record into the cache.
	resolve := func() (addresses []string) {
		for _, q := range []question{{name: fmt.Sprint("www", queries), qtype: dns.TypeA}, {name: "www", qtype: dns.TypeA}, {name: "www", qtype: dns.TypeAAAA}} {
			<-pace.C
			queries++
			answer, err := resolver.Validate(q.fqdn(), q.qtype)
			if err != nil {
				t.Fatal(err)
			}
			for _, rr := range answer.Answer {
				if rr.Header().Rrtype == q.qtype {
					addresses = append(addresses, dns.Field(rr, 1))
				}
			}
		}
		return addresses
	}
	steps := []struct{ order, addresses []string }{
		{[]string{"drain", "site/city-a", "--reason", "test"}, []string{"203.0.113.20"}},
		{[]string{"undrain", "site/city-a", "--return-now", "--reason", "test"}, []string{"203.0.113.10", "2001:db8::10"}},
	}
	failovers := tier.Size(2, 100)
	for i := range failovers {
		step := steps[i%2]
		ordered := make(chan error, 1)
		go func() {
			_, err := cluster.Nodes[0].Run(step.order...)
			ordered <- err
		}()
		for deadline := time.Now().Add(testkit.Timeout); !answered(step.addresses[0]) && time.Now().Before(deadline); {
			resolve()
		}
		// Unbound counts whole seconds, and keeps a record through the second in which it expires.
		for expired := time.Now().Add(ttl + time.Second); time.Now().Before(expired); {
			resolve()
		}
		if err := <-ordered; err != nil {
			t.Fatal(err)
		}
		if found := resolve(); !slices.Equal(found, step.addresses) {
			t.Fatalf("failover %d: found %v after the TTL, expected %v", i+1, found, step.addresses)
		}
	}
	t.Logf("%d failovers, %d secure answers", failovers, queries)
}
