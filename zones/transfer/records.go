package transfer

import (
	"encoding/binary"
	"iter"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

// records is a sequence of resource records in uncompressed wire form (RFC 1035 §4.1.3).
type records []byte

// add appends the records of a set.
func (r records) add(owner []byte, set zones.RRset) records {
	for rdata := range set.All() {
		r = binary.BigEndian.AppendUint16(append(r, owner...), set.Type)
		r = binary.BigEndian.AppendUint16(r, dns.ClassINET)
		r = appendSized(binary.BigEndian.AppendUint32(r, set.TTL), rdata)
	}
	return r
}

// appendSized appends the length of data in two octets, and data.
func appendSized(b, data []byte) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(data))), data...)
}

// split returns the first record and all others. r must not be empty.
func (r records) split() (first, rest records) {
	n := 0
	for r[n] != 0 {
		n += 1 + int(r[n])
	}
	n += 1 + 10
	n += int(binary.BigEndian.Uint16(r[n-2:]))
	return r[:n:n], r[n:]
}

// all returns each record.
func (r records) all() iter.Seq[records] {
	return func(yield func(records) bool) {
		for rest := r; len(rest) > 0; {
			var first records
			if first, rest = rest.split(); !yield(first) {
				return
			}
		}
	}
}

// addMissing appends the records of from that are not in other.
func (r records) addMissing(from, other records) records {
	present := map[string]bool{}
	for record := range other.all() {
		present[string(record)] = true
	}
	for record := range from.all() {
		if !present[string(record)] {
			r = append(r, record...)
		}
	}
	return r
}
