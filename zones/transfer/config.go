package transfer

import (
	"net/netip"
	"slices"
)

// Config has the secondaries of all zones.
type Config struct {
	Zones map[string][]*Secondary // by canonical name; only zones with secondaries
	// Listen are the addresses of the DNS server. Secondaries accept NOTIFY only from them.
	Listen []netip.AddrPort
}

// Enabled reports whether a zone has secondaries.
func (c Config) Enabled() bool { return len(c.Zones) > 0 }

// Secondary is a set of servers with the same key, such as those of a DNS provider.
type Secondary struct {
	Name      string
	Addresses []netip.AddrPort // may transfer, and get NOTIFY
	Allow     []netip.Prefix   // may transfer
	KeyFile   string           // "" if requests need no signature
	Key       *Key             // of KeyFile; nil if that was not read, so that all requests are refused
}

// has reports whether an address is one of Addresses.
func (s *Secondary) has(a netip.Addr) bool {
	return slices.ContainsFunc(s.Addresses, func(own netip.AddrPort) bool { return own.Addr() == a })
}

// Allows reports whether an address may transfer, if it has the key.
func (s *Secondary) Allows(a netip.Addr) bool {
	return s.has(a) || slices.ContainsFunc(s.Allow, func(p netip.Prefix) bool { return p.Contains(a) })
}

// accepts reports whether a request with a key may transfer. The key is nil if it is not signed.
func (s *Secondary) accepts(key *Key) bool {
	return s.KeyFile == "" || s.Key != nil && key != nil && *s.Key == *key
}
