package dnssec

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
)

// The addresses of the parent, and of the first resolver of a network.
const (
	ParentAddress   = "10.0.4.1"
	ResolverAddress = "10.0.5.1"
)

// Parent is BIND with the signed zone "example.", which delegates Zone to the nodes. All TTLs are 2 s.
type Parent struct {
	*Server
	key    Key
	serial uint32
}

// StartParent starts the parent with the DS records of some keys.
func (n *Network) StartParent(keys ...Key) *Parent {
	n.t.Helper()
	p := &Parent{
		Server: n.NewServer(BIND, ParentAddress, `zone "example." { type primary; file "example.signed"; };`),
		key:    n.newKeyFor("example.", "ECDSAP256SHA256"),
	}
	var records strings.Builder
	for _, key := range keys {
		records.WriteString(key.DS())
	}
	p.sign(records.String())
	p.Start()
	p.awaitZone()
	return p
}

// SetDS replaces the DS records with those in a text, and waits until the parent answers with them.
func (p *Parent) SetDS(records string) {
	p.network.t.Helper()
	p.sign(records)
	p.network.must(p.Process.Signal(syscall.SIGHUP))
	p.awaitZone()
}

func (p *Parent) sign(records string) {
	p.serial++
	p.Write("example.zone", fmt.Sprintf("$TTL 2\nexample. SOA ns hostmaster %d 3600 600 86400 2\nexample. NS ns\nns A %s%s%s\n",
		p.serial, ParentAddress, nameServers, records))
	p.network.MustRun("dnssec-signzone", "-q", "-S", "-z", "-d", p.Dir, "-o", "example.",
		"-f", filepath.Join(p.Dir, "example.signed"), filepath.Join(p.Dir, "example.zone"))
}

func (p *Parent) awaitZone() {
	p.network.t.Helper()
	testkit.Until(p.network.t, "the parent has loaded its zone", func() bool {
		answer, err := p.network.Ask(p.Address, "example.", dns.TypeSOA)
		return err == nil && len(answer.Answer) > 0 && answer.Answer[0].(*dns.SOA).Serial == p.serial
	})
}

// Resolver is Unbound. It validates, and answers from cached NSEC records (RFC 8198).
type Resolver struct{ *Server }

// StartResolver starts a resolver that trusts the key of the parent. It asks the given servers for
// Zone, or follows the delegation if there are none.
func (n *Network) StartResolver(parent *Parent, servers ...string) Resolver {
	n.t.Helper()
	config := fmt.Sprintf(`  trust-anchor: %q
  trust-anchor-signaling: no
  aggressive-nsec: yes
  val-log-level: 2
stub-zone:
  name: example.
  stub-addr: %s
`, strings.TrimSpace(parent.key.DS()), ParentAddress)
	if len(servers) > 0 {
		config += "stub-zone:\n  name: " + Zone + "\n  stub-addr: " + strings.Join(servers, "\n  stub-addr: ") + "\n"
	}
	n.resolvers++
	return Resolver{n.StartServer(Unbound, fmt.Sprint("10.0.5.", n.resolvers), config)}
}

// Validate returns the answer of the resolver, with an error unless it is secure.
func (r Resolver) Validate(name string, qtype uint16) (*dns.Msg, error) {
	answer, err := r.network.Ask(r.Address, name, qtype)
	if err == nil && !answer.AuthenticatedData {
		err = fmt.Errorf("%s %s is not secure:\n%s", name, dns.Type(qtype), answer)
	}
	return answer, err
}

// Delv asks a server with delv, which trusts a key of Zone. It returns the output, with an error
// unless the answer is fully validated.
func (n *Network) Delv(server string, key Key, name string, qtype uint16) (string, error) {
	k := key.DNSKEY
	anchors := key.Name + ".anchors"
	n.Write(map[string]string{anchors: fmt.Sprintf("trust-anchors { %s static-key %d 3 %d %q; };\n", Zone, k.Flags, k.Algorithm, k.PublicKey)})
	out, err := n.Run("delv", "-4", "@"+server, "-a", anchors, "+root="+Zone, "-q", name, "-t", dns.Type(qtype).String())
	if err == nil && (!strings.Contains(out, "fully validated") || strings.Contains(out, "unsigned answer")) {
		err = fmt.Errorf("delv does not validate %s %s at %s:\n%s", name, dns.Type(qtype), server, out)
	}
	return out, err
}
