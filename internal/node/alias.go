package node

import (
	"strings"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

// maxAliases is the number of CNAME records that an answer has at most.
const maxAliases = 5

// followAliases follows the CNAME records of this node's zones from a name to a steered name. It
// returns "" if the name is steered itself or leads to no steered name.
func (s nodeState) followAliases(name string) string {
	name = dns.CanonicalName(name)
	if s.revision.Answers[name] != nil {
		return ""
	}
	for range maxAliases {
		name = s.running.alias(name)
		if name == "" || s.revision.Answers[name] != nil {
			return name
		}
	}
	return ""
}

// alias returns the target of the CNAME record of a name, or "".
func (d *deployment) alias(name string) (target string) {
	owner, err := zones.NameToWire(name)
	if err != nil {
		return ""
	}
	for zone := name; zone != ""; _, zone, _ = strings.Cut(zone, ".") {
		z := d.zone(zone)
		if z == nil {
			continue
		}
		if z.served != nil {
			if set, ok := z.served.RRset(owner, dns.TypeCNAME); ok {
				set.Each(func(rdata []byte) bool { target = zones.NameText(rdata); return false })
			}
		}
		return target
	}
	return ""
}
