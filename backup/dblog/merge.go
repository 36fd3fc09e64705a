package dblog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// A merged piece is an ordinary piece with the data of several others, so all releases read it. See ADR 65.

const (
	// MergeInterval is the time between two calls of Merge.
	MergeInterval = 30 * time.Minute
	// fewestMerged is the number of pieces from which a merge is worth reading and writing their data again.
	fewestMerged = 8
	// parallelDeletes is the number of pieces that are deleted at the same time.
	parallelDeletes = 16
)

// covers reports whether p has all data of another piece.
func (p Piece) covers(other Piece) bool {
	return p.Stream == other.Stream && p.From <= other.From && other.To <= p.To
}

func (p Piece) size() uint64 { return p.To - p.From }

// cover is a stored piece, with the objects of the pieces that it makes unnecessary.
type cover struct {
	Piece
	object  store.Object
	covered []store.Object
}

// covers lists the pieces that no other piece covers.
func (l Log) covers(ctx context.Context) iter.Seq2[cover, error] {
	return func(yield func(cover, error) bool) {
		var current cover
		for found, err := range l.objects(ctx, l.Prefix, "") {
			switch p, o := found.Piece, found.object; {
			case err != nil:
				yield(cover{}, err)
				return
			case current.covers(p):
				current.covered = append(current.covered, o)
			case p.covers(current.Piece): // the first of its pieces sorts before it
				current = cover{p, o, append(current.covered, current.object)}
			case current.To > 0 && !yield(current, nil):
				return
			default:
				current = cover{Piece: p, object: o}
			}
		}
		if current.To > 0 {
			yield(current, nil)
		}
	}
}

// Merge joins small pieces, and deletes those that were joined before a time. That must be some minutes ago: a listing
// that had passed the place of the merged piece must still find its parts. The last piece of a stream is never merged,
// so that it shows the end. Merge continues after a damaged piece, and returns backup.ErrDamaged at the end.
func (l Log) Merge(ctx context.Context, before time.Time) error {
	var damage error
	check := func(err error) error {
		if errors.Is(err, backup.ErrDamaged) {
			damage, err = err, nil
		}
		return err
	}
	var group []Piece // contiguous
	var last Piece    // it follows group, and joins it once another piece follows
	for c, err := range l.covers(ctx) {
		if err != nil {
			return err
		}
		if last.Stream == c.Stream && last.To == c.From && last.size() <= largest/fewestMerged {
			group = append(group, last)
		}
		if n := len(group); n > 0 && (group[n-1] != last || c.To-group[0].From > largest) {
			err, group = check(l.join(ctx, group)), nil
		}
		if last = c.Piece; err == nil && len(c.covered) > 0 {
			if c.object.Modified.Before(before) {
				err = check(l.deleteCovered(ctx, c))
			} else {
				last = Piece{}
			}
		}
		if err != nil {
			return err
		}
	}
	if err := check(l.join(ctx, group)); err != nil {
		return err
	}
	return damage
}

// join stores one piece with the data of contiguous pieces, if there are enough.
func (l Log) join(ctx context.Context, pieces []Piece) error {
	// A merged piece waits for as much new data, so that a slow log is not written again in each round.
	for len(pieces) > 0 && pieces[0].size() > pieces[len(pieces)-1].To-pieces[0].To {
		pieces = pieces[1:]
	}
	if len(pieces) < fewestMerged {
		return nil
	}
	return l.write(ctx, Piece{pieces[0].Stream, pieces[0].From, pieces[len(pieces)-1].To}, pieces)
}

// write stores a merged piece. Its parts must be contiguous. It fails unless they have all of its data.
func (l Log) write(ctx context.Context, merged Piece, pieces []Piece) error {
	all := content{data: make([]byte, 0, merged.size())}
	reads := func(yield func(backup.Read[content]) bool) {
		for _, p := range pieces {
			if !yield(func(ctx context.Context) (content, error) { return l.read(ctx, p) }) {
				return
			}
		}
	}
	for c, err := range backup.ReadAhead(ctx, reads) {
		if err != nil {
			return err
		}
		all.data, all.spans = append(all.data, c.data...), append(all.spans, c.spans...)
	}
	if uint64(len(all.data)) != merged.size() {
		return fmt.Errorf("%s%s: %w", l.Prefix, merged.key(), backup.ErrDamaged)
	}
	return l.addAfter(ctx, merged, all, nil)
}

// deleteCovered deletes the parts of a merged piece, after it has read that from the store. If that is damaged, it is written again.
func (l Log) deleteCovered(ctx context.Context, c cover) error {
	if _, err := l.readObject(ctx, c.Piece); errors.Is(err, backup.ErrDamaged) { // restores would prefer it to its parts
		return cmp.Or(l.write(ctx, c.Piece, l.parts(c)), err)
	} else if err != nil {
		return err
	}
	pool, ctx := supervise.WithContext(ctx)
	pool.SetLimit(parallelDeletes)
	for _, o := range c.covered {
		pool.Go(func() error { return l.Store.Delete(ctx, o.Key, o.ETag) })
	}
	return pool.Wait()
}

// parts returns the contiguous pieces from the beginning of a merged piece that are still stored.
func (l Log) parts(c cover) (chain []Piece) {
	slices.SortFunc(c.covered, func(a, b store.Object) int { return cmp.Compare(a.Key, b.Key) })
	for next, i := c.From, 0; i < len(c.covered); i++ {
		if p, _ := parsePiece(c.covered[i], l.Prefix); p.From == next {
			chain, next = append(chain, p), p.To
		}
	}
	return chain
}

// readMerged returns the data of a piece that was deleted after its listing, or store.ErrNotFound.
func (l Log) readMerged(ctx context.Context, p Piece) (content, error) {
	for merged, err := range l.Pieces(ctx, p.Stream, p.From-min(p.From, largest)) {
		if err != nil {
			return content{}, err
		}
		if merged.From > p.From {
			break
		}
		if merged != p && merged.covers(p) {
			c, err := l.readObject(ctx, merged)
			if err == nil {
				c.data = c.data[p.From-merged.From:][:p.size()]
			}
			return c, err
		}
	}
	return content{}, store.ErrNotFound
}
