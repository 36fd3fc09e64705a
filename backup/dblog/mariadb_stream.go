package dblog

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path"
	"slices"
	"strings"
)

const streamMagic = "XBSTCK01"

// streamOfFile returns the chunks that mariadb-backup would write for a small file.
func streamOfFile(name, content string) []byte {
	order := binary.LittleEndian
	head := func(kind string) []byte {
		return append(order.AppendUint32([]byte(streamMagic+"\x00"+kind), uint32(len(name))), name...)
	}
	chunk := order.AppendUint64(head("P"), uint64(len(content)))
	chunk = order.AppendUint64(chunk, 0) // the offset
	chunk = order.AppendUint32(chunk, crc32.ChecksumIEEE([]byte(content)))
	return slices.Concat(chunk, []byte(content), head("E"))
}

// unpacker reads the output of mariadb-backup, like mbstream --extract. A node runs no program on a base backup outside
// of the sandbox of a drill, because the host that has made it may be hostile.
type unpacker struct {
	from  *bufio.Reader
	to    *os.Root
	begun map[string]bool // files whose end has not come yet; their chunks are interleaved
}

// unpackStream writes the files of a stream.
func unpackStream(from *bufio.Reader, to *os.Root) error {
	u := unpacker{from, to, map[string]bool{}}
	for {
		if _, err := from.Peek(1); err == io.EOF && len(u.begun) == 0 {
			return nil
		}
		if err := u.chunk(); errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		} else if err != nil {
			return err
		}
	}
}

func (u unpacker) chunk() error {
	var head struct {
		Magic       [len(streamMagic)]byte
		Flags, Kind byte
	}
	if err := binary.Read(u.from, binary.LittleEndian, &head); err != nil {
		return err
	}
	if string(head.Magic[:]) != streamMagic {
		return fmt.Errorf("found %q, expected a chunk of mariadb-backup", head.Magic)
	}
	name, err := u.name()
	if err != nil {
		return err
	}
	switch head.Kind {
	case 'P':
		return u.write(name, u.payload)
	case 'E': // the end of a file, which may be empty
		defer delete(u.begun, name)
		return u.write(name, func(*os.File) error { return nil })
	case 'S': // a seek; each payload has its offset too
		_, err := u.from.Discard(8)
		return err
	case 'D':
		return u.to.Remove(name)
	case 'R':
		renamed, err := u.name()
		if err != nil {
			return err
		}
		return cmp.Or(u.to.MkdirAll(path.Dir(renamed), 0o700), u.to.Rename(name, renamed))
	}
	return fmt.Errorf("found a chunk of the unknown type %q: restore it with 'pharos restore'", head.Kind)
}

func (u unpacker) name() (string, error) {
	const longest = 512 // FN_REFLEN
	var size uint32
	if err := binary.Read(u.from, binary.LittleEndian, &size); err != nil {
		return "", err
	}
	text := make([]byte, min(size, longest))
	if _, err := io.ReadFull(u.from, text); err != nil {
		return "", err
	}
	name := path.Clean(string(text))
	if size >= longest || strings.HasPrefix(name, ".") || path.IsAbs(name) {
		return "", fmt.Errorf("found the invalid file name %.80q", text)
	}
	return name, nil
}

// write opens a file for one chunk. A file that the stream has a second time replaces the first.
func (u unpacker) write(name string, use func(*os.File) error) error {
	flags := os.O_WRONLY
	if !u.begun[name] {
		if err := u.to.MkdirAll(path.Dir(name), 0o700); err != nil {
			return err
		}
		u.begun[name], flags = true, flags|os.O_CREATE|os.O_TRUNC
	}
	f, err := u.to.OpenFile(name, flags, 0o640)
	if err != nil {
		return err
	}
	return errors.Join(use(f), f.Close())
}

func (u unpacker) payload(f *os.File) error {
	var head struct {
		Size, Offset int64
		Sum          uint32
	}
	if err := binary.Read(u.from, binary.LittleEndian, &head); err != nil {
		return err
	}
	sum := crc32.NewIEEE()
	if _, err := io.CopyN(io.MultiWriter(io.NewOffsetWriter(f, head.Offset), sum), u.from, head.Size); err != nil {
		return err
	}
	if sum.Sum32() != head.Sum {
		return fmt.Errorf("a chunk of %s does not match its checksum", f.Name())
	}
	return nil
}
