package objects

import (
	"iter"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/store"
)

// sortedAtOnce is the number of objects of a listing that are held in memory.
const sortedAtOnce = 1 << 14

// sortListing returns a listing in the byte order of its keys, each key once. It returns no object
// before the listing is complete: a wrong order shows too late, when objects were taken for missing.
func sortListing(listing iter.Seq2[store.Object, error], spoolDir string, atOnce int) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		s := &sorter{spoolDir: spoolDir}
		defer s.close()
		for o, err := range listing {
			if err == nil {
				s.batch = append(s.batch, o)
				if len(s.batch) == atOnce {
					err = s.spill()
				}
			}
			if err != nil && (!yield(store.Object{}, err) || unlisted(err) == nil) {
				return
			}
		}
		s.sortBatch()
		for p, err := range mergeAll(s.batch, s.files) {
			if !yield(p, err) {
				return
			}
		}
	}
}

// sorter is an external merge sort. A listing that is sorted already needs one file.
type sorter struct {
	spoolDir string
	batch    []store.Object
	files    []*spool // each is sorted
	last     string   // key in the last file
}

func (s *sorter) sortBatch() {
	slices.SortFunc(s.batch, func(a, b store.Object) int { return strings.Compare(a.Key, b.Key) })
	s.batch = slices.CompactFunc(s.batch, func(a, b store.Object) bool { return a.Key == b.Key })
}

// spill moves the batch to a file.
func (s *sorter) spill() error {
	s.sortBatch()
	if len(s.files) == 0 || s.batch[0].Key <= s.last {
		file, err := newSpool(s.spoolDir)
		if err != nil {
			return err
		}
		s.files = append(s.files, file)
	}
	for _, o := range s.batch {
		if err := s.files[len(s.files)-1].add(pair{source: o}); err != nil {
			return err
		}
		s.last = o.Key
	}
	s.batch = s.batch[:0]
	return nil
}

func (s *sorter) close() {
	for _, file := range s.files {
		file.close()
	}
}

// mergeAll merges sorted objects and sorted files, in a binary tree.
func mergeAll(objects []store.Object, files []*spool) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		if len(files) == 0 {
			for _, o := range objects {
				if !yield(o, nil) {
					return
				}
			}
			return
		}
		pairs := files[0].all()
		if half := len(files) / 2; half > 0 || len(objects) > 0 {
			pairs = merge(mergeAll(objects, files[:half]), mergeAll(nil, files[half:]))
		}
		for p, err := range pairs {
			if p.extra() {
				p.source = p.target
			}
			if !yield(p.source, err) {
				return
			}
		}
	}
}
