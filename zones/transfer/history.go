package transfer

import (
	"bytes"
	"iter"
	"slices"

	"github.com/scloudstack/pharos/zones"
)

const (
	maxDifferences = 100
	// maxHistory bounds the octets of a zone's differences. The newest one may exceed it.
	maxHistory = 64 << 20
)

// version is a content with its serial, and the differences that lead to it. It is immutable.
type version struct {
	content *Content
	serial  uint32
	soa     records       // the SOA record, then its signature
	history []*difference // the oldest first, without gaps
	// reused is set if secondaries may have other records under this serial, after a lost disk.
	// An IXFR from there would leave them with wrong records.
	reused bool
}

// difference is one step of an IXFR, ready to send: the old SOA record, the deleted records, the
// new SOA record and the added records (RFC 1995 §4).
type difference struct {
	from    uint32
	records records
}

// nextVersion returns the version after last, which is nil for the first one.
func nextVersion(last *version, c *Content, serial uint32) *version {
	if last != nil && last.serial == serial && last.content.digest == c.digest {
		same := *last
		same.content = c // releases the previous zone
		return &same
	}
	v := &version{content: c, serial: serial, soa: soaRecords(c.zone, serial)}
	switch {
	case last == nil:
	case !zones.HigherSerial(serial, last.serial):
		v.reused = true
	case !last.reused:
		deleted, added := compare(last.content, c)
		step := &difference{last.serial, slices.Concat(last.soa, deleted, v.soa, added)}
		v.history = newest(append(slices.Clip(last.history), step))
	}
	return v
}

// newest returns the end of a history that fits the limits.
func newest(history []*difference) []*difference {
	first := len(history) - 1
	size := len(history[first].records)
	for first > 0 && len(history)-first < maxDifferences {
		if size += len(history[first-1].records); size > maxHistory {
			break
		}
		first--
	}
	return slices.Clone(history[first:])
}

// compare returns the records that turn one content into another, without the SOA record.
func compare(from, to *Content) (deleted, added records) {
	change := func(before, after records) {
		if !bytes.Equal(before, after) {
			deleted, added = deleted.addMissing(before, after), added.addMissing(after, before)
		}
	}
	if from.zone.Base() == to.zone.Base() {
		edited := slices.Concat(from.zone.Edited(), to.zone.Edited())
		slices.SortFunc(edited, zones.CompareNames)
		for _, owner := range slices.CompactFunc(edited, bytes.Equal) {
			change(staticAt(from.zone, owner), staticAt(to.zone, owner))
		}
		for i, name := range to.steered {
			if name != from.steered[i] {
				change(from.steered[i].records(), name.records())
			}
		}
		return deleted, added
	}
	next, stop := iter.Pull2(from.names)
	defer stop()
	oldOwner, before, more := next()
	for owner, after := range to.names {
		for ; more && zones.CompareNames(oldOwner, owner) < 0; oldOwner, before, more = next() {
			change(before, nil)
		}
		if more && bytes.Equal(oldOwner, owner) {
			change(before, after)
			oldOwner, before, more = next()
		} else {
			change(nil, after)
		}
	}
	for ; more; _, before, more = next() {
		change(before, nil)
	}
	return deleted, added
}

// full returns the records of an AXFR. Each value is valid until the next one.
func (v *version) full(yield func(records) bool) {
	if !yield(v.soa) {
		return
	}
	for _, r := range v.content.names {
		if !yield(r) {
			return
		}
	}
	yield(v.bareSOA())
}

// since returns the records of an IXFR from an older serial: those of an AXFR if the history
// does not have it.
func (v *version) since(serial uint32) iter.Seq[records] {
	first := slices.IndexFunc(v.history, func(d *difference) bool { return d.from == serial })
	if first < 0 {
		return v.full
	}
	all := []records{v.bareSOA()}
	for _, d := range v.history[first:] {
		all = append(all, d.records)
	}
	return slices.Values(append(all, v.bareSOA()))
}

// bareSOA returns the SOA record without its signature.
func (v *version) bareSOA() records {
	soa, _ := v.soa.split()
	return soa
}
