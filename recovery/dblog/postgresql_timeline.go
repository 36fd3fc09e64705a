package dblog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
)

// branch is a timeline of a PostgreSQL server. Each promotion of a replica, and each restore, begins a new timeline.
type branch struct {
	timeline int32
	end      uint64 // where the next timeline begins, or math.MaxUint64
}

// walStream returns the name of the stream of a timeline. The identifier of a database system begins with the time of its
// creation, so streams sort by time.
func walStream(system string, timeline int32) string { return system + fmt.Sprintf("-%08X", timeline) }

// parseHistory returns a timeline after all timelines that lead to it.
func parseHistory(text []byte, timeline int32) ([]branch, error) {
	var all []branch
	for line := range bytes.Lines(text) {
		fields := strings.Fields(string(line))
		if len(fields) == 0 || fields[0][0] == '#' {
			continue
		}
		id, err := strconv.ParseInt(fields[0], 10, 32)
		if err == nil && len(fields) < 2 {
			err = errors.New("expected a position")
		}
		var end pglogrepl.LSN
		if err == nil {
			end, err = pglogrepl.ParseLSN(fields[1])
		}
		if err != nil {
			return nil, fmt.Errorf("history of timeline %d: found %q: %w", timeline, line, err)
		}
		all = append(all, branch{int32(id), uint64(end)})
	}
	return append(all, branch{timeline, math.MaxUint64}), nil
}

// history is the history file of a timeline.
type history struct {
	timeline int32
	text     []byte
}

// historyStream returns the stream with the history files of a database system. It sorts behind those of its timelines.
func historyStream(system string) string { return system + "-history" }

// histories returns the stored history files, sorted by their timelines.
func (l Log) histories(ctx context.Context, system string) ([]history, error) {
	var all []history
	for p, err := range l.Pieces(ctx, historyStream(system), 0) {
		if err != nil {
			return nil, err
		}
		text, err := l.Read(ctx, p)
		if err != nil {
			return nil, err
		}
		all = append(all, history{int32(p.From >> 32), text})
	}
	return all, nil
}

// addHistory stores the history file of a server, unless the store has the log of a later server.
func (l Log) addHistory(ctx context.Context, system string, now history) error {
	const next = "rebuild it as a replica, or name another folder in \"to\""
	stored, err := l.histories(ctx, system)
	if err != nil {
		return err
	}
	for _, h := range stored {
		switch {
		case h.timeline > now.timeline:
			return fmt.Errorf("the server has the timeline %d, and the stored log has the timeline %d of a later primary: %s", now.timeline, h.timeline, next)
		case h.timeline == now.timeline && !bytes.Equal(h.text, now.text):
			return fmt.Errorf("the server has another timeline %d than the stored log: %s", now.timeline, next)
		case h.timeline == now.timeline:
			return nil
		}
	}
	if len(now.text) == 0 {
		return nil // the first timeline has no history
	}
	from := uint64(now.timeline) << 32
	return l.Add(ctx, Piece{Stream: historyStream(system), From: from, To: from + uint64(len(now.text))}, now.text)
}

// branches returns the timelines from a position to the state at a time, or to the latest state if at is zero. That is the
// last timeline with a commit until then, because a server that was replaced can have transactions of its own.
func (l Log) branches(ctx context.Context, system string, timeline int32, from uint64, at time.Time, all []history) ([]branch, error) {
	result := []branch{{timeline, math.MaxUint64}}
	for _, h := range all {
		line, err := parseHistory(h.text, h.timeline)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(line, func(b branch) bool { return b.timeline == timeline && b.end > from })
		if i < 0 || i == len(line)-1 {
			continue
		}
		first := time.Time{}
		if !at.IsZero() {
			if first, _, err = l.firstCommit(ctx, walStream(system, h.timeline), line[len(line)-2].end); err != nil {
				return nil, err
			}
		}
		if at.IsZero() || !first.IsZero() && !first.After(at) {
			result = line[i:]
		}
	}
	return result, nil
}

// firstCommit returns the time of the first commit after a position, or zero if there is none, and how far it has read.
func (l Log) firstCommit(ctx context.Context, stream string, from uint64) (first time.Time, read uint64, err error) {
	read = from &^ (pageSize - 1)
	s := scanner{next: read}
	found := func(end uint64, t time.Time) {
		if first.IsZero() && end > from {
			first = t
		}
	}
	for data, err := range l.data(ctx, stream, s.next) {
		if errors.Is(err, errMissing) {
			break
		}
		if err != nil {
			return first, read, err
		}
		read += uint64(len(data))
		if s.scan(data, found); !first.IsZero() {
			return first, read, nil
		}
	}
	s.finish(found)
	return first, read, nil
}
