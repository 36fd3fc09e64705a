package zones

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
)

// Days are counted in UTC from 1970.
const (
	secondsPerDay = 24 * 60 * 60
	renewalDays   = 7  // each signature is renewed after this time
	validityDays  = 21 // from the day of its renewal
	backdateDays  = 1  // a signature is valid before that day, for validators with a slow clock
)

// MinValidity is the time for which all signatures of a day remain valid after that day.
const MinValidity = (validityDays - renewalDays) * secondsPerDay * time.Second

// Signer signs RRsets of one zone. Signatures depend only on the RRset, the keys and the day, so
// all nodes produce the same. A Signer never changes and is safe for concurrent use.
type Signer struct {
	apex []byte
	keys []*Key
	day  int64
	// since is a day on which all signatures are valid too, or day.
	since int64
}

// NewSigner returns the signer for the day of now. keys must have at least one key, and all must be
// of the same zone. Every key signs the DNSKEY RRset; the first key signs all others.
func NewSigner(keys []*Key, now time.Time) *Signer {
	apex, _ := NameToWire(keys[0].DNSKEY.Hdr.Name) // ReadKey has parsed it
	return &Signer{apex: apex, keys: keys, day: dayOf(now), since: dayOf(now)}
}

// ValidSince returns a signer whose signatures are also valid from an earlier time on. A zero time
// changes nothing.
func (s *Signer) ValidSince(t time.Time) *Signer {
	wider := *s
	if !t.IsZero() {
		wider.since = min(s.day, dayOf(t))
	}
	return &wider
}

// EarliestTime returns the time for Signer.ValidSince, given the last such time. A clock that is
// ahead looks like a downtime, so the last trusted time stays covered until another node confirms
// the clock. The result is zero if no time is needed.
func EarliestTime(last, now time.Time, clock policy.ClockVerdict, confirmed bool) time.Time {
	const backdated = backdateDays * secondsPerDay * time.Second
	switch {
	case confirmed, !clock.Agreed.IsZero():
		return time.Time{}
	case last.IsZero() && now.Sub(clock.Trusted) > backdated:
		return clock.Trusted // zero if the clock is trusted, or never was
	}
	return last
}

// FirstSigningTime returns the time to sign for at a start, before any other node has confirmed the clock.
// trusted is the last time at which the node served with a trusted clock; zero if it never did. If it differs
// from now by up to 13 days, signatures for the earlier of the two are valid at both. A larger
// difference counts as a downtime, or as a clock that was reset.
func FirstSigningTime(trusted, now time.Time) time.Time {
	const covered = MinValidity - 24*time.Hour
	if down := now.Sub(trusted); down < -covered || down > 0 && down <= covered {
		return trusted
	}
	return now
}

// SigningTime returns the time to sign for, given the last such time and the verdict on the clock.
// A wrong day would make the zone bogus, so a doubted clock gives way to the time of the other nodes.
// Without that, it may move on to the next day: a small offset must not let signatures expire. It may
// also return towards its last trusted time, because the node may have started with a wrong clock.
func SigningTime(last, now time.Time, clock policy.ClockVerdict) time.Time {
	switch days := dayOf(now) - dayOf(last); {
	case !clock.Agreed.IsZero():
		return clock.Agreed
	case clock.Doubt == "", days == 1:
		return now
	case clock.Trusted.IsZero(), now.Sub(clock.Trusted).Abs() < last.Sub(clock.Trusted).Abs():
		return now
	}
	return last
}

func dayOf(t time.Time) int64 { return t.Unix() / secondsPerDay }

// Keys returns the keys in the order of the configuration. The slice must not be changed.
func (s *Signer) Keys() []*Key { return s.keys }

// Day returns the day of the signatures, counted in UTC from 1970.
func (s *Signer) Day() int64 { return s.day }

// Expires returns the time until which all signatures are valid.
func (s *Signer) Expires() time.Time {
	return time.Unix((s.day-(renewalDays-1)+validityDays)*secondsPerDay, 0).UTC()
}

// Equal reports whether both have the same keys in the same order, and the same days. Either may be
// nil.
func (s *Signer) Equal(other *Signer) bool {
	if s == nil || other == nil {
		return s == other
	}
	return s.day == other.day && s.since == other.since && slices.EqualFunc(s.keys, other.keys, (*Key).equal)
}

// SignsLike reports whether other, which may be nil, gives an RRset the same signatures as s.
func (s *Signer) SignsLike(other *Signer, owner []byte, typ uint16) bool {
	return other != nil && s.renewed(owner, typ) == other.renewed(owner, typ) &&
		s.firstDay(owner, typ) == other.firstDay(owner, typ) &&
		slices.EqualFunc(s.keysFor(typ), other.keysFor(typ), (*Key).equal)
}

// Sign returns the RRSIG records of an RRset (RFC 4034 §3), whose TTL becomes the original TTL.
func (s *Signer) Sign(set RRset) RRset {
	var rdatas [][]byte
	for _, k := range s.keysFor(set.Type) {
		head := s.appendHead(nil, k, set)
		rdatas = append(rdatas, append(head, k.sign(appendCanonical(slices.Clip(head), set))...))
	}
	return NewRRset(set.Owner, dns.TypeRRSIG, set.TTL, rdatas...)
}

// keysFor returns the keys that sign a type. A parent accepts CDS and CDNSKEY records only from a
// key that its present DS record refers to (RFC 7344 §4.1), which may be any key of the list.
func (s *Signer) keysFor(typ uint16) []*Key {
	if typ == dns.TypeDNSKEY || typ == dns.TypeCDS || typ == dns.TypeCDNSKEY {
		return s.keys
	}
	return s.keys[:1]
}

// renewed returns the last day on which the signatures of an RRset were due. A hash of name and type
// selects the weekday. It must not change between releases, or their nodes would sign differently.
func (s *Signer) renewed(owner []byte, typ uint16) int64 {
	weekday := int64(crc32.ChecksumIEEE(owner)) + int64(typ)
	return s.day - (s.day+weekday)%renewalDays
}

// firstDay returns the day from which the signatures of an RRset are valid.
func (s *Signer) firstDay(owner []byte, typ uint16) int64 {
	return min(s.renewed(owner, typ), s.since) - backdateDays
}

// appendHead appends the rdata of an RRSIG record without the signature (RFC 4034 §3.1).
func (s *Signer) appendHead(b []byte, k *Key, set RRset) []byte {
	labels := uint8(0)
	for i := 0; set.Owner[i] != 0; i += 1 + int(set.Owner[i]) {
		labels++
	}
	if isWildcard(set.Owner) {
		labels--
	}
	day := s.renewed(set.Owner, set.Type)
	b = binary.BigEndian.AppendUint16(b, set.Type)
	b = append(b, k.DNSKEY.Algorithm, labels)
	b = binary.BigEndian.AppendUint32(b, set.TTL)
	b = binary.BigEndian.AppendUint32(b, uint32((day+validityDays)*secondsPerDay))
	b = binary.BigEndian.AppendUint32(b, uint32(s.firstDay(set.Owner, set.Type)*secondsPerDay))
	b = binary.BigEndian.AppendUint16(b, k.tag)
	return append(b, s.apex...)
}

// appendCanonical appends the records in the form that is signed (RFC 4034 §6.2).
func appendCanonical(b []byte, set RRset) []byte {
	for rdata := range set.All() {
		b = append(b, set.Owner...)
		b = binary.BigEndian.AppendUint16(b, set.Type)
		b = binary.BigEndian.AppendUint16(b, dns.ClassINET)
		b = binary.BigEndian.AppendUint32(b, set.TTL)
		b = appendRecord(b, rdata)
	}
	return b
}
