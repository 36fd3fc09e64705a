package dblog

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// Log is the log of a database in a store.
type Log struct {
	Store  store.Store
	Prefix string // of the keys; ends with "/"
	Key    backup.Key
	// Dataset is authenticated with each piece, because all datasets have the same key.
	Dataset string
}

// Piece is a part of a log. Its key is STREAM/FROM-TO, so pieces sort by their position.
type Piece struct {
	Stream   string // timeline of PostgreSQL, file of MariaDB
	From, To uint64 // bytes
}

func (p Piece) key() string { return fmt.Sprintf("%s-%016X", position(p.Stream, p.From), p.To) }

func parsePiece(o store.Object, prefix string) (Piece, error) {
	stream, at, _ := strings.Cut(strings.TrimPrefix(o.Key, prefix), "/")
	from, to, _ := strings.Cut(at, "-")
	a, err := strconv.ParseUint(from, 16, 64)
	b, err2 := strconv.ParseUint(to, 16, 64)
	p := Piece{stream, a, b}
	parsed := err == nil && err2 == nil
	validLength := b > a && b-a <= readLimit
	if !parsed || !validLength || prefix+p.key() != o.Key {
		return Piece{}, fmt.Errorf("found the object %s, expected a piece of a log", o.Key)
	}
	return p, nil
}

// IsPiece reports whether a key, without the prefix of a log, names a piece.
func IsPiece(key string) bool {
	_, err := parsePiece(store.Object{Key: key}, "")
	return err == nil
}

// name returns the name with which a piece is authenticated. It stays the same if the log is moved to another folder.
func (l Log) name(p Piece) string { return l.Dataset + "/log/" + p.key() }

// Add stores a piece, and returns when the store has confirmed it.
func (l Log) Add(ctx context.Context, p Piece, data []byte) error {
	return l.addAfter(ctx, p, content{data: data}, nil)
}

// addAfter is Add, but the piece appears only after a channel is closed, unless that is nil.
func (l Log) addAfter(ctx context.Context, p Piece, c content, before <-chan struct{}) error {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	sealed, err := l.Key.Seal(l.name(p), encoder.EncodeAll(c.data, encodeSpans(c.spans)))
	if err != nil {
		return err
	}
	sum := md5.Sum(sealed)
	w := store.Write{Key: l.Prefix + p.key(), Body: bytes.NewReader(sealed), Size: int64(len(sealed)), MD5: sum[:]}
	if before != nil {
		w.Body = heldBack{ctx, sealed, before}.reader()
	}
	if _, err = l.Store.Put(ctx, w); err == nil {
		err = l.Store.Sync(ctx)
	}
	return err
}

// readLimit is the most bytes of a piece that are read, and that are decompressed. A piece can exceed largest by one
// message of the server.
const readLimit = 2 * largest

// Read returns the data of a piece. The error is backup.ErrDamaged unless Add has stored this piece of this dataset.
func (l Log) Read(ctx context.Context, p Piece) ([]byte, error) {
	c, err := l.read(ctx, p)
	return c.data, err
}

// content is the data of a piece, or a part of it.
type content struct {
	data  []byte
	spans []span // nil for PostgreSQL
}

func (l Log) read(ctx context.Context, p Piece) (content, error) {
	c, err := l.readObject(ctx, p)
	if errors.Is(err, store.ErrNotFound) {
		if c, failed := l.readMerged(ctx, p); !errors.Is(failed, store.ErrNotFound) {
			return c, failed
		}
	}
	return c, err
}

// damagedPiece is the backup.ErrDamaged of a piece.
type damagedPiece struct {
	error
	piece Piece
}

func (d damagedPiece) Unwrap() error { return d.error }

func (l Log) readObject(ctx context.Context, p Piece) (content, error) {
	damaged := func(cause error) error {
		return damagedPiece{fmt.Errorf("%s%s: %w: %w", l.Prefix, p.key(), backup.ErrDamaged, cause), p}
	}
	var sealed []byte
	body, _, err := l.Store.Open(ctx, l.Prefix+p.key(), store.Range{})
	if err == nil {
		defer func() { _ = body.Close() }()
		sealed, err = io.ReadAll(io.LimitReader(body, readLimit))
	}
	if errors.Is(err, syscall.EIO) { // a bad sector
		return content{}, damaged(err)
	}
	if err != nil {
		return content{}, err
	}
	c, err := l.unpack(p, sealed)
	if err != nil {
		return content{}, damaged(err)
	}
	return c, nil
}

func (l Log) unpack(p Piece, sealed []byte) (c content, _ error) {
	plain, err := l.Key.Unseal(l.name(p), sealed)
	if err != nil {
		return c, err
	}
	if p.size() > readLimit {
		return c, fmt.Errorf("found a piece of %d bytes, expected at most %d", p.size(), readLimit)
	}
	compressed := bufio.NewReader(plain)
	c.spans, err = decodeSpans(compressed)
	if err != nil {
		return c, err
	}
	d, err := zstd.NewReader(compressed, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(readLimit))
	if err != nil {
		return c, err
	}
	defer d.Close()
	c.data, err = io.ReadAll(io.LimitReader(d, int64(p.size())+1))
	if err == nil && uint64(len(c.data)) != p.size() {
		err = fmt.Errorf("it does not have the %d bytes of its name", p.size())
	}
	return c, err
}

// ErrMissing is the error of a log with a gap.
var ErrMissing = errors.New("a part of the log is missing")

// isGap reports whether an error means that a log can't be continued. A damaged piece counts as a missing one.
func isGap(err error) bool { return errors.Is(err, ErrMissing) || errors.Is(err, backup.ErrDamaged) }

// data returns the log from a position to its end, or to an error for which isGap is true. It reads ahead.
// Pieces can overlap, so it replaces a damaged piece by others if it can.
func (l Log) data(ctx context.Context, stream string, from uint64) iter.Seq2[content, error] {
	return func(yield func(content, error) bool) {
		var damaged []damagedPiece
		var failure error
		for next, again := from, true; again; {
			again, failure = false, nil
			for c, err := range l.dataWithout(ctx, stream, next, damaged) {
				if found, is := errors.AsType[damagedPiece](err); is && !hasPiece(damaged, found.piece) {
					damaged, again = append(damaged, found), true
				} else if err != nil {
					failure = err
				} else if next += uint64(len(c.data)); !yield(c, nil) {
					return
				}
			}
			hasNext := func(d damagedPiece) bool { return d.piece.From <= next && next < d.piece.To }
			if i := slices.IndexFunc(damaged, hasNext); i >= 0 && (failure == nil || isGap(failure)) {
				failure = damaged[i]
			}
		}
		if failure != nil {
			yield(content{}, failure)
		}
	}
}

func hasPiece(damaged []damagedPiece, p Piece) bool {
	return slices.ContainsFunc(damaged, func(d damagedPiece) bool { return d.piece == p })
}

// dataWithout is one attempt of data.
func (l Log) dataWithout(ctx context.Context, stream string, from uint64, damaged []damagedPiece) iter.Seq2[content, error] {
	return backup.ReadAhead(ctx, func(yield func(backup.Read[content]) bool) {
		next := from
		for p, err := range l.piecesAround(ctx, stream, from) {
			if err == nil && (p.To <= next || hasPiece(damaged, p)) {
				continue // before the position, or stored twice because the owner changed
			}
			if err == nil && p.From > next {
				err = fmt.Errorf("%w before %s", ErrMissing, p.key())
			}
			if err != nil {
				yield(func(context.Context) (content, error) { return content{}, err })
				return
			}
			skip := next - p.From
			read := func(ctx context.Context) (content, error) {
				c, err := l.read(ctx, p)
				if err == nil {
					c.data = c.data[skip:]
				}
				return c, err
			}
			if next = p.To; !yield(read) {
				return
			}
		}
	})
}

// piecesAround is Pieces, with those that begin earlier and may reach the position.
func (l Log) piecesAround(ctx context.Context, stream string, from uint64) iter.Seq2[Piece, error] {
	return l.Pieces(ctx, stream, from-min(from, readLimit))
}

// Pieces returns the pieces of a stream that begin at a position or later, in their order.
func (l Log) Pieces(ctx context.Context, stream string, from uint64) iter.Seq2[Piece, error] {
	after := ""
	if from > 0 {
		after = l.Prefix + position(stream, from)
	}
	return l.list(ctx, l.Prefix+stream+"/", after)
}

// later returns the pieces of all streams after a stream, in their order.
func (l Log) later(ctx context.Context, stream string) iter.Seq2[Piece, error] {
	return l.list(ctx, l.Prefix, l.Prefix+stream+"/G") // after all hexadecimal digits
}

func (l Log) list(ctx context.Context, prefix, after string) iter.Seq2[Piece, error] {
	return func(yield func(Piece, error) bool) {
		for o, err := range l.objects(ctx, prefix, after) {
			if !yield(o.Piece, err) {
				return
			}
		}
	}
}

// storedPiece is a piece with its object.
type storedPiece struct {
	Piece
	object store.Object
}

// objects lists pieces, up to the first error. It leaves out foreign objects, such as the file of an editor.
func (l Log) objects(ctx context.Context, prefix, after string) iter.Seq2[storedPiece, error] {
	return func(yield func(storedPiece, error) bool) {
		for o, err := range l.Store.List(ctx, prefix, after) {
			if err != nil {
				yield(storedPiece{}, err)
				return
			}
			if p, err := parsePiece(o, l.Prefix); err == nil && !yield(storedPiece{p, o}, nil) {
				return
			}
		}
	}
}

// Covers reports whether the log from a position to an offset in the same stream is stored without a gap. It reads the
// pieces once their names say so, because a name alone can be forged in the store.
func (l Log) Covers(ctx context.Context, from string, end uint64) (bool, error) {
	stream, next, err := parsePosition(from)
	if err != nil {
		return false, err
	}
	end = max(end, next+1)
	if reached, err := l.reach(ctx, Piece{stream, next, end}, nil); err != nil || reached < end {
		return false, err
	}
	for c, err := range l.data(ctx, stream, next) {
		if next += uint64(len(c.data)); err != nil || next >= end {
			return err == nil, err
		}
	}
	return false, nil
}

// reach returns the offset up to which the names of the pieces cover a part of a stream, without the damaged pieces.
func (l Log) reach(ctx context.Context, part Piece, damaged []Piece) (uint64, error) {
	next := part.From
	for p, err := range l.piecesAround(ctx, part.Stream, part.From) {
		if err != nil || p.From > next {
			return next, err
		}
		if !slices.Contains(damaged, p) {
			next = max(next, p.To)
		}
		if next >= part.To {
			return part.To, nil
		}
	}
	return next, nil
}

// last returns the end of the last genuine piece of a stream, which is probably close to a position. It is 0 if there is none.
func (l Log) last(ctx context.Context, stream string, near uint64) (uint64, error) {
	for back := uint64(64 << 10); ; back *= 8 { // a quiet second has a piece of some hundred bytes
		from := near - min(near, back)
		var found []Piece
		for p, err := range l.Pieces(ctx, stream, from) {
			if err != nil {
				return 0, err
			}
			found = append(found, p)
		}
		slices.SortFunc(found, func(a, b Piece) int { return cmp.Compare(b.To, a.To) })
		for _, p := range found {
			if _, err := l.read(ctx, p); !errors.Is(err, backup.ErrDamaged) { // otherwise its data is stored again
				return p.To, err
			}
		}
		if from == 0 {
			return 0, nil
		}
	}
}

// lastWritten returns the time at which the last piece behind a position was stored, or zero if there is none.
func (l Log) lastWritten(ctx context.Context, position string) (last time.Time, _ error) {
	for o, err := range l.objects(ctx, l.Prefix, l.Prefix+position) {
		if err != nil {
			return last, err
		}
		last = o.object.Modified
	}
	return last, nil
}

// position returns a position in a log as text, which sorts like the keys of the pieces.
func position(stream string, offset uint64) string { return fmt.Sprintf("%s/%016X", stream, offset) }

func parsePosition(text string) (stream string, offset uint64, err error) {
	stream, digits, _ := strings.Cut(text, "/")
	if offset, err = strconv.ParseUint(digits, 16, 64); err != nil {
		return "", 0, fmt.Errorf("found the position %q, expected STREAM/OFFSET", text)
	}
	return stream, offset, nil
}

// Distance returns the bytes from a position to a later one in the same stream. It is 0 for other positions.
func Distance(from, to string) uint64 {
	stream, a, err := parsePosition(from)
	other, b, err2 := parsePosition(to)
	sameStream := err == nil && err2 == nil && other == stream
	if !sameStream || b < a {
		return 0
	}
	return b - a
}

// Needed is the part of a log that base backups need.
type Needed struct {
	// From is the position from which all of the log is needed.
	From string
	// Earlier has the parts before From, each from one position up to another.
	Earlier [][2]string
}

// has reports whether a piece is needed. The history of timelines is, if any part before it is.
func (n Needed) has(p Piece) bool {
	from, to := position(p.Stream, p.From), position(p.Stream, p.To)
	return to > n.From || slices.ContainsFunc(n.Earlier, func(part [2]string) bool {
		return to > part[0] && (from < part[1] || describesTimelines(p.Stream))
	})
}

// Trim deletes the pieces that are not needed.
func (l Log) Trim(ctx context.Context, needed Needed) error {
	pool, poolCtx := supervise.WithContext(ctx)
	pool.SetLimit(parallelDeletes)
	for p, err := range l.objects(poolCtx, l.Prefix, "") {
		if err != nil {
			return errors.Join(pool.Wait(), err)
		}
		if position(p.Stream, p.From) >= needed.From {
			break
		}
		if !needed.has(p.Piece) {
			pool.Go(func() error { return l.Store.Delete(poolCtx, p.object.Key, p.object.ETag) })
		}
	}
	return pool.Wait()
}
