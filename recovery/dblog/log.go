package dblog

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/scloudstack/pharos/recovery"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// Log is the log of a database in a store.
type Log struct {
	Store  store.Store
	Prefix string // of the keys; ends with "/"
	Key    recovery.Key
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
	if err != nil || err2 != nil || b <= a {
		return Piece{}, fmt.Errorf("found the object %s, expected a piece of a log", o.Key)
	}
	return Piece{stream, a, b}, nil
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
	return l.addAfter(ctx, p, data, nil)
}

// addAfter is Add, but the piece appears only after a channel is closed, unless that is nil.
func (l Log) addAfter(ctx context.Context, p Piece, data []byte, before <-chan struct{}) error {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	sealed, err := l.Key.Seal(l.name(p), encoder.EncodeAll(data, nil))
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

// Read returns the data of a piece. The error is recovery.ErrDamaged unless Add has stored this piece of this dataset.
func (l Log) Read(ctx context.Context, p Piece) ([]byte, error) {
	data, err := l.readObject(ctx, p)
	if errors.Is(err, store.ErrNotFound) {
		if data, failed := l.readMerged(ctx, p); !errors.Is(failed, store.ErrNotFound) {
			return data, failed
		}
	}
	return data, err
}

func (l Log) readObject(ctx context.Context, p Piece) ([]byte, error) {
	body, _, err := l.Store.Open(ctx, l.Prefix+p.key(), store.Range{})
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }()
	sealed, err := io.ReadAll(io.LimitReader(body, readLimit))
	if err != nil {
		return nil, err
	}
	data, err := l.unpack(p, sealed)
	if err != nil {
		return nil, fmt.Errorf("%s%s: %w: %w", l.Prefix, p.key(), recovery.ErrDamaged, err)
	}
	return data, nil
}

func (l Log) unpack(p Piece, sealed []byte) ([]byte, error) {
	compressed, err := l.Key.Unseal(l.name(p), sealed)
	if err != nil {
		return nil, err
	}
	size := p.To - p.From
	if size > readLimit {
		return nil, fmt.Errorf("found a piece of %d bytes, expected at most %d", size, readLimit)
	}
	d, err := zstd.NewReader(compressed, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(readLimit))
	if err != nil {
		return nil, err
	}
	defer d.Close()
	data, err := io.ReadAll(io.LimitReader(d, int64(size)+1))
	if err == nil && uint64(len(data)) != size {
		err = fmt.Errorf("it does not have the %d bytes of its name", size)
	}
	return data, err
}

// ErrMissing is the error of a log with a gap.
var ErrMissing = errors.New("a part of the log is missing")

// data returns the log from a position to its end, or to ErrMissing. It reads ahead.
func (l Log) data(ctx context.Context, stream string, from uint64) iter.Seq2[[]byte, error] {
	return recovery.ReadAhead(ctx, func(yield func(recovery.Read) bool) {
		next := from
		for p, err := range l.Pieces(ctx, stream, from-min(from, 2*largest)) {
			if err == nil && p.To <= next {
				continue // before the position, or stored twice because the owner changed
			}
			if err == nil && p.From > next {
				err = fmt.Errorf("%w before %s", ErrMissing, p.key())
			}
			if err != nil {
				yield(func(context.Context) ([]byte, error) { return nil, err })
				return
			}
			skip := next - p.From
			read := func(ctx context.Context) ([]byte, error) {
				data, err := l.Read(ctx, p)
				if err != nil {
					return nil, err
				}
				return data[skip:], nil
			}
			if next = p.To; !yield(read) {
				return
			}
		}
	})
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
		for o, err := range l.Store.List(ctx, prefix, after) {
			var p Piece
			if err == nil {
				p, err = parsePiece(o, l.Prefix)
			}
			if !yield(p, err) || err != nil {
				return
			}
		}
	}
}

// Covers reports whether the log from a position to an offset in the same stream is stored without a gap. It reads the
// pieces once their names say so.
func (l Log) Covers(ctx context.Context, from string, end uint64) (bool, error) {
	stream, text, _ := strings.Cut(from, "/")
	next, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return false, fmt.Errorf("found the position %q, expected STREAM/OFFSET", from)
	}
	var needed []Piece
	for p, err := range l.Pieces(ctx, stream, next-min(next, 2*largest)) {
		if err != nil || p.From > next {
			return false, err
		}
		if p.To > next {
			needed, next = append(needed, p), p.To
		}
		if next >= end {
			err := l.verify(ctx, needed...)
			return err == nil, err
		}
	}
	return false, nil
}

// verify returns an error unless all pieces are genuine. A name alone can be forged in the store.
func (l Log) verify(ctx context.Context, pieces ...Piece) error {
	const parallel = 8
	pool, ctx := supervise.WithContext(ctx)
	pool.SetLimit(parallel)
	for _, p := range pieces {
		pool.Go(func() error {
			_, err := l.Read(ctx, p)
			if errors.Is(err, recovery.ErrDamaged) {
				return fmt.Errorf("%w: remove this object from the store", err)
			}
			return err
		})
	}
	return pool.Wait()
}

// last returns the end of the last piece of a stream, which is probably close to a position. It is 0 if there is none.
// The piece must be genuine.
func (l Log) last(ctx context.Context, stream string, near uint64) (uint64, error) {
	var last Piece
	for back := uint64(64 << 10); ; back *= 8 { // a quiet second has a piece of some hundred bytes
		from := near - min(near, back)
		for p, err := range l.Pieces(ctx, stream, from) {
			if err != nil {
				return 0, err
			}
			if p.To > last.To {
				last = p
			}
		}
		if last.To > 0 {
			return last.To, l.verify(ctx, last)
		}
		if from == 0 {
			return 0, nil
		}
	}
}

// lastWritten returns the time at which the last piece behind a position was stored, or zero if there is none.
func (l Log) lastWritten(ctx context.Context, position string) (last time.Time, _ error) {
	for o, err := range l.Store.List(ctx, l.Prefix, l.Prefix+position) {
		if err != nil {
			return last, err
		}
		last = o.Modified
	}
	return last, nil
}

// position returns a position in a log as text, which sorts like the keys of the pieces.
func position(stream string, offset uint64) string { return fmt.Sprintf("%s/%016X", stream, offset) }

// Distance returns the bytes from a position to a later one in the same stream. It is 0 for other positions.
func Distance(from, to string) uint64 {
	stream, first, _ := strings.Cut(from, "/")
	a, err := strconv.ParseUint(first, 16, 64)
	b, err2 := strconv.ParseUint(strings.TrimPrefix(to, stream+"/"), 16, 64)
	if err != nil || err2 != nil || b < a {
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
	for o, err := range l.Store.List(poolCtx, l.Prefix, "") {
		var p Piece
		if err == nil {
			p, err = parsePiece(o, l.Prefix)
		}
		if err != nil {
			return errors.Join(pool.Wait(), err)
		}
		if position(p.Stream, p.From) >= needed.From {
			break
		}
		if !needed.has(p) {
			pool.Go(func() error { return l.Store.Delete(poolCtx, o.Key, o.ETag) })
		}
	}
	return pool.Wait()
}
