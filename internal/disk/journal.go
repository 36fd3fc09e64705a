package disk

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/scloudstack/pharos/safeguard/atomicfile"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// A journal is a file of keys and values, to which changes are appended (ADR 30). Each byte has a
// checksum (CRC-32C), which is verified before the byte is used. Numbers are big endian.
//
//	header  "pharos\n" · format (1) · length of the journal (8) · checksum (4)
//	record  length of the key (4) · length of the value (4) · checksum of the key (4) ·
//	        checksum of the value (4) · checksum of these fields (4) · key · value
//
// The last record of a key counts; an empty value deletes the key. A write appends its records and
// then stores the new length in the header. Bytes after that length are an interrupted write.
const (
	journalMagic  = "pharos\n"
	journalFormat = 1
	headerSize    = 20
	recordHead    = 20

	// mostGarbage is the size of replaced records that never causes a compaction.
	mostGarbage = 1 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errCorrupt is the error of a damaged database.
var errCorrupt = errors.New("the file is damaged")

// errNewer is the error of a database from a later release. It is not replaced: after an
// accidental downgrade its orders are still needed.
var errNewer = errors.New("the file was written by a later release: install that release again")

// journal is an open journal. Only the goroutine of Disk.Run uses it.
type journal struct {
	path      string
	file      *os.File
	length    int64
	compactAt int64 // the length from which a new file is worthwhile
}

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

func withChecksum(b []byte) []byte { return binary.BigEndian.AppendUint32(b, checksum(b)) }

func hasChecksum(b []byte) bool {
	return checksum(b[:len(b)-4]) == binary.BigEndian.Uint32(b[len(b)-4:])
}

func header(length int64) []byte {
	return withChecksum(binary.BigEndian.AppendUint64(append([]byte(journalMagic), journalFormat), uint64(length)))
}

// records are the encoded records of one write.
type records []byte

func (r *records) put(key string, value []byte) {
	head := make([]byte, 0, recordHead)
	for _, field := range []uint32{uint32(len(key)), uint32(len(value)), checksum([]byte(key)), checksum(value)} {
		head = binary.BigEndian.AppendUint32(head, field)
	}
	*r = append(append(append(*r, withChecksum(head)...), key...), value...)
}

// openJournal opens a journal with os.O_RDONLY or os.O_RDWR, and returns its values. A damaged value
// is nil. Any other damage is errCorrupt, because it is not known which key it affects.
func openJournal(path string, flag int) (*journal, map[string][]byte, error) {
	f, err := bounded.Open(path, flag, 0)
	if err != nil {
		return nil, nil, err
	}
	j := &journal{path: path, file: f}
	values, err := j.read()
	if err != nil {
		j.close()
		if _, system := errors.AsType[syscall.Errno](err); !system && !errors.Is(err, errNewer) {
			err = fmt.Errorf("%w: %w", errCorrupt, err)
		}
		return nil, nil, fmt.Errorf("open %s: %w", path, err)
	}
	live := 0
	for key, value := range values {
		live += recordHead + len(key) + len(value)
	}
	j.compactAt = 2*int64(live) + mostGarbage
	return j, values, nil
}

func (j *journal) read() (map[string][]byte, error) {
	info, err := j.file.Stat()
	if err != nil {
		return nil, err
	}
	in, head := bufio.NewReader(j.file), make([]byte, headerSize)
	if _, err := io.ReadFull(in, head); err != nil {
		return nil, fmt.Errorf("read its header: %w", err)
	}
	j.length = int64(binary.BigEndian.Uint64(head[len(journalMagic)+1:]))
	switch format := head[len(journalMagic)]; {
	case !hasChecksum(head) || !bytes.HasPrefix(head, []byte(journalMagic)) || j.length < headerSize:
		return nil, errors.New("its header is invalid")
	case format > journalFormat:
		return nil, fmt.Errorf("format %d: %w", format, errNewer)
	case j.length > info.Size():
		return nil, fmt.Errorf("it has %d bytes, expected %d", info.Size(), j.length)
	}
	values := map[string][]byte{}
	for rest := (&io.LimitedReader{R: in, N: j.length - headerSize}); rest.N > 0; {
		at := j.length - rest.N
		if err := readRecord(rest, values); err != nil {
			return nil, fmt.Errorf("record at byte %d: %w", at, err)
		}
	}
	return values, nil
}

// readRecord applies the next record to values.
func readRecord(in *io.LimitedReader, values map[string][]byte) error {
	head := make([]byte, recordHead)
	if _, err := io.ReadFull(in, head); err != nil {
		return err
	}
	field := func(i int) uint32 { return binary.BigEndian.Uint32(head[4*i:]) }
	size := int64(field(0)) + int64(field(1))
	if !hasChecksum(head) || size > in.N {
		return errors.New("its header is invalid")
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(in, body); err != nil {
		return err
	}
	switch key, value := body[:field(0)], body[field(0):]; {
	case checksum(key) != field(2):
		return errors.New("its key has a wrong checksum")
	case checksum(value) != field(3):
		values[string(key)] = nil // an earlier value must not return
	case len(value) == 0:
		delete(values, string(key))
	default:
		values[string(key)] = value
	}
	return nil
}

// createJournal writes a new journal and renames it to path. After a crash there is the old file or
// the new file.
func createJournal(path string, r records) (*journal, error) {
	temp := path + ".new"
	if err := os.Remove(temp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	f, err := os.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	j := &journal{path: path, file: f, length: headerSize + int64(len(r)), compactAt: 2*int64(len(r)) + mostGarbage}
	if err = j.writeSynced(append(header(j.length), r...), 0); err == nil {
		err = os.Rename(temp, path)
	}
	if err == nil {
		err = atomicfile.SyncFolder(filepath.Dir(path))
	}
	if err != nil {
		j.close()
		_ = os.Remove(temp)
		return nil, err
	}
	return j, nil
}

// append writes records. It returns nil once they are on disk. After a crash the journal has all of
// them or none. After an error the journal must be closed.
func (j *journal) append(r records) error {
	if err := j.writeSynced(r, j.length); err != nil {
		return err
	}
	if err := j.check(); err != nil { // a new header would hide a truncation
		return err
	}
	j.length += int64(len(r))
	if err := j.writeSynced(header(j.length), 0); err != nil {
		return err
	}
	return j.check()
}

func (j *journal) writeSynced(b []byte, at int64) error {
	_, err := j.file.WriteAt(b, at)
	if err == nil {
		err = j.file.Sync()
	}
	if failed, is := errors.AsType[*fs.PathError](err); is {
		failed.Path = j.path // the file may have been opened under a temporary name
	}
	return err
}

// check returns an error if the open file was deleted, replaced, truncated or overwritten, because
// writes to it would be lost.
func (j *journal) check() error {
	there, err := os.Stat(j.path)
	if err != nil {
		return fmt.Errorf("the database file is gone: %w", err)
	}
	if mine, err := j.file.Stat(); err != nil || !os.SameFile(there, mine) {
		return fmt.Errorf("the database file %s was replaced by another", j.path)
	}
	head := make([]byte, headerSize)
	if _, err := j.file.ReadAt(head, 0); err != nil || there.Size() < j.length || !bytes.Equal(head, header(j.length)) {
		return fmt.Errorf("%w: %s has changed since the last write: was it truncated or overwritten?", errCorrupt, j.path)
	}
	return nil
}

func (j *journal) close() { _ = j.file.Close() } // every write was synced before
