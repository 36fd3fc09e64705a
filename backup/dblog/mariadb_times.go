package dblog

import (
	"bufio"
	"context"
	"database/sql"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"time"
)

// Each session can choose the times of its events with SET timestamp. So each piece of a binary log also says when its
// events were really written, and a restore believes the time of an event only within these bounds (ADR 70).

// span dates the events between two offsets of a file, in milliseconds since 1970 by the clock of the server.
type span struct {
	From, To uint64
	After    int64 // 0 if it is not known
	Before   int64
}

// skippableFrame begins the spans of a piece. Decoders of zstd skip such a frame (RFC 8878, section 3.1.2).
const skippableFrame = "\x50\x2A\x4D\x18"

func encodeSpans(all []span) []byte {
	if len(all) == 0 {
		return nil
	}
	frame := binary.LittleEndian.AppendUint32([]byte(skippableFrame), uint32(binary.Size(all)))
	frame, _ = binary.Append(frame, binary.LittleEndian, all) // a span has a fixed size
	return frame
}

// decodeSpans reads the spans at the beginning of a piece, if it has any.
func decodeSpans(r *bufio.Reader) ([]span, error) {
	header, _ := r.Peek(len(skippableFrame) + 4) // the next read has the error too
	if len(header) < len(skippableFrame)+4 || string(header[:len(skippableFrame)]) != skippableFrame {
		return nil, nil
	}
	size := int(binary.LittleEndian.Uint32(header[len(skippableFrame):]))
	if size > readLimit || size%binary.Size(span{}) != 0 {
		return nil, fmt.Errorf("found %d bytes of times", size)
	}
	all := make([]span, size/binary.Size(span{}))
	_, _ = r.Discard(len(header))
	return all, binary.Read(io.LimitReader(r, int64(size)), binary.LittleEndian, all)
}

// serverClock follows the clock of a server while its log is stored.
type serverClock struct {
	server time.Time // the last reading; zero before the first one
	local  time.Time // just before that reading
	stored time.Time // the last reading before which all of the log is stored
}

func (c *serverClock) read(ctx context.Context, client *sql.DB) error {
	var seconds float64
	local := time.Now()
	if err := client.QueryRowContext(ctx, "SELECT @@timestamp").Scan(&seconds); err != nil {
		return err
	}
	c.server, c.local = time.UnixMilli(int64(seconds*1000)), local
	return nil
}

// date returns the span of a piece that has just been read, or nil if the clock is not known.
func (c *serverClock) date(p Piece) []span {
	if c.server.IsZero() {
		return nil
	}
	return []span{{p.From, p.To, max(0, c.stored.UnixMilli()), c.now().UnixMilli()}}
}

// now returns a time that the clock of the server has not passed yet.
func (c *serverClock) now() time.Time { return c.server.Add(time.Since(c.local) + time.Millisecond) }

// misdates reports whether the time of a file would sort it wrongly. A file gets the time of the statement that has filled
// the previous file, which may have run for long, or have set that time.
func (c *serverClock) misdates(created, previous uint32) bool {
	now := c.now().Unix()
	setBack := int64(previous) > now // then all new files are out of order
	inFuture := int64(created) > now
	outOfOrder := created < previous && !setBack
	return !c.server.IsZero() && (inFuture || outOfOrder)
}

const (
	// narrowSpan is the age of a bound up to which a false time can't move the end of a replay noticeably.
	narrowSpan = 3 * time.Second
	// lateSpan is the age of a bound from which its log was stored late. A busy server can exceed narrowSpan.
	lateSpan = 10 * time.Second
	// usualDisorder is the time by which honest events can be out of order: each has the start of its statement.
	usualDisorder = time.Minute
)

// replayEnd finds the offset at which the replay of a file must end, while the file arrives in pieces.
type replayEnd struct {
	at   time.Time // zero for all of the file
	from uint64    // earlier events are in the base backup
	done *Replayed // gets the times, Reached, Inexact and Unproven

	size    uint64 // of the data so far
	header  []byte // of the next event, as far as it has arrived
	bounds  span   // of that event; zero if they are not known
	whole   uint64 // the end of the last whole event
	invalid bool   // no event begins there

	transaction  uint64    // the offset of the current transaction
	commitBefore time.Time // done.LastCommit at that offset
	ended        time.Time // the time of the first event that is not before at
	proven       bool      // no later event can cast doubt on that time
}

// cut returns the size of the part of the file that is replayed.
func (e *replayEnd) cut() uint64 {
	if e.done.Reached {
		return e.transaction
	}
	return e.whole
}

func (e *replayEnd) scan(c content) {
	start := e.size
	e.size += uint64(len(c.data))
	e.whole = max(e.whole, uint64(len(binlogMagic)))
	for !e.invalid && !e.proven {
		if next := e.whole + uint64(len(e.header)); len(e.header) < eventHeader && next < e.size {
			rest := c.data[next-start:]
			e.header = append(e.header, rest[:min(len(rest), eventHeader-len(e.header))]...)
			e.bounds = spanAt(c.spans, next)
		}
		if len(e.header) < eventHeader {
			return
		}
		length := uint64(binary.LittleEndian.Uint32(e.header[9:]))
		e.invalid = length < eventHeader
		if e.invalid || e.whole+length > e.size {
			return
		}
		e.note(e.header[4], e.bounds.believed(int64(binary.LittleEndian.Uint32(e.header))))
		e.whole, e.header = e.whole+length, e.header[:0]
	}
}

// spanAt returns the span with an offset, or the zero value. The spans are sorted.
func spanAt(all []span, offset uint64) span {
	i, _ := slices.BinarySearchFunc(all, offset, func(s span, offset uint64) int {
		if s.To <= offset {
			return -1
		}
		return 1
	})
	if i == len(all) || all[i].From > offset {
		return span{}
	}
	return all[i]
}

// believed returns the earliest second at which an event can have been written that claims a second.
func (s span) believed(claimed int64) time.Time {
	if s.Before != 0 && claimed > s.Before/1000 {
		claimed = 0 // its session has set that time
	}
	return time.Unix(max(claimed, s.After/1000), 0).UTC()
}

// doubt returns a warning if an event of the span may have been written long before the time at which it ends a replay.
func (s span) doubt(at time.Time) string {
	recorded := s.Before != 0 // older pieces have no bounds, however soon they were stored
	if !recorded || at.Sub(time.UnixMilli(s.After)) < lateSpan {
		return ""
	}
	return "the log of that time was stored late, so a session that has set its timestamp ahead can have ended the replay early: check the latest data"
}

// note takes the next whole event.
func (e *replayEnd) note(kind byte, written time.Time) {
	early := e.at.IsZero() || written.Unix() < e.at.Unix()
	if e.done.Reached {
		if early && written.Unix() > 0 && e.ended.Sub(written) > usualDisorder {
			e.done.Inexact = "the log has times out of order there, as after SET timestamp, so the replay may have ended too early"
		}
		return
	}
	if written.After(e.done.End.Time) {
		e.done.End.Time = written
	}
	switch kind {
	case gtidEvent, formatEvent, encryptionEvent, gtidListEvent, checkpointEvent, rotateEvent, stopEvent:
		e.transaction, e.commitBefore = e.whole, e.done.LastCommit
	}
	commits := kind == xidEvent || kind == queryEvent || kind == compressedQueryEvent
	switch {
	case !early && e.whole >= e.from:
		e.done.Reached, e.done.LastCommit, e.ended = true, e.commitBefore, written
		e.proven = e.at.Sub(time.UnixMilli(e.bounds.After)) < narrowSpan
		e.done.Unproven = e.bounds.doubt(e.at)
	case early && commits && written.After(e.done.LastCommit):
		e.done.LastCommit = written
	}
}
