package zones

import (
	"bytes"
	"encoding/binary"
	"iter"
	"slices"
	"time"
)

// Spec is a configured zone.
type Spec struct {
	Name string `json:"name"` // canonical: lower case, with the final dot
	File string `json:"file"` // the master file; a relative path starts at the working directory

	KeyFiles []string `json:"key_files,omitempty"` // of the DNSSEC keys, as in Key.File; none: the zone is not signed
	Keys     []*Key   `json:"-"`                   // read from KeyFiles; nil on nodes that do not sign
	KeyErr   error    `json:"-"`                   // why Keys is nil on a node that must sign; the zone is not served then
}

// Signed reports whether the zone is configured with DNSSEC.
func (s Spec) Signed() bool { return len(s.KeyFiles) > 0 }

// Options returns the options for parsing the zone. yield may be nil.
func (s Spec) Options(yield func()) Options {
	opt := Options{Yield: yield, Signed: s.Signed()}
	if len(s.Keys) > 0 {
		opt.Algorithm = s.Keys[0].DNSKEY.Algorithm
	}
	return opt
}

// Zone is an immutable, checked zone. It keeps its nodes in canonical order (RFC 4034 §6.1) in a
// single byte array, with a hash table of offsets. The garbage collector has no pointers to scan.
//
// Owner names, and the names inside the rdata of the types that RFC 4034 §6.2
// lists, are in lower case; RRsets are in canonical order, without duplicates.
type Zone struct {
	name     string
	apex     []byte // wire form, lower case
	data     []byte // the nodes; see node.go
	index    index
	records  int
	serial   uint32
	negTTL   uint32
	digest   [32]byte
	bindings []Binding // sorted by their targets
	overlay  *overlay  // nil: no steered names
	chain    *chain    // nil: not signed
	edits    *edits    // nil: no records from entries
	cut      bool      // a file of the zone does not end with a newline
}

// Name returns the zone's name in canonical presentation form: "shop.example.".
func (z *Zone) Name() string { return z.name }

// Apex returns the zone's name in canonical wire form. It must not be changed.
func (z *Zone) Apex() []byte { return z.apex }

// Serial returns the serial of the SOA record.
func (z *Zone) Serial() uint32 { return z.serial }

// HigherSerial reports whether serial a is higher than b (RFC 1982 §3.2). Of two serials that are 2³¹
// apart, neither is higher.
func HigherSerial(a, b uint32) bool { return int32(a-b) > 0 }

// Records returns the number of resource records, without steered addresses.
func (z *Zone) Records() int { return z.records }

// Digest returns the SHA-256 of the zone's records in canonical form and order (as
// RFC 8976 §3.3.1, without its exceptions). Files that differ only in how they
// are written (comments, order, letter case, TTL units) have the same digest.
// Steered names are not part of it.
func (z *Zone) Digest() [32]byte { return z.digest }

// NegativeTTL returns how long a negative answer may be cached: the lesser of the
// SOA record's TTL and its MINIMUM field (RFC 2308 §5), in seconds.
func (z *Zone) NegativeTTL() uint32 { return z.negTTL }

// SOA returns the zone's SOA record, with its own TTL.
func (z *Zone) SOA() RRset {
	s, _ := z.RRset(z.apex, typeSOA)
	return s
}

// Refresh returns the field REFRESH of the SOA record: how often a secondary asks for the serial.
func (z *Zone) Refresh() time.Duration {
	soa := z.SOA().data
	return time.Duration(binary.BigEndian.Uint32(soa[len(soa)-16:])) * time.Second // RETRY, EXPIRE and MINIMUM follow
}

// Expire returns the field EXPIRE of the SOA record: how long a secondary answers without its primary.
func (z *Zone) Expire() time.Duration {
	soa := z.SOA().data
	return time.Duration(binary.BigEndian.Uint32(soa[len(soa)-8:])) * time.Second // MINIMUM follows
}

// NodeFlags is the kind of an owner name.
type NodeFlags uint8

const (
	FlagApex       NodeFlags = 1 << iota // the zone's own name
	FlagDelegation                       // NS below the apex: the top of a zone cut
	FlagBelowCut                         // below a delegation: glue, or occluded data
	FlagHasDNAME                         // owns a DNAME record: names below it are redirected (RFC 6672)
	FlagBelowDNAME                       // below a node with a DNAME record: occluded
	FlagWildcard                         // the first label is an asterisk (RFC 4592)
	FlagEmpty                            // an empty non-terminal (RFC 4592 §2.2.2): neither records nor steering
	FlagSteered                          // a name of WithNames: A and AAAA come from steering
)

// RRset is a set of records with the same owner and type. It is a read-only view into a Zone.
type RRset struct {
	Owner []byte // canonical wire form; Lookup and Zone.RRset return the queried name or a suffix of it
	Type  uint16
	TTL   uint32 // seconds
	count int
	data  []byte // count times: length in two octets, rdata
}

// NewRRset returns an RRset with copies of these rdatas, in canonical order and without duplicates.
// The owner and the rdatas must be in canonical wire form.
func NewRRset(owner []byte, typ uint16, ttl uint32, rdatas ...[]byte) RRset {
	rdatas = slices.CompactFunc(slices.SortedFunc(slices.Values(rdatas), bytes.Compare), bytes.Equal)
	s := RRset{Owner: owner, Type: typ, TTL: ttl, count: len(rdatas)}
	for _, rdata := range rdatas {
		s.data = appendRecord(s.data, rdata)
	}
	return s
}

// Len returns the number of records.
func (s RRset) Len() int { return s.count }

// Each calls f with the rdata of each record in uncompressed wire form, in
// canonical order, until f returns false.
func (s RRset) Each(f func(rdata []byte) bool) {
	for d := s.data; len(d) > 0; {
		n := 2 + int(d[0])<<8 + int(d[1])
		if !f(d[2:n:n]) {
			return
		}
		d = d[n:]
	}
}

// All returns an iterator over the arguments of Each.
func (s RRset) All() iter.Seq[[]byte] { return s.Each }
