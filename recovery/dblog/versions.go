package dblog

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/scloudstack/pharos/recovery"
	"github.com/scloudstack/pharos/store"
)

// Tampered returns the tampering with the log from a position on. DeleteBefore may have deleted the pieces before it.
// Reading all signatures would cost too much, so it searches for additions only among pieces that overlap, and among those
// that were written after a time, unless that is zero.
func (l Log) Tampered(ctx context.Context, i recovery.Inspector, from string, after time.Time) ([]recovery.Tampering, error) {
	var doubtful []store.History
	listing := func(yield func(store.History, error) bool) {
		var last Piece
		var lastHistory store.History
		for h, err := range i.Bucket.Histories(ctx, l.Prefix, "") {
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
	found, err := recovery.Judged(ctx, listing, func(ctx context.Context, h store.History) (*recovery.Tampering, error) {
		p, err := parsePiece(h[0].Object, l.Prefix)
		switch {
		case err != nil && !h[0].Marker: // it ends all listings of the log
			return recovery.Addition(h), nil
		case err != nil, position(p.Stream, p.To) <= from:
			return nil, nil
		}
		return i.Changed(ctx, h, func() bool { // a piece is encrypted anew if its write is repeated
			_, err := l.Read(ctx, p)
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

// LastNote returns the note of the last piece that has a signature, from a position on. It is nil if there is none.
func (l Log) LastNote(ctx context.Context, from string) ([]byte, error) {
	const tried = 8
	var last []Piece
	stream, text, _ := strings.Cut(from, "/")
	offset, _ := strconv.ParseUint(text, 16, 64) // without one, the whole stream is listed
	for p, err := range l.list(ctx, l.Prefix, l.Prefix+position(stream, offset-min(offset, readLimit))) {
		if err != nil {
			return nil, err
		}
		last = append(last[max(0, len(last)+1-tried):], p)
	}
	for n := len(last) - 1; n >= 0; n-- {
		o, err := l.Store.Stat(ctx, l.Prefix+last[n].key())
		if err != nil {
			return nil, err
		}
		if _, note, valid := l.Key.Signed(o); valid {
			return note, nil
		}
	}
	return nil, nil
}
