package dnsserver

import "encoding/binary"

// soaRecord is the part of a zone's SOA record that changes without the zone. Compiled answers
// refer to it, because the serial is in every negative answer and rises with each failover.
type soaRecord struct {
	serial uint32
}

// serialFromEnd is the place of the serial in an SOA record: four timers follow it.
const serialFromEnd = 20

// setSerial makes all answers of the zone use a serial.
func (z *zoneAnswers) setSerial(serial uint32) {
	if old := z.soa.Load(); old == nil || old.serial != serial {
		z.soa.Store(&soaRecord{serial: serial})
	}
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
