package dnsserver

import (
	"encoding/binary"
	"slices"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

// soaRecord is the part of a zone's SOA record that changes without the zone. Compiled answers
// refer to it, because the serial is in every negative answer and rises with each failover.
type soaRecord struct {
	serial uint32

	// In a signed zone:
	ttl        uint32
	rdata      []byte
	signatures zones.RRset
}

// serialFromEnd is the place of the serial in an SOA record: four timers follow it.
const serialFromEnd = 20

// setSerial makes all answers of the zone use a serial.
func (z *zoneAnswers) setSerial(serial uint32) {
	if old := z.soa.Load(); old != nil && old.serial == serial {
		return
	}
	soa := &soaRecord{serial: serial}
	if z.signer != nil {
		set := z.zone.SOA()
		soa.ttl, soa.rdata = set.TTL, slices.Concat(slices.Collect(set.Each)...)
		binary.BigEndian.PutUint32(soa.rdata[len(soa.rdata)-serialFromEnd:], serial)
		soa.signatures = z.signer.Sign(zones.NewRRset(z.apex, dns.TypeSOA, soa.ttl, soa.rdata))
	}
	z.soa.Store(soa)
}

// appendSOA appends the SOA record and its signatures, and returns their number.
func (o origin) appendSOA(b []byte, ttl uint32) (_ []byte, records int) {
	soa := o.soa.Load()
	start := len(b)
	b = o.appendName(b, o.apex)
	owner := b[start:]
	b = appendFields(b, dns.TypeSOA, ttl, 0)
	rdataAt, second, timers := len(b), wireNameLen(soa.rdata), len(soa.rdata)-serialFromEnd
	b = o.appendName(b, soa.rdata[:second])
	b = o.appendName(b, soa.rdata[second:timers])
	b = append(b, soa.rdata[timers:]...)
	binary.BigEndian.PutUint16(b[rdataAt-2:], uint16(len(b)-rdataAt))
	return appendSet(b, owner, ttl, &soa.signatures), 1 + soa.signatures.Len()
}

// putSerial writes the zone's serial into the SOA record that b ends with.
func (z *zoneAnswers) putSerial(b []byte) {
	binary.BigEndian.PutUint32(b[len(b)-serialFromEnd:], z.soa.Load().serial)
}

// setSerials gives each zone of the view the serial of the view's data.
func (v *view) setSerials() {
	for _, z := range v.zones {
		if z.zone == nil {
			continue
		}
		serial, ok := v.data.Serials[z.zone.Name()]
		if !ok {
			serial = z.zone.Serial()
		}
		z.setSerial(serial)
	}
}
