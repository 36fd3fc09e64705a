package dblog

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/store"
)

// Tampered returns the tampering with the log that is needed. Trim may have deleted the other pieces, and Merge those that a merged piece covers.
// Reading all signatures would cost too much, so it searches for additions only among pieces that overlap, and among those
// that were written after a time, unless that is zero.
func (l Log) Tampered(ctx context.Context, i backup.Inspector, needed Needed, after time.Time) ([]backup.Tampering, error) {
	var doubtful []store.History
	listing := func(yield func(store.History, error) bool) {
		var last Piece
		var lastHistory store.History
		for h, err := range l.withoutMerged(ctx, i) {
			if !yield(h, err) || err != nil {
				return
			}
			p, err := parsePiece(h[0].Object, l.Prefix)
			if err != nil || h[0].Marker {
				continue
			}
			if p.Stream == last.Stream && p.From < last.To {
				doubtful = append(doubtful, lastHistory, h)
			} else if !after.IsZero() && h[0].After(after) {
				doubtful = append(doubtful, h)
			}
			last, lastHistory = p, h
		}
	}
	found, err := backup.Judged(ctx, listing, func(ctx context.Context, h store.History) (*backup.Tampering, error) {
		p, err := parsePiece(h[0].Object, l.Prefix)
		if err != nil || !needed.has(p) { // foreign objects do no harm
			return nil, nil
		}
		return i.Changed(ctx, h, func() bool { // a piece is encrypted anew if its write is repeated
			_, err := l.readObject(ctx, p)
			return err == nil
		})
	})
	if err == nil {
		found, err = i.OfOwn(ctx, found)
	}
	if err != nil {
		return nil, err
	}
	added, err := i.Added(ctx, doubtful)
	return append(found, added...), err
}

// pieceHistory has the versions of a piece.
type pieceHistory struct {
	Piece
	versions store.History
	signed   func() (bool, error) // reports whether Pharos has written one of them
}

// withoutMerged lists the versions of a log, without the deleted pieces that a signed piece covers. If that is deleted
// or overwritten too, a repair brings back only that.
func (l Log) withoutMerged(ctx context.Context, i backup.Inspector) iter.Seq2[store.History, error] {
	return func(yield func(store.History, error) bool) {
		var open []pieceHistory    // those that may cover the next piece
		var waiting []pieceHistory // they begin at one position, so a longer one may follow
		flush := func() bool {
			for _, h := range waiting {
				if merged, err := h.merged(open); !merged && !yield(h.versions, err) || err != nil {
					return false
				}
			}
			waiting = nil
			return true
		}
		for h, err := range i.Bucket.Histories(ctx, l.Prefix, "") {
			if err != nil {
				yield(nil, err)
				return
			}
			p, _ := parsePiece(h[0].Object, l.Prefix) // any other object covers nothing
			if len(waiting) > 0 && position(p.Stream, p.From) != position(waiting[0].Stream, waiting[0].From) && !flush() {
				return
			}
			next := pieceHistory{p, h, sync.OnceValues(func() (bool, error) { return i.Signed(ctx, h) })}
			open = slices.DeleteFunc(open, func(o pieceHistory) bool { return p.To > 0 && (o.Stream != p.Stream || o.To <= p.From) })
			open, waiting = append(open, next), append(waiting, next)
		}
		flush()
	}
}

// merged reports whether a piece is deleted, and a signed piece among others covers it.
func (h pieceHistory) merged(others []pieceHistory) (bool, error) {
	for _, other := range others {
		if h.versions[0].Marker && other.Piece != h.Piece && other.covers(h.Piece) {
			if signed, err := other.signed(); signed || err != nil {
				return err == nil, err
			}
		}
	}
	return false, nil
}

// LastNote returns the note of the last piece that has a signature, from a position on. It is nil if there is none.
func (l Log) LastNote(ctx context.Context, from string) ([]byte, error) {
	const tried = 8
	var last []Piece
	stream, offset, _ := parsePosition(from) // without one, the whole log is listed
	for p, err := range l.list(ctx, l.Prefix, l.Prefix+position(stream, offset-min(offset, readLimit))) {
		if err != nil {
			return nil, err
		}
		last = append(last[max(0, len(last)+1-tried):], p)
	}
	for _, p := range slices.Backward(last) {
		o, err := l.Store.Stat(ctx, l.Prefix+p.key())
		if err != nil {
			return nil, err
		}
		if _, note, valid := l.Key.Signed(o); valid && len(note) > 0 { // a merged piece has none
			return note, nil
		}
	}
	return nil, nil
}
