package dnssec

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/miekg/dns"
)

// Key is a pair of key files in the folder of a network.
type Key struct {
	Name   string // relative path without .key or .private, as in the configuration
	DNSKEY *dns.DNSKEY
}

// NewKey creates a key for Zone with dnssec-keygen. The algorithm is ECDSAP256SHA256 or ED25519.
func (n *Network) NewKey(algorithm string) Key {
	n.t.Helper()
	return n.newKeyFor(Zone, algorithm)
}

func (n *Network) newKeyFor(zone, algorithm string) Key {
	n.t.Helper()
	return n.ReadKey(strings.TrimSpace(n.MustRun("dnssec-keygen", "-q", "-f", "KSK", "-a", algorithm, zone)))
}

// ReadKey reads the public half of a key.
func (n *Network) ReadKey(name string) Key {
	n.t.Helper()
	rr, err := dns.NewRR(n.Read(name + ".key"))
	n.must(err)
	return Key{name, rr.(*dns.DNSKEY)}
}

// Read returns the text of a file in Dir.
func (n *Network) Read(name string) string {
	n.t.Helper()
	text, err := os.ReadFile(filepath.Join(n.Dir, name))
	n.must(err)
	return string(text)
}

// Tag returns the key tag.
func (k Key) Tag() uint16 { return k.DNSKEY.KeyTag() }

// DS returns the DS record of the key as a line of a zone file, without a TTL.
func (k Key) DS() string {
	ds := k.DNSKEY.ToDS(dns.SHA256)
	return fmt.Sprintf("%s IN DS %d %d %d %s\n", ds.Hdr.Name, ds.KeyTag, ds.Algorithm, ds.DigestType, ds.Digest)
}

// NewTSIG creates a key for HMAC-SHA256 with tsig-keygen, and returns the name of its file in Dir.
func (n *Network) NewTSIG(name string) string {
	n.t.Helper()
	n.Write(map[string]string{name + ".key": n.MustRun("tsig-keygen", name)})
	return name + ".key"
}
