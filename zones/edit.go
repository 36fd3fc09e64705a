package zones

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
)

// edits holds the names of a zone whose records come from entries. Each has a node in the base, so
// the order of the names and all other NSEC records stay the same.
type edits struct {
	base   *Zone
	owners [][]byte        // in canonical order
	nodes  map[string]node // by relative name
	links  map[string]node // of the chain, by absolute name
}

// Base returns the zone that an Editor has made z from, or z itself. Both have the same names, and
// differ only at those of Edited.
func (z *Zone) Base() *Zone {
	if z.edits == nil {
		return z
	}
	return z.edits.base
}

// Edited returns the names whose records may differ from those of Base, in canonical wire form and
// order. They must not be changed.
func (z *Zone) Edited() [][]byte {
	if z.edits == nil {
		return nil
	}
	return z.edits.owners
}

// edited returns the node that replaces a node of the data, or n itself.
func (z *Zone) edited(n node) node {
	if z.edits != nil {
		if other, ok := z.edits.nodes[string(n.rel)]; ok {
			return other
		}
	}
	return n
}

// editedLink returns the node that replaces a node of the chain, or n itself.
func (z *Zone) editedLink(n node) node {
	if z.edits != nil {
		if other, ok := z.edits.links[string(n.rel)]; ok {
			return other
		}
	}
	return n
}

// Editor puts the records of revisions into zones. The zero value is ready for use. It is not safe
// for concurrent use.
type Editor struct {
	last map[*Zone]*edition // by the zone of the caller
}

// edition is a zone with the records of entries.
type edition struct {
	records  changes // at names that the zone has
	restored changes // at names that the file has lost
	base     *Zone   // with restored
	zone     *Zone   // with both
}

// changes has the records of entries for one zone, by relative name.
type changes map[string]policy.Records

func (c changes) equal(other changes) bool { return maps.EqualFunc(c, other, policy.Records.Equal) }

// Apply returns the zones with the records, which are by canonical name. The zones must have their
// steered names and signatures. A zone without records, or with the same as in the last call, keeps
// its pointer.
//
// The cost grows with the number of records. Only an overridden name that the file has lost needs a
// copy of its zone, because it changes the chain of NSEC records.
func (e *Editor) Apply(served []*Zone, records map[string]policy.Records) []*Zone {
	before := e.last
	e.last = sortIntoZones(served, records)
	result := slices.Clone(served)
	for i, z := range served {
		if next := e.last[z]; next != nil {
			next.build(z, before[z])
			result[i] = next.zone
		}
	}
	return result
}

// sortIntoZones returns an edition, without its zones, for each zone that the records change.
func sortIntoZones(served []*Zone, records map[string]policy.Records) map[*Zone]*edition {
	if len(records) == 0 {
		return nil
	}
	byApex := make(map[string]*Zone, len(served))
	for _, z := range served {
		byApex[string(z.apex)] = z
	}
	editions := map[*Zone]*edition{}
	for name, r := range records {
		owner, err := NameToWire(name)
		if err != nil {
			continue // the entry of another node can have any key
		}
		deepest := true
		for apex := owner; len(apex) > 0; apex = apex[1+int(apex[0]):] {
			z := byApex[string(apex)]
			if z == nil {
				continue
			}
			next := cmp.Or(editions[z], &edition{records: changes{}, restored: changes{}})
			if next.add(z, owner, r, deepest) {
				editions[z] = next
			}
			deepest = false
		}
	}
	return editions
}

// add adds the records of a name, and reports whether they concern the zone. deepest is set if no
// other zone is closer to the name.
func (e *edition) add(z *Zone, owner []byte, r policy.Records, deepest bool) bool {
	rel, _ := below(owner, z.apex)
	s, _ := z.spot(rel)
	found := z.Lookup(owner, typeA)
	delegated := found.Kind == DNAME || found.Kind == Delegation && !found.Wildcard
	authoritative := deepest && !delegated

	if _, hasPlaceholder := s.find(dns.TypeTXT); !hasPlaceholder || !authoritative {
		r.Texts = nil
	}
	// Glue follows an override too: resolvers would otherwise keep asking the former address.
	isGlue := !authoritative && hasAddress(s.node)
	if !authoritative && !isGlue || s.flags&FlagSteered != 0 {
		r.Addresses = nil
	}
	switch {
	case r.Addresses == nil && r.Texts == nil:
		return false
	case s.sets == 0, found.Kind == CNAME:
		e.restored[string(rel)] = r
	default:
		e.records[string(rel)] = r
	}
	return true
}

// build makes the zones of the edition. last is the previous edition of z, or nil.
func (e *edition) build(z *Zone, last *edition) {
	if last == nil || !e.restored.equal(last.restored) {
		e.base = z.withRestored(e.restored)
		e.zone = e.base.withEdits(e.records)
		return
	}
	e.base, e.zone = last.base, last.zone
	if !e.records.equal(last.records) {
		e.zone = e.base.withEdits(e.records)
	}
}

// withEdits returns a zone that shares z's data, and has other records at some of its names.
func (z *Zone) withEdits(records changes) *Zone {
	if len(records) == 0 {
		return z
	}
	c := *z
	c.edits = &edits{base: z, nodes: map[string]node{}, links: map[string]node{}}
	for rel, r := range records {
		owner := z.absolute([]byte(rel))
		s, _ := z.spot([]byte(rel))
		sets := withRecords(s.appendSets(nil, owner), owner, r)
		c.edits.owners = append(c.edits.owners, owner)
		c.edits.nodes[rel] = nodeAt(appendNode(nil, s.rel, s.node.flags, sets), 0)
		if z.chain != nil && inChain(s.flags) {
			nsec, _, _ := z.Covering(owner)
			b := chainBuilder{chain: &chain{signer: z.chain.signer, index: newIndex(1)}, ttl: z.negTTL, pace: newPacer(nil)}
			b.add(owner, sets, s.flags, nextName(nsec))
			c.edits.links[string(owner)] = nodeAt(b.data, 0)
		}
	}
	slices.SortFunc(c.edits.owners, CompareNames)
	return &c
}

// withRestored returns a copy of the zone in which overridden names have only their addresses. The
// file has nothing or a CNAME record at these names.
func (z *Zone) withRestored(records changes) *Zone {
	if len(records) == 0 {
		return z
	}
	nodes := map[string][]RRset{}
	for rel, r := range records {
		nodes[rel] = withRecords(nil, z.absolute([]byte(rel)), r)
	}
	c, err := z.withNodes(nodes).WithNames(z.steeredNames()...)
	if err != nil {
		return z // impossible: no new node is a CNAME, a delegation or a DNAME
	}
	if z.chain == nil {
		return c
	}
	return c.Sign(z.chain.signer, z.chain.signatures(newPacer(nil)), Options{})
}

// withRecords returns the RRsets of a name with the records of entries, sorted by type. It modifies
// sets.
func withRecords(sets []RRset, owner []byte, r policy.Records) []RRset {
	addresses := map[uint16][][]byte{}
	for _, a := range r.Addresses {
		typ := uint16(typeAAAA)
		if a.Unmap().Is4() {
			typ = typeA
		}
		addresses[typ] = append(addresses[typ], a.Unmap().AsSlice())
	}
	sets = slices.DeleteFunc(sets, func(s RRset) bool {
		dropsFamily := len(addresses) > 0 && isAddress(s.Type) && !r.KeepOther
		return addresses[s.Type] != nil || dropsFamily
	})
	for typ, rdatas := range addresses {
		sets = append(sets, NewRRset(owner, typ, r.TTL, rdatas...))
	}
	if len(r.Texts) > 0 {
		sets = withTexts(sets, owner, r.Texts...)
	}
	slices.SortFunc(sets, func(a, b RRset) int { return cmp.Compare(a.Type, b.Type) })
	return sets
}

// textTTL is the TTL of TXT records that updates can change, in seconds. A certificate authority
// asks for a value at once, also if its resolver has just seen the name.
const textTTL = 1

// withTexts returns sets with more TXT records, each of one string. It modifies sets, and puts the
// TXT records last.
func withTexts(sets []RRset, owner []byte, texts ...string) []RRset {
	var rdatas [][]byte
	if i := slices.IndexFunc(sets, func(s RRset) bool { return s.Type == dns.TypeTXT }); i >= 0 {
		rdatas = slices.Collect(sets[i].All())
		sets = slices.Delete(sets, i, i+1)
	}
	for _, text := range texts {
		rdatas = append(rdatas, append([]byte{uint8(len(text))}, text...))
	}
	return append(sets, NewRRset(owner, dns.TypeTXT, textTTL, rdatas...))
}

// withNodes returns a copy of the zone's data in which some names, which are relative, have exactly
// the given RRsets. Missing names and their ancestors are added, and must not be below a delegation
// or a DNAME record. The result has no steered names, and is not signed.
func (z *Zone) withNodes(nodes map[string][]RRset) *Zone {
	keys := z.missingKeys(nodes)
	c := *z
	c.overlay, c.chain = nil, nil
	c.data, c.index = make([]byte, 0, len(z.data)+512), newIndex(len(z.index.slots)*4/5+1+len(keys))
	put := func(rel []byte, flags NodeFlags, sets []RRset) {
		flags &^= FlagEmpty
		if len(sets) == 0 {
			flags |= FlagEmpty
		}
		if isWildcard(rel) {
			flags |= FlagWildcard
		}
		c.index.add(rel, uint32(len(c.data)))
		c.data = appendNode(c.data, rel, flags, sets)
	}
	putMissing := func() {
		rel := appendRel(nil, keys[0])
		put(rel, 0, nodes[string(rel)])
		keys = keys[1:]
	}
	var key []byte
	for d := z.data; len(d) > 0; {
		n := nodeAt(d, 0)
		key = appendKey(key[:0], n.rel)
		for len(keys) > 0 && bytes.Compare(keys[0], key) < 0 {
			putMissing()
		}
		rest := n.skip()
		if sets, replaced := nodes[string(n.rel)]; replaced {
			put(n.rel, n.flags, sets)
		} else {
			c.index.add(n.rel, uint32(len(c.data)))
			c.data = append(c.data, d[:len(d)-len(rest)]...)
		}
		d = rest
	}
	for len(keys) > 0 {
		putMissing()
	}
	return &c
}

// missingKeys returns the sort keys of the names and their ancestors that have no node, in order.
func (z *Zone) missingKeys(nodes map[string][]RRset) [][]byte {
	var keys [][]byte
	for name := range nodes {
		for rel := []byte(name); len(rel) > 0; rel = rel[1+int(rel[0]):] {
			if _, exists := z.index.get(z.data, rel); !exists {
				keys = append(keys, appendKey(nil, rel))
			}
		}
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}
