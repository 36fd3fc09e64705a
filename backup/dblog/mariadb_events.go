package dblog

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"regexp"
)

// The format of a binary log: https://mariadb.com/kb/en/2-binlog-event-header/
const (
	binlogMagic = "\xfebin"
	eventHeader = 19

	queryEvent           = 2
	stopEvent            = 3
	rotateEvent          = 4
	formatEvent          = 15
	xidEvent             = 16
	loadEvent            = 18
	checkpointEvent      = 161
	gtidEvent            = 162
	gtidListEvent        = 163
	encryptionEvent      = 164
	compressedQueryEvent = 165

	standaloneOrDDL = 1 | 32 // flags of a gtidEvent
)

// eventScanner checks the copy of a file of the log while it grows. If the disk is full for a moment, mariadb-binlog leaves
// out bytes and continues.
type eventScanner struct {
	end       uint64 // of the last whole event
	closed    bool   // that event ends the file
	checksums bool
	rowsOnly  bool // the current transaction changes no definitions
}

// scan checks the new events of a file, and reports whether one after an offset changes rows by a statement.
func (s *eventScanner) scan(path string, after uint64) (statements bool, _ error) {
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return false, err
	}
	start, size := max(s.end, uint64(len(binlogMagic))), uint64(info.Size())
	r := bufio.NewReaderSize(io.NewSectionReader(f, int64(start), info.Size()), 128<<10)
	for ; start+eventHeader <= size; start = s.end {
		header, err := r.Peek(eventHeader)
		if err != nil {
			return false, err
		}
		length, next := binary.LittleEndian.Uint32(header[9:]), binary.LittleEndian.Uint32(header[13:])
		end := start + uint64(length)
		intact := length >= eventHeader && (next == uint32(end) || next == 0) // since 11.4, most events have 0
		if intact && end > size {
			break
		}
		if intact {
			head, _ := r.Peek(min(int(length), r.Size())) // checksumMatches finds an error too
			byStatement := len(head) >= eventHeader && s.note(head)
			statements = statements || byStatement && end > after
			intact = s.checksumMatches(r, length)
		}
		if !intact {
			return false, fmt.Errorf("%s is damaged at byte %d: check the free space of its disk", path, start)
		}
		s.end = end
	}
	return statements, nil
}

var transactionControl = regexp.MustCompile(`^(?i:BEGIN|COMMIT|ROLLBACK|SAVEPOINT|XA |#)`)

// note reads the beginning of an event, and reports whether it changes rows by a statement.
func (s *eventScanner) note(event []byte) bool {
	kind, body := event[4], event[eventHeader:]
	s.closed = kind == rotateEvent || kind == stopEvent
	switch {
	case kind == formatEvent && len(body) >= 5:
		s.checksums = body[len(body)-5] == 1
	case kind == gtidEvent && len(body) >= 13:
		s.rowsOnly = body[12]&standaloneOrDDL == 0
	case kind == queryEvent && len(body) >= 13:
		text := 13 + int(binary.LittleEndian.Uint16(body[11:])) + int(body[8]) + 1 // after the variables and the database
		return s.rowsOnly && text < len(body) && !transactionControl.Match(body[text:])
	case kind == loadEvent, kind == compressedQueryEvent:
		return s.rowsOnly
	}
	return false
}

// checksumMatches reads an event. The server changes flags of the first events without their checksums.
func (s *eventScanner) checksumMatches(r *bufio.Reader, length uint32) bool {
	header, err := r.Peek(eventHeader)
	if err != nil {
		return false
	}
	unchecked := !s.checksums || header[4] == formatEvent || header[4] == encryptionEvent
	var sum uint32
	for rest := int(length) - crc32.Size; rest > 0 && err == nil; {
		var part []byte
		part, err = r.Peek(min(rest, r.Size()))
		sum, rest = crc32.Update(sum, crc32.IEEETable, part), rest-len(part)
		_, _ = r.Discard(len(part))
	}
	var found [crc32.Size]byte
	_, err = io.ReadFull(r, found[:])
	return err == nil && (unchecked || bytes.Equal(found[:], binary.LittleEndian.AppendUint32(nil, sum)))
}
