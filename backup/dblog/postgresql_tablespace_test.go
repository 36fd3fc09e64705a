package dblog

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
	"time"
)

// TestTablespaceAcrossPages splits a record that creates a tablespace at each possible offset.
func TestTablespaceAcrossPages(t *testing.T) {
	const header = 24 // of a page
	create := func(location string) []byte {
		r := slices.Concat(make([]byte, recordHeader), []byte{255, byte(4 + len(location)), 1, 2, 3, 4}, []byte(location))
		r[0], r[17] = byte(len(r)), 5
		binary.LittleEndian.PutUint32(r[checksumAt:], checksum(r))
		return r
	}
	pages := func(record []byte, first int) []byte { // the first page has so many bytes of the record
		wal := make([]byte, 2*pageSize)
		binary.LittleEndian.PutUint16(wal, 0xD110)
		binary.LittleEndian.PutUint32(wal[header:], uint32(pageSize-header-first)) // another record
		rest := record[copy(wal[pageSize-first:pageSize], record):]
		binary.LittleEndian.PutUint32(wal[pageSize:], 0xD110|continued<<16)
		copy(wal[pageSize+header:], rest)
		return wal
	}
	for first := 8; first <= 48; first += 8 {
		wal := pages(create("/srv/tablespace\x00"), first)
		s := scanner{next: Segment}
		s.scan(wal, func(uint64, time.Time) {})
		for _, p := range s.patches {
			wal[p.position-Segment] = p.value
		}
		if !bytes.Equal(wal, pages(create("\x00srv/tablespace\x00"), first)) {
			t.Errorf("%d bytes on the first page: found the patches %v, want an empty location and its checksum", first, s.patches)
		}
	}
}
