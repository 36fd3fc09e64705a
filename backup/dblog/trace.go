package dblog

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// tracer follows a log as a restore would, without restoring it.
type tracer interface {
	// trace returns the parts of the log that lead from a base backup towards a position, and whether they reach it.
	// If the position is in another branch, there is nothing to reach.
	trace(ctx context.Context, from Base, to string, damaged []Piece) (stored []Piece, complete bool, _ error)
	// lastTime returns the last time that a part of the log proves to be reached; zero if it has none.
	lastTime(ctx context.Context, part Piece) (time.Time, error)
}

// FindGap looks for each piece from a base backup to a position by its name. It returns nil if all are there. Otherwise it
// returns the position of the first gap, with the last time before it that can be restored, or zero. The damaged pieces
// count as missing.
func (l Log) FindGap(ctx context.Context, engine database.Engine, from Base, to string, damaged []Piece) (*Mark, error) {
	server, err := New(engine, Options{Log: l})
	if err != nil {
		return nil, err
	}
	stored, complete, err := server.trace(ctx, from, to, damaged)
	if complete || err != nil {
		return nil, err
	}
	last := stored[len(stored)-1]
	gap := &Mark{Position: position(last.Stream, last.To)}
	for _, part := range slices.Backward(stored) {
		gap.Time, err = server.lastTime(ctx, part)
		if err != nil || !gap.Time.IsZero() {
			break
		}
	}
	return gap, err
}

// Verify reads all needed pieces, and returns the damaged ones in their order. It calls progress with the size of each.
func (l Log) Verify(ctx context.Context, needed Needed, progress func(bytes int64)) (damaged []Piece, _ error) {
	const parallel = 8
	var mu sync.Mutex // guards damaged
	pool, poolCtx := supervise.WithContext(ctx)
	pool.SetLimit(parallel)
	for p, err := range l.objects(poolCtx, l.Prefix, "") {
		if err != nil {
			return nil, errors.Join(pool.Wait(), err)
		}
		if !needed.has(p.Piece) {
			continue
		}
		pool.Go(func() error {
			defer progress(p.object.Size)
			_, err := l.read(poolCtx, p.Piece)
			if !errors.Is(err, backup.ErrDamaged) {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			damaged = append(damaged, p.Piece)
			return nil
		})
	}
	err := pool.Wait()
	slices.SortFunc(damaged, func(a, b Piece) int { return strings.Compare(a.key(), b.key()) })
	return damaged, err
}

// KeyOf returns the key of a piece in the store.
func (l Log) KeyOf(p Piece) string { return l.Prefix + p.key() }

func (p *postgreSQL) trace(ctx context.Context, from Base, to string, damaged []Piece) (stored []Piece, complete bool, _ error) {
	system := from.system()
	first, next, err := parsePosition(from.Position)
	last, end, err2 := parsePosition(to)
	if err := errors.Join(err, err2); err != nil || (Base{Position: to}).system() != system || to <= from.Position {
		return nil, true, err
	}
	line, err := p.Log.lineTo(ctx, system, last)
	if err != nil {
		return nil, false, err
	}
	i := slices.IndexFunc(line, func(b branch) bool { return walStream(system, b.timeline) == first })
	switch {
	case line == nil: // without the history, a restore ends with the timeline of the base backup
		if first != last {
			end = math.MaxUint64
		}
		reached, err := p.Log.reach(ctx, Piece{first, next, end}, damaged)
		return []Piece{{first, next, reached}}, reached == end, err
	case !from.within(system, line): // a restore has abandoned the base backup
		return nil, true, nil
	}
	line[len(line)-1].end = end
	for _, b := range line[i:] {
		part := Piece{walStream(system, b.timeline), next &^ (Segment - 1), b.end}
		if next, err = p.Log.reach(ctx, part, damaged); err != nil {
			return nil, false, err
		}
		if stored = append(stored, Piece{part.Stream, part.From, next}); next < b.end {
			return stored, false, nil
		}
	}
	return stored, true, nil
}

// lineTo returns the timeline of a stream after all that lead to it, or nil if its history is not stored.
func (l Log) lineTo(ctx context.Context, system, stream string) ([]branch, error) {
	all, err := l.histories(ctx, system)
	for _, h := range all {
		if walStream(system, h.timeline) == stream && err == nil {
			return parseHistory(h.text, h.timeline)
		}
	}
	return nil, err
}

// lastTime returns the time of the last commit.
func (p *postgreSQL) lastTime(ctx context.Context, part Piece) (last time.Time, _ error) {
	for back, from := uint64(64<<10), part.To; last.IsZero() && from > part.From; back *= 8 {
		from = max(part.From, (part.To-min(part.To, back))&^(pageSize-1))
		s, read := scanner{next: from}, from
		found := func(end uint64, t time.Time) {
			if whole := end <= (read+7)&^7; whole && t.After(last) {
				last = t
			}
		}
		for c, err := range p.Log.data(ctx, part.Stream, from) {
			if isGap(err) {
				break
			} else if err != nil {
				return last, err
			}
			data := c.data[:min(uint64(len(c.data)), part.To-read)]
			read += uint64(len(data))
			s.scan(data, found)
			if read == part.To {
				break
			}
		}
		s.finish(found)
	}
	return last, nil
}

func (m *mariaDB) trace(ctx context.Context, from Base, to string, damaged []Piece) (stored []Piece, complete bool, _ error) {
	stream, _, err := parsePosition(from.Position)
	last, end, err2 := parsePosition(to)
	if err := errors.Join(err, err2); err != nil || serverOf(stream) != serverOf(last) || to <= from.Position {
		return nil, true, err
	}
	for stream != "" {
		part := Piece{stream, 0, math.MaxUint64}
		if stream == last {
			part.To = end
		}
		size, err := m.Log.reach(ctx, part, damaged)
		if stored = append(stored, Piece{stream, 0, size}); err != nil || stream == last {
			return stored, size == end, err
		}
		if stream, err = m.successor(ctx, stream, size); err != nil && !isGap(err) {
			return nil, false, err
		}
	}
	return stored, false, nil
}

// lastTime returns the second of the last event. A restore has the transactions before that second.
func (m *mariaDB) lastTime(ctx context.Context, part Piece) (time.Time, error) {
	var done Replayed
	if err := m.scanFile(ctx, part.Stream, &replayEnd{done: &done}, io.Discard); err != nil && !isGap(err) {
		return time.Time{}, err
	}
	return done.End.Time, nil
}
