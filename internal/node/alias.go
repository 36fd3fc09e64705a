package node

import "github.com/miekg/dns"

// maxAliases is the number of CNAME records that an answer has at most.
const maxAliases = 5

// followAliases follows the CNAME records of this node's zones from a name to a steered name. It
// returns "" if the name is steered or overridden itself, or leads to no steered name.
func (s nodeState) followAliases(name string) string {
	name = dns.CanonicalName(name)
	if s.revision.Answers[name] != nil || s.revision.Records[name].Addresses != nil {
		return ""
	}
	for range maxAliases {
		name = s.running.plainName(name).Alias
		if name == "" || s.revision.Answers[name] != nil {
			return name
		}
		if s.revision.Records[name].Addresses != nil { // its override hides any further alias
			break
		}
	}
	return ""
}
