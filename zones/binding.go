package zones

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// Binding is an HTTPS or SVCB record (RFC 9460). Its names are canonical, in presentation form.
type Binding struct {
	Owner string
	Type  string
	// Target is the name whose addresses clients use. It is Owner if the record has the target ".".
	Target string
	// Hints reports that the record has addresses of Target, which clients may use instead (section 7.3).
	Hints bool
}

// Bindings returns the HTTPS and SVCB records of the zone's file, by their targets. The caller must not change them.
func (z *Zone) Bindings() []Binding { return z.bindings }

// HintFor returns a record that has address hints for a canonical name.
func (z *Zone) HintFor(name string) (_ Binding, found bool) {
	i, _ := slices.BinarySearchFunc(z.bindings, Binding{Target: name}, compareTargets)
	for ; i < len(z.bindings) && z.bindings[i].Target == name; i++ {
		if z.bindings[i].Hints {
			return z.bindings[i], true
		}
	}
	return Binding{}, false
}

func compareTargets(a, b Binding) int { return strings.Compare(a.Target, b.Target) }

// noteBinding adds a record to Bindings if it has such a type. Its data has a priority, an uncompressed name and the
// parameters (section 2.2).
func (z *Zone) noteBinding(owner []byte, typ uint16, rdata []byte) {
	if typ != dns.TypeHTTPS && typ != dns.TypeSVCB {
		return
	}
	target, end, err := dns.UnpackDomainName(rdata, 2)
	if err != nil {
		return // the generic form allows any data
	}
	b := Binding{Owner: NameText(owner), Type: dns.TypeToString[typ], Target: dns.CanonicalName(target), Hints: hasAddressHint(rdata[end:])}
	if b.Target == "." {
		b.Target = b.Owner
	}
	z.bindings = append(z.bindings, b)
}

// isAliasWithParameters reports whether the data of a record has the priority 0, and more than a target.
func isAliasWithParameters(rdata []byte) bool {
	_, end, err := dns.UnpackDomainName(rdata, 2)
	return err == nil && binary.BigEndian.Uint16(rdata) == 0 && end < len(rdata)
}

// hasAddressHint reports whether the parameters of a record have ipv4hint or ipv6hint.
func hasAddressHint(parameters []byte) bool {
	for len(parameters) >= 4 {
		key := dns.SVCBKey(binary.BigEndian.Uint16(parameters))
		if key == dns.SVCB_IPV4HINT || key == dns.SVCB_IPV6HINT {
			return true
		}
		size := 4 + int(binary.BigEndian.Uint16(parameters[2:]))
		parameters = parameters[min(len(parameters), size):]
	}
	return false
}
