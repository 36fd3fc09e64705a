package objects

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/scloudstack/pharos/store"
)

// spool holds pairs in a file, because there may be millions.
type spool struct {
	mu      sync.Mutex
	file    *os.File
	out     *bufio.Writer
	encoder *gob.Encoder // unlike JSON it preserves keys that are not UTF-8
	count   int
}

// entry is a pair in a spool.
type entry struct {
	Source, Target                store.Object
	Compared, Conflict, Displaced bool
}

// unnamedFile returns a new file that exists until it is closed.
func unnamedFile(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "pharos-spool-")
	if err != nil {
		return nil, fmt.Errorf("file for pending changes: %w", err)
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(fmt.Errorf("file for pending changes: %w", err), f.Close())
	}
	return f, nil
}

func newSpool(dir string) (*spool, error) {
	f, err := unnamedFile(dir)
	if err != nil {
		return nil, err
	}
	out := bufio.NewWriter(f)
	return &spool{file: f, out: out, encoder: gob.NewEncoder(out)}, nil
}

func (s *spool) add(p pair) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count++
	if err := s.encoder.Encode(entry{p.source, p.target, p.compared, p.conflict, p.displaced}); err != nil {
		return fmt.Errorf("file for pending changes: %w", err)
	}
	return nil
}

// all returns the pairs in the order in which they were added. It ends after the first error.
func (s *spool) all() iter.Seq2[pair, error] {
	return func(yield func(pair, error) bool) {
		err := s.out.Flush()
		if err == nil {
			_, err = s.file.Seek(0, io.SeekStart)
		}
		for d := gob.NewDecoder(bufio.NewReader(s.file)); ; {
			var e entry
			if err == nil {
				err = d.Decode(&e)
			}
			p := newPair(e.Source, e.Target)
			p.compared, p.conflict, p.displaced = e.Compared, e.Conflict, e.Displaced
			if err == io.EOF || !yield(p, err) || err != nil {
				return
			}
		}
	}
}

func (s *spool) list(context.Context) iter.Seq2[pair, error] { return s.all() }

func (s *spool) close() { _ = s.file.Close() } // it has no name any more

// changes are the overwrites and deletes that wait until all of them have been counted.
type changes struct {
	*spool
	overwrites, deletes int
	bytes               int64
	sample              []string // the first changes, for people
}

// sampled is the number of pending changes and of failed objects that a status names.
const sampled = 20

func (c *changes) add(p pair) error {
	c.mu.Lock()
	sign := "* "
	if p.extra() {
		sign = "- "
		c.deletes++
	} else {
		c.overwrites++
		c.bytes += p.source.Size
	}
	if len(c.sample) < sampled {
		c.sample = append(c.sample, sign+p.key)
	}
	c.mu.Unlock()
	return c.spool.add(p)
}

// dropDeletes leaves only the overwrites. The pairs stay in the file.
func (c *changes) dropDeletes() {
	c.count, c.deletes = c.overwrites, 0
	c.sample = slices.DeleteFunc(c.sample, func(line string) bool { return strings.HasPrefix(line, "- ") })
}
