package dblog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
)

// patch replaces one byte of the WAL.
type patch struct {
	position uint64
	value    byte
}

// withoutLocation returns a record that creates a tablespace with an empty location, or nil for all other records.
//
// The original record makes the restored server use the directory of the live server, and overwrite its files. With an empty
// location, PostgreSQL 15 and later create the tablespace inside of the data directory.
func withoutLocation(record []byte) []byte {
	const (
		tablespaces = 5 // resource manager
		create      = 0x00
		oidSize     = 4
	)
	location := dataOf(record, tablespaces, create)
	if len(location) <= oidSize || binary.LittleEndian.Uint32(record[checksumAt:]) != checksum(record) {
		return nil // it is incomplete, so the server does not replay it
	}
	changed := bytes.Clone(record)
	changed[len(record)-len(location)+oidSize] = 0
	binary.LittleEndian.PutUint32(changed[checksumAt:], checksum(changed))
	return changed
}

// checksumAt is the offset of the checksum in a record.
const checksumAt = 20

func checksum(record []byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	return crc32.Update(crc32.Checksum(record[recordHeader:], table), table, record[:checksumAt])
}

// relocate notes the patches for the current record if it creates a tablespace. header is the size of the header of the
// page on which it ends. Such a record is shorter than a page.
func (s *scanner) relocate(header int) {
	for i, value := range withoutLocation(s.record) {
		position := s.start + uint64(i)
		if position/pageSize != s.start/pageSize {
			position += uint64(header)
		}
		if value != s.record[i] {
			s.patches = append(s.patches, patch{position, value})
		}
	}
}

// applyPatches changes the segments of the current timeline. Its first segment repeats the end of the former timeline, so
// earlier patches are applied again.
func (s *segments) applyPatches() error {
	s.patches = append(s.patches, s.scanner.patches...)
	for _, p := range s.patches {
		f, err := s.root.OpenFile(s.segmentName(p.position), os.O_WRONLY, 0)
		if errors.Is(err, fs.ErrNotExist) {
			continue // only a former timeline has this segment
		}
		if err != nil {
			return err
		}
		_, err = f.WriteAt([]byte{p.value}, int64(p.position%Segment))
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}
