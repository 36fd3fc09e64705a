package database

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	parallelRanges = 2 // so that the primary and the replica read at the same time
	// A range grows from smallestRange to largestRange rows, as long as it takes less than rangeTime.
	smallestRange  = 100
	largestRange   = 10_000
	rangeTime      = 200 * time.Millisecond
	maxListed      = 5 * largestRange // rows of a range that are compared one by one
	maxSuspects    = 500              // rows in one statement
	maxDifferences = 100              // in a table, after which its comparison ends
)

// scan is the comparison of the rows of one table.
type scan struct {
	*comparison
	table *table

	guard       sync.Mutex // for the fields below
	after       rowKey     // the end of the last range
	size        int        // of the next range
	ended       bool       // there is no next range
	differences int
	abandoned   bool // rows were left out after maxDifferences
}

// compareRows compares a table range by range, with all links at the same time.
func (c *comparison) compareRows(ctx context.Context, links []*link, t *table) error {
	s := &scan{comparison: c, table: t, size: smallestRange}
	errs := make([]error, len(links))
	var all supervise.WaitGroup
	for i, l := range links {
		all.Go(ctx, func() { // an error does not cancel the others, because that would close their sessions
			errs[i] = s.work(ctx, l)
			if errs[i] != nil {
				s.change(func() { s.ended = true })
			}
		})
	}
	all.Wait()
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return errs[i]
	}
	c.result.Tables++
	if s.abandoned {
		c.omit(Omission{Table: t.name, Reason: fmt.Sprintf("the remaining rows, after %d differences", s.differences)})
	}
	return nil
}

func (s *scan) change(f func()) {
	s.guard.Lock()
	defer s.guard.Unlock()
	f()
}

// abandons reports whether the table has so many differences that the caller must leave rows out.
func (s *scan) abandons() (enough bool) {
	s.change(func() {
		s.abandoned = s.differences >= maxDifferences
		enough = s.abandoned
	})
	return enough
}

// work compares ranges until there are none left. It collects the rows that have differed once, because their confirmation takes a second.
func (s *scan) work(ctx context.Context, l *link) error {
	var suspects []rowKey
	for {
		r, more, err := s.nextRange(ctx, l)
		if err != nil {
			return err
		}
		if !more || s.abandons() {
			return s.settleRows(ctx, l, suspects)
		}
		found, err := s.compareRange(ctx, l, r)
		if suspects = append(suspects, found...); err == nil && len(suspects) >= maxSuspects {
			suspects, err = nil, s.settleRows(ctx, l, suspects)
		}
		if err != nil {
			return err
		}
	}
}

// nextRange returns the next range, and reports whether there is one.
func (s *scan) nextRange(ctx context.Context, l *link) (r keyRange, more bool, err error) {
	s.guard.Lock()
	defer s.guard.Unlock()
	if s.ended {
		return r, false, nil
	}
	r.after = s.after
	if len(s.table.key) > 0 {
		r.last, err = l.primary.bound(ctx, s.table, r.after, s.size)
	}
	if r.last == r.after { // the key does not survive its conversion to text, so one range has the rest
		r.last = ""
	}
	s.after, s.ended = r.last, r.last == ""
	return r, true, err
}

// compareRange returns the rows of a range that differ at the first reading. Most of them have just been written.
func (s *scan) compareRange(ctx context.Context, l *link, r keyRange) (suspects []rowKey, _ error) {
	sums := s.rangeChecksum(ctx, l, r)
	found, err := l.read(ctx, sums, nil)
	if err != nil {
		return nil, err
	}
	ours, theirs := rowsIn(found[""].primary), rowsIn(found[""].replica)
	switch {
	case found[""].primary == found[""].replica:
		s.count(ours)
		return nil, nil
	case len(s.table.key) == 0 || max(ours, theirs) > maxListed:
		return nil, s.settleRange(ctx, l, r, sums, ours, max(ours, theirs) > maxListed)
	}
	rows, err := l.read(ctx, func(at *side, _ []string) (map[string]string, error) {
		return s.rowChecksums(ctx, at, where(at, s.table, r))
	}, nil)
	for k, sums := range rows {
		if sums.primary != sums.replica {
			suspects = append(suspects, k)
		}
	}
	s.count(ours)
	return suspects, err
}

// rangeChecksum returns a reader of one item, "", with the number of rows and the sum of their checksums. With XOR, two equal
// rows would cancel each other. The reader also adapts the size of later ranges.
func (s *scan) rangeChecksum(ctx context.Context, l *link, r keyRange) readItems {
	return func(at *side, _ []string) (map[string]string, error) {
		began := time.Now()
		sum, err := one(at.query(ctx, fmt.Sprintf("SELECT count(*) AS n, sum(%s) AS c FROM %s%s", s.table.checksum, s.table.from, where(at, s.table, r))))
		if took := time.Since(began); at == l.primary {
			s.change(func() {
				s.size = min(max(int(float64(rowsIn(sum["n"]))*float64(rangeTime)/float64(took)), smallestRange), largestRange)
			})
		}
		return map[string]string{"": sum["n"] + " " + sum["c"]}, err
	}
}

// rowsIn returns the number of rows in the checksum of a range.
func rowsIn(checksum string) int64 {
	count, _, _ := strings.Cut(checksum, " ")
	n, _ := strconv.ParseInt(count, 10, 64)
	return n
}

// rowChecksums returns the checksums of some rows by their keys.
func (s *scan) rowChecksums(ctx context.Context, at *side, where string) (map[string]string, error) {
	rows, err := at.query(ctx, fmt.Sprintf("SELECT %s AS k, %s AS c FROM %s%s", s.table.keyText(), s.table.checksum, s.table.from, where))
	sums := make(map[string]string, len(rows))
	for _, r := range rows {
		sums[r["k"]] += r["c"] + " " // a damaged index can have let a key in twice
	}
	return sums, err
}

// settleRange compares a range whose rows can't be listed. rows is their number at the primary.
func (s *scan) settleRange(ctx context.Context, l *link, r keyRange, sums readItems, rows int64, large bool) error {
	p := thorough
	if large {
		p = sparing
	}
	differ, changing, err := l.settle(ctx, p, sums)
	switch place := r.condition(s.table.describe); {
	case err != nil:
		return err
	case len(changing) > 0 && len(s.table.key) == 0:
		s.omit(Omission{Table: s.table.name, Reason: "it always changes, and has no key that divides it into ranges"})
		return nil
	case len(changing) > 0:
		s.omit(Omission{Table: s.table.name, Where: place, Reason: "the range always changes"})
		return nil
	case len(differ) > 0:
		s.add(Difference{s.table.name, RangeDiffers, place, fmt.Sprintf("%s at the primary, %s at the replica",
			words.Thousands(rowsIn(differ[""].primary)), words.Thousands(rowsIn(differ[""].replica)))})
	}
	s.count(rows)
	return nil
}

// settleRows reads rows again that have differed once.
func (s *scan) settleRows(ctx context.Context, l *link, suspects []rowKey) error {
	slices.Sort(suspects)
	for keys := range slices.Chunk(suspects, maxSuspects) {
		if s.abandons() {
			break
		}
		differ, changing, err := l.settle(ctx, thorough, func(at *side, only []string) (map[string]string, error) {
			if only == nil {
				only = keys
			}
			return s.rowChecksums(ctx, at, " WHERE "+strings.Join(words.Each(only, func(k rowKey) string { return at.compareKey(s.table, "=", k) }), " OR "))
		})
		if err != nil {
			return err
		}
		for k, sums := range differ {
			s.add(Difference{Table: s.table.name, Kind: sums.rowKind(), Where: s.table.describe("=", k)})
		}
		for _, k := range changing {
			s.omit(Omission{Table: s.table.name, Where: s.table.describe("=", k), Reason: "the row always changes"})
		}
		s.count(-int64(len(changing)))
	}
	return nil
}

func (c checksums) rowKind() DifferenceKind {
	switch {
	case c.replica == "":
		return RowMissing
	case c.primary == "":
		return RowExtra
	}
	return RowChanged
}

func (s *scan) add(d Difference) {
	s.change(func() { s.differences++ })
	s.differ(d)
}
