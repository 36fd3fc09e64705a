package dblog

import (
	"encoding/binary"
	"time"
)

// scanner finds the times of commits, and the records that create tablespaces, in WAL that arrives in pieces. The format
// is that of src/include/access/xlogrecord.h and xlog_internal.h, and the same in PostgreSQL 15 to 18.
type scanner struct {
	next   uint64 // position of the next page
	buffer []byte // the part of it that has arrived

	started bool
	record  []byte  // the beginning of the current record
	missing int     // bytes of it on later pages
	start   uint64  // its position
	patches []patch // see withoutLocation

	each func(record []byte) // receives the beginning of each record; may be nil
}

const (
	pageSize     = 8192
	recordHeader = 24
	// Flags of a page.
	continued  = 1 // the first record began on an earlier page
	longHeader = 2
)

// scan calls found for each commit with the position of its end.
func (s *scanner) scan(data []byte, found func(end uint64, t time.Time)) {
	s.buffer = append(s.buffer, data...)
	for len(s.buffer) >= pageSize {
		s.page(s.buffer[:pageSize], found)
		s.buffer, s.next = s.buffer[pageSize:], s.next+pageSize
	}
}

// finish scans the last page, which is incomplete.
func (s *scanner) finish(found func(end uint64, t time.Time)) {
	s.scan(make([]byte, pageSize-len(s.buffer)), found)
}

// page scans the complete page at the position s.next.
func (s *scanner) page(p []byte, found func(end uint64, t time.Time)) {
	if binary.LittleEndian.Uint16(p) == 0 {
		return
	}
	flags, rest := binary.LittleEndian.Uint16(p[2:]), int(binary.LittleEndian.Uint32(p[16:]))
	at := 24
	if flags&longHeader != 0 {
		at = 40
	}
	header := at
	if flags&continued == 0 {
		s.missing = 0 // the server stopped while it wrote the last record of the page before
	} else if !s.started {
		at += (rest + 7) &^ 7
		if at >= pageSize {
			return
		}
	}
	s.started = true
	for at < pageSize {
		if s.missing == 0 {
			s.missing = int(binary.LittleEndian.Uint32(p[at:]))
			if s.missing == 0 {
				return
			}
			s.record, s.start = s.record[:0], s.next+uint64(at)
		}
		n := min(s.missing, pageSize-at)
		const enough = 1100 // for the longest location of a tablespace
		s.record = append(s.record, p[at:at+min(n, max(0, enough-len(s.record)))]...)
		at, s.missing = (at+n+7)&^7, s.missing-n
		if s.missing == 0 {
			s.relocate(header)
			if s.each != nil {
				s.each(s.record)
			}
			if t, is := commitTime(s.record); is {
				found(s.next+uint64(at), t)
			}
		}
	}
}

// commitTime returns the time of a record, and whether it is a commit.
func commitTime(r []byte) (time.Time, bool) {
	const (
		transactions   = 1 // resource manager
		operation      = 0x70
		commit         = 0x00
		commitPrepared = 0x30
	)
	if len(r) < recordHeader || r[17] != transactions {
		return time.Time{}, false
	}
	isCommit := r[16]&operation == commit || r[16]&operation == commitPrepared
	if !isCommit {
		return time.Time{}, false
	}
	data := mainData(r)
	if len(data) < 8 {
		return time.Time{}, false
	}
	micro := int64(binary.LittleEndian.Uint64(data))
	return time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).Add(time.Duration(micro) * time.Microsecond), true
}

// Resource managers, which own the kinds of records.
const xlogManager, storageManager, originManager = 0, 2, 19

// dataOf returns the main data of a record of one kind, or nil for all other records.
func dataOf(r []byte, manager, operation byte) []byte {
	if len(r) < recordHeader || r[17] != manager || r[16]&0xF0 != operation {
		return nil
	}
	return mainData(r)
}

// mainData returns the data after the headers of a record, or nil if the record refers to blocks.
func mainData(r []byte) []byte {
	for at := recordHeader; at < len(r); {
		switch r[at] {
		case 252: // ID of the top-level transaction
			at += 5
		case 253: // replication origin
			at += 3
		case 254: // long data
			return r[min(at+5, len(r)):]
		case 255: // short data
			return r[min(at+2, len(r)):]
		default:
			return nil
		}
	}
	return nil
}
