package update

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones/transfer"
)

// maxChanges limits the records of one update: enough to replace all values of a name.
const maxChanges = 2 * policy.MaxTexts

// authenticate returns the grant of the key that has signed a message. The signer is nil if the
// message has no signature.
func (c Config) authenticate(packet []byte, msg *dns.Msg) (*Grant, *transfer.Signer, error) {
	tsig := msg.IsTsig()
	if tsig == nil {
		return nil, nil, errors.New("it has no TSIG signature")
	}
	signer := transfer.VerifyTSIG(packet, tsig, c.Keys())
	name := dns.CanonicalName(tsig.Hdr.Name)
	switch signer.Fault() {
	case dns.RcodeBadKey:
		return nil, signer, c.unknownKey(name, dns.CanonicalName(tsig.Algorithm))
	case dns.RcodeBadSig:
		return nil, signer, fmt.Errorf("its signature does not match the key %s: compare the secrets", name)
	case dns.RcodeBadTime:
		return nil, signer, errors.New("its signature is too old or too new: compare the clocks")
	}
	i := slices.IndexFunc(c.Grants, func(g Grant) bool { return g.Key == signer.Key() })
	return &c.Grants[i], signer, nil
}

// unknownKey returns the reason why no key has a name and an algorithm.
func (c Config) unknownKey(name, algorithm string) error {
	var unread []string
	for _, g := range c.Grants {
		switch {
		case g.Key == nil:
			unread = append(unread, g.KeyFile)
		case g.Key.Name == name:
			return fmt.Errorf("found the algorithm %s for the key %s, expected %s: set it in the client",
				strings.TrimSuffix(algorithm, "."), name, strings.TrimSuffix(g.Key.Algorithm, "."))
		}
	}
	if len(unread) > 0 {
		return fmt.Errorf("this node has no key with the name %s, and can't read %s", name, words.And(unread))
	}
	return fmt.Errorf("no tsig_file in dns.updates has a key with the name %s", name)
}

// changes returns the changes of a message with one zone, or an error if the grant does not permit
// all of them.
func (g *Grant) changes(msg *dns.Msg) ([]policy.TextChange, error) {
	zone := msg.Question[0]
	switch {
	case zone.Qtype != dns.TypeSOA || zone.Qclass != dns.ClassINET:
		return nil, fmt.Errorf("found %s %s in the zone section, expected IN SOA", dns.Class(zone.Qclass), dns.Type(zone.Qtype))
	case len(msg.Answer) > 0:
		return nil, errors.New("it has prerequisites, which are not supported")
	case len(msg.Ns) == 0 || len(msg.Ns) > maxChanges:
		return nil, fmt.Errorf("found %d changes, expected 1 to %d", len(msg.Ns), maxChanges)
	}
	var list []policy.TextChange
	for _, rr := range msg.Ns {
		c, err := g.change(dns.CanonicalName(zone.Name), rr)
		if err != nil {
			return nil, err
		}
		list = append(list, c)
	}
	return list, nil
}

// change returns the change that a record of the update section stands for (RFC 2136 §2.5).
func (g *Grant) change(zone string, rr dns.RR) (policy.TextChange, error) {
	h := rr.Header()
	c := policy.TextChange{Name: dns.CanonicalName(h.Name)}
	switch ownZone, listed := g.Zones[c.Name]; {
	case !listed:
		return c, fmt.Errorf("found the name %s, expected one in dns.updates.%s.txt: %s", c.Name, g.Name, words.Or(slices.Sorted(maps.Keys(g.Zones))))
	case ownZone != zone:
		return c, fmt.Errorf("found the zone %s for %s, expected %s", zone, c.Name, ownZone)
	case h.Rrtype != dns.TypeTXT:
		return c, fmt.Errorf("found the type %s at %s, expected TXT", dns.Type(h.Rrtype), c.Name)
	}
	switch {
	case h.Class == dns.ClassANY && h.Rdlength == 0:
		c.Action = policy.DeleteTexts
		return c, nil
	case h.Class == dns.ClassINET:
		c.Action = policy.AddText
	case h.Class == dns.ClassNONE:
		c.Action = policy.DeleteText
	default:
		return c, fmt.Errorf("found a record of the class %s at %s, expected IN or NONE", dns.Class(h.Class), c.Name)
	}
	value, ok := textOf(rr)
	if !ok {
		return c, fmt.Errorf("found a TXT record at %s that is not a single string", c.Name)
	}
	c.Value = value
	return c, nil
}

// textOf returns the octets of a TXT record with exactly one string. miekg/dns has them only with
// the escapes of zone files.
func textOf(rr dns.RR) (text string, ok bool) {
	txt, isTXT := rr.(*dns.TXT)
	if !isTXT || len(txt.Txt) != 1 {
		return "", false
	}
	const fields = 1 + 10 + 1 // the root as the owner, type to length, the length of the string
	wire := make([]byte, fields+255)
	n, err := dns.PackRR(&dns.TXT{Hdr: dns.RR_Header{Name: ".", Rrtype: dns.TypeTXT}, Txt: txt.Txt}, wire, 0, nil, false)
	if err != nil || n < fields {
		return "", false
	}
	return string(wire[fields:n]), true
}

// added returns the values that changes add and do not delete again, by name.
func added(changes []policy.TextChange) map[string][]string {
	values := map[string][]string{}
	for _, c := range changes {
		values[c.Name] = slices.DeleteFunc(values[c.Name], func(v string) bool { return v == c.Value || c.Action == policy.DeleteTexts })
		if c.Action == policy.AddText {
			values[c.Name] = append(values[c.Name], c.Value)
		}
	}
	maps.DeleteFunc(values, func(_ string, list []string) bool { return len(list) == 0 })
	return values
}
