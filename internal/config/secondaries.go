package config

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones"
	"github.com/scloudstack/pharos/zones/transfer"
)

// secondary is an entry of dns.secondaries.
type secondary struct {
	*transfer.Secondary
	at   *yamlNode
	used bool // a zone lists it
}

func (r *settingsReader) dnsSecondaries(n *yamlNode) {
	r.secondaries = map[string]*secondary{}
	r.eachNamed(n, "secondary", func(name string, v *yamlNode) {
		s := &transfer.Secondary{Name: name}
		ok := r.object(v, "dns.secondaries.NAME",
			optional("addresses", r.distinct(&s.Addresses, "addresses of servers", true, r.secondaryAddress)),
			optional("allow", r.distinct(&s.Allow, "networks of servers", true, r.prefix)),
			optional("tsig_file", r.file(&s.KeyFile)),
		)
		if ok && !v.has("addresses") && !v.has("allow") {
			r.errorf(v, `"addresses" is missing`)
		}
		r.secondaries[name] = &secondary{Secondary: s, at: v}
	})
}

// secondaryAddress reads the address of one name server.
func (r *settingsReader) secondaryAddress(dst *netip.AddrPort) decodeFunc {
	return func(n *yamlNode) {
		r.addrPort(dst, 53)(n)
		if a := dst.Addr(); a.IsValid() && (a.IsUnspecified() || a.IsMulticast() || dst.Port() == 0) {
			r.expected(n, "the address of one server; networks belong in allow")
		}
	}
}

// zoneSecondaries reads the secondaries of a zone, whose name is read first.
func (r *settingsReader) zoneSecondaries(zone *string) decodeFunc {
	return func(n *yamlNode) {
		var names []string
		r.distinct(&names, "names of secondaries", true, func(dst *string) decodeFunc {
			return r.withText(func(v *yamlNode, name string) {
				if r.knows(v, "secondary", name, slices.Sorted(maps.Keys(r.secondaries))) {
					*dst = name
				}
			})
		})(n)
		if r.s.Transfer.Zones == nil {
			r.s.Transfer.Zones = map[string][]*transfer.Secondary{}
		}
		owners := map[netip.AddrPort]string{}
		for _, name := range names {
			s := r.secondaries[name]
			for _, address := range s.Addresses {
				if other, twice := owners[address]; twice {
					r.errorf(n, "%s and %s both have the address %s, expected each server once", other, name, address)
				}
				owners[address] = name
			}
			s.used = true
			r.s.Transfer.Zones[*zone] = append(r.s.Transfer.Zones[*zone], s.Secondary)
		}
	}
}

// setTransfer reads the TSIG keys, if this node answers DNS. An exposed node may lack them, and
// then transfers nothing to their secondaries.
func (r *settingsReader) setTransfer() {
	if !r.s.Transfer.Enabled() || !r.s.Node.Roles.DNS {
		return
	}
	r.s.Transfer.Listen = r.s.DNS.Listen
	for _, s := range r.secondaries {
		if !s.used || s.KeyFile == "" {
			continue
		}
		var err error
		s.Key, err = transfer.ReadKey(s.KeyFile)
		if !r.s.toleratesKeyError(err) {
			r.unusableFile(s.at.get("tsig_file"), err.Error(), "its transfers are refused until it can be used")
		}
	}
}

func (s *Settings) toleratesKeyError(err error) bool {
	return err == nil || s.Node.Exposed && errors.Is(err, fs.ErrNotExist)
}

// Secondaries returns Transfer. It reads the TSIG keys again that could not be used when the
// configuration was loaded, and returns an error for each that still can't.
func (s *Settings) Secondaries() (cfg transfer.Config, missing error) {
	cfg = transfer.Config{Zones: map[string][]*transfer.Secondary{}, Listen: s.Transfer.Listen}
	copies := map[string]*transfer.Secondary{}
	for _, zone := range slices.Sorted(maps.Keys(s.Transfer.Zones)) {
		for _, loaded := range s.Transfer.Zones[zone] {
			c := copies[loaded.Name]
			if c == nil {
				c = new(*loaded)
				copies[c.Name] = c
				missing = errors.Join(missing, s.readMissingKey(c))
			}
			cfg.Zones[zone] = append(cfg.Zones[zone], c)
		}
	}
	return cfg, missing
}

func (s *Settings) readMissingKey(c *transfer.Secondary) (err error) {
	if c.KeyFile != "" && c.Key == nil {
		c.Key, err = transfer.ReadKey(c.KeyFile)
	}
	if s.toleratesKeyError(err) {
		return nil
	}
	return policy.Problems{s.FileProblem("dns.secondaries."+c.Name+".tsig_file", err)}
}

// warnSecondaries reports unused secondaries, and answers that a transfer can't express.
func (r *settingsReader) warnSecondaries() {
	hasWriter := slices.ContainsFunc(r.s.Nodes, func(n Node) bool { return n.Roles.DNS && !n.Exposed })
	for _, s := range r.secondaries {
		if !s.used {
			r.warnf(s.at, "has no effect: no zone lists it in secondaries")
		} else if !hasWriter && len(r.s.Nodes) > 0 {
			r.warnf(s.at, "gets no zone: new serials need a node with the role dns that is not exposed")
		}
	}
	for _, service := range r.s.Policy.Services {
		transferred := slices.ContainsFunc(service.Names, func(name string) bool {
			zone, _ := closestZone(r.zoneSet, name)
			return r.s.Transfer.Zones[zone] != nil
		})
		at := r.serviceNodes[string(service.ID)].get("steer")
		switch {
		case !transferred || at == nil:
		case service.Steer == policy.Weighted:
			r.warnf(at, "secondaries can't apply weights: they answer with the endpoints that have the highest weight")
		case service.Steer == policy.Nearest:
			r.warnf(at, "secondaries can't distinguish clients: they give all the answer for unknown clients")
		}
	}
}

// frequentRefresh is the longest REFRESH time with which a secondary needs no NOTIFY.
const frequentRefresh = time.Minute

// checkNotified warns of the name servers of a zone with steered names that evidently get no NOTIFY.
// The nodes do not ask them for their serial either, so no alarm would tell of their old addresses.
func (s *Settings) checkNotified(z *zones.Zone, loaded map[string]*zones.Zone) []finding {
	secondaries := s.Transfer.Zones[z.Name()]
	if len(secondaries) == 0 || z.Refresh() <= frequentRefresh {
		return nil
	}
	var late []string
	set, _ := z.RRset(z.Apex(), dns.TypeNS)
	for rdata := range set.All() {
		server := zones.NameText(rdata)
		if s.lacksNotify(addressesIn(loaded, server), secondaries) {
			late = append(late, server)
		}
	}
	if len(late) == 0 {
		return nil
	}
	const text = "no NOTIFY goes to %s, so a failover in %s can take %s to arrive there, without an alarm: " +
		"list each secondary in addresses of dns.secondaries, or lower REFRESH in the SOA record to %s"
	return []finding{{s.zonePositions[z.Name()], fmt.Sprintf(text, words.Some(late), z.Name(), words.Exact(z.Refresh()), words.Exact(frequentRefresh))}}
}

// addressesIn returns the addresses that any of the zones has for a name, also as glue.
func addressesIn(loaded map[string]*zones.Zone, name string) (addresses []netip.Addr) {
	for _, z := range loaded {
		addresses = append(addresses, z.Plain(name).Addresses...)
	}
	return addresses
}

// lacksNotify reports whether a name server is no node, and evidently gets no NOTIFY. Its addresses
// are empty if no zone file has any.
func (s *Settings) lacksNotify(addresses []netip.Addr, secondaries []*transfer.Secondary) bool {
	isNode := func(n Node) bool {
		return slices.Contains(addresses, n.Address) || slices.Contains(addresses, n.Listen)
	}
	isServer := func(a netip.AddrPort) bool { return slices.Contains(addresses, a.Addr()) }
	if slices.ContainsFunc(s.Nodes, isNode) || slices.ContainsFunc(s.DNS.Listen, isServer) {
		return false
	}
	var anyNotified, onlyAllowed bool
	for _, secondary := range secondaries {
		if slices.ContainsFunc(secondary.Addresses, isServer) {
			return false
		}
		anyNotified = anyNotified || len(secondary.Addresses) > 0
		onlyAllowed = onlyAllowed || slices.ContainsFunc(addresses, secondary.Allows)
	}
	// Any other server may get the zone from a notified one, as those of a provider do.
	return onlyAllowed || !anyNotified
}
