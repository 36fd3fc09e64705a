package dnsserver

import (
	"bytes"
	"hash/crc32"
	"slices"

	"github.com/scloudstack/pharos/zones"
)

// dependency records that the answers of an entry may have records of another name: the end of a
// CNAME chain, or a host in the additional section.
type dependency struct {
	name  uint32 // checksum of the other name; a collision only compiles an entry without need
	place uint32 // of the entry, in the table without signatures
}

// noteUse records that the present entry depends on a name.
func (c *compiler) noteUse(name []byte) {
	if bytes.HasSuffix(name, c.z.apex) {
		c.used = append(c.used, crc32.ChecksumIEEE(name))
	}
}

// keepDependencies stores the names that the entry at a place depends on.
func (c *compiler) keepDependencies(place uint32) {
	slices.Sort(c.used)
	for _, name := range slices.Compact(c.used) {
		c.z.dependencies = append(c.z.dependencies, dependency{name, place})
	}
	c.used = c.used[:0]
}

// withEdits returns the compiled form of a zone whose base is that of z. It compiles only the edited
// names and the names that depend on them, and shares all other entries.
func (z *zoneAnswers) withEdits(zone *zones.Zone, yield func()) *zoneAnswers {
	base := z.base
	c := newCompiler(zone)
	c.z.base = base
	owners := base.affectedBy(zone.Edited())
	c.z.table = base.table.fork()
	c.replaceEntries(owners, yield)
	if base.signer != nil {
		c.dnssec = true
		c.z.signed = base.signed.fork()
		c.replaceEntries(owners, yield)
	}
	c.z.steered, c.z.loose = base.steered, base.loose // edits change no CNAME and no steered name
	return c.z
}

// affectedBy returns the edited names and the names whose answers depend on them.
func (z *zoneAnswers) affectedBy(edited [][]byte) [][]byte {
	changed := map[uint32]bool{}
	for _, owner := range edited {
		changed[crc32.ChecksumIEEE(owner)] = true
	}
	owners := slices.Clone(edited)
	for _, d := range z.dependencies {
		if changed[d.name] {
			owners = append(owners, slices.Concat(z.table.at(d.place).name(), z.apex))
		}
	}
	slices.SortFunc(owners, bytes.Compare)
	return slices.CompactFunc(owners, bytes.Equal)
}

// replaceEntries compiles names again, with signatures if c.dnssec is set.
func (c *compiler) replaceEntries(owners [][]byte, yield func()) {
	for _, owner := range owners {
		sets, flags := c.z.zone.RRsets(owner)
		if hasEntry(flags) {
			c.node(owner, sets, flags)
			c.z.answers(c.dnssec).replace(c.name.hash[0], c.buf)
		}
		yield()
	}
}

// in returns a steered name for an edition of its zone. A copy shares the records of s.
func (s *steered) in(zone *zoneAnswers) *steered {
	if s.zone == zone {
		return s
	}
	c := *s
	c.zone = zone
	// A pointer into s would keep the former edition in memory.
	if len(c.choices) == 1 {
		c.choices = c.only[:]
	}
	c.gather()
	return &c
}

// in returns the specials for other editions of the same zones. Edits change no CNAME and no
// steered name, so nothing is composed or signed again.
func (x *specials) in(editions []*zoneAnswers) *specials {
	byBase := make(map[*zoneAnswers]*zoneAnswers, len(editions))
	for _, z := range editions {
		byBase[z.base] = z
	}
	next := *x
	next.entries = slices.Clone(x.entries)
	for i, e := range x.entries {
		if e.zone != nil {
			next.entries[i].zone = byBase[e.zone.base]
		}
	}
	next.hidden = make(map[hiddenName]*signedSet, len(x.hidden))
	for name, nsec := range x.hidden {
		next.hidden[hiddenName{byBase[name.zone.base], name.wire}] = nsec
	}
	return &next
}

// sameBase reports whether two zones differ at most in the records of entries.
func sameBase(a, b *zones.Zone) bool { return a.Base() == b.Base() }
