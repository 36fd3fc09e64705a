package objects

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"io"
	"os"

	"github.com/scloudstack/pharos/store"
)

// census has the keys of a listing in a file, each with a hash of its state. It is far cheaper than
// a spool, because each run writes one.
type census struct {
	file *os.File
	out  *bufio.Writer // keeps its first error
	in   *bufio.Reader

	// These are the entry at which reading stands.
	key   string
	state uint64
	ended bool
}

func newCensus(dir string) (*census, error) {
	f, err := unnamedFile(dir)
	if err != nil {
		return nil, err
	}
	return &census{file: f, out: bufio.NewWriterSize(f, 64<<10)}, nil
}

var stateSeed = maphash.MakeSeed()

// stateOf returns a number that changes with a file or link. It is the same for all folders.
func stateOf(o store.Object) uint64 {
	if isFolder(o) {
		return 0
	}
	return maphash.String(stateSeed, o.ETag) ^ uint64(o.Entry.Changed)
}

// add appends an object. c may be nil.
func (c *census) add(o store.Object) {
	if c == nil {
		return
	}
	line := binary.AppendUvarint(c.out.AvailableBuffer(), uint64(len(o.Key)))
	line = append(line, o.Key...)
	_, _ = c.out.Write(binary.BigEndian.AppendUint64(line, stateOf(o))) // rewind reports the error
}

// rewind ends the writing, and reads the first entry.
func (c *census) rewind() error {
	err := c.out.Flush()
	if err == nil {
		_, err = c.file.Seek(0, io.SeekStart)
	}
	if err != nil {
		return fmt.Errorf("file for pending changes: %w", err)
	}
	c.in = bufio.NewReaderSize(c.file, 64<<10)
	return c.advance()
}

// advance reads the next entry.
func (c *census) advance() error {
	length, err := binary.ReadUvarint(c.in)
	if err == io.EOF {
		c.ended = true
		return nil
	}
	line := make([]byte, length+8)
	if err == nil {
		_, err = io.ReadFull(c.in, line)
	}
	if err != nil {
		return fmt.Errorf("file for pending changes: %w", err)
	}
	c.key = string(line[:length])
	c.state = binary.BigEndian.Uint64(line[length:])
	return nil
}

func (c *census) close() { _ = c.file.Close() } // it has no name any more
