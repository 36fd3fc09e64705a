package dblog

import (
	"bytes"
	"context"
	"encoding/json"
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
	takeover
}

// takeover dates the change to a timeline. Its commits can't: a restored server has some before it replaces the primary,
// and may have none for long afterwards. It is zero if its pieces are lost, and after a rollback of the server.
type takeover struct {
	// Before is the end of the former log. Only a restored server has its time, until which the former server was the primary.
	Before Mark      `json:"before"`
	Since  time.Time `json:"since"` // the timeline was that of the primary then
}

func takeoverStream(system string) string { return system + "-times" }

// historyStream returns the stream with the history files of a database system. It sorts behind those of its timelines.
func historyStream(system string) string { return system + "-history" }

// describesTimelines reports whether a stream has no WAL, but facts about the timelines of a database system.
func describesTimelines(stream string) bool {
	return slices.ContainsFunc([]string{takeoverStream(""), historyStream(""), generationStream("")}, func(end string) bool { return strings.HasSuffix(stream, end) })
}

// histories returns the stored history files, sorted by their timelines. It leaves out damaged ones.
func (l Log) histories(ctx context.Context, system string) ([]history, error) {
	var all []history
	err := l.eachOfTimeline(ctx, historyStream(system), func(timeline int32, text []byte) error {
		if len(all) == 0 || all[len(all)-1].timeline != timeline { // otherwise it is the second copy
			all = append(all, history{timeline: timeline, text: text})
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return all, l.eachOfTimeline(ctx, takeoverStream(system), func(timeline int32, text []byte) error {
		if i := slices.IndexFunc(all, func(h history) bool { return h.timeline == timeline }); i >= 0 {
			return json.Unmarshal(text, &all[i].takeover)
		}
		return nil
	})
}

// eachOfTimeline passes the genuine pieces of a stream that describes timelines to use.
func (l Log) eachOfTimeline(ctx context.Context, stream string, use func(timeline int32, text []byte) error) error {
	for p, err := range l.Pieces(ctx, stream, 0) {
		var text []byte
		if err == nil {
			text, err = l.Read(ctx, p)
		}
		if err == nil {
			err = use(int32(p.From>>32), text)
		}
		if err != nil && !isGap(err) {
			return err
		}
	}
	return nil
}

// addHistory stores the history of a new timeline. It does so twice, because all later states need it.
func (l Log) addHistory(ctx context.Context, system string, h history) error {
	add := func(stream string, text []byte) error {
		first := uint64(h.timeline) << 32
		for _, from := range []uint64{first, first + 1<<31} {
			if err := l.Add(ctx, Piece{Stream: stream, From: from, To: from + uint64(len(text))}, text); err != nil {
				return err
			}
		}
		return nil
	}
	times, err := json.Marshal(h.takeover)
	if err == nil {
		err = add(takeoverStream(system), times)
	}
	if err != nil {
		return err
	}
	return add(historyStream(system), h.text)
}

// branches returns the timelines from a position to the state at a time, or to the latest state if at is zero. That is the
// last timeline that had begun then, because a server that was replaced can have transactions of its own.
func (l Log) branches(ctx context.Context, system string, timeline int32, from uint64, at time.Time, all []history) ([]branch, error) {
	for _, h := range slices.Backward(all) {
		line, err := parseHistory(h.text, h.timeline)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(line, func(b branch) bool { return b.timeline == timeline && b.end > from })
		if i < 0 || i == len(line)-1 {
			continue
		}
		if begun, err := l.begun(ctx, system, h, line, at); begun || err != nil {
			return line[i:], err
		}
	}
	return []branch{{timeline, math.MaxUint64}}, nil
}

// begun reports whether the last timeline of a line had replaced the former timelines at a time. Zero is the latest time.
func (l Log) begun(ctx context.Context, system string, h history, line []branch, at time.Time) (bool, error) {
	dated := !h.Since.IsZero() // otherwise, only its first commit tells
	if at.IsZero() || dated && !h.Since.After(at) {
		return true, nil
	}
	if len(line) < 2 || !at.After(h.Before.Time) {
		return false, nil
	}
	first, _, err := l.firstCommit(ctx, walStream(system, h.timeline), line[len(line)-2].end, h.Before.Time)
	return !first.IsZero() && !first.After(at), err
}

// firstCommit returns the time of the first commit after a position and a time, or zero if there is none, and how far it
// has read.
func (l Log) firstCommit(ctx context.Context, stream string, from uint64, after time.Time) (first time.Time, read uint64, err error) {
	read = from &^ (pageSize - 1)
	s := scanner{next: read}
	found := func(end uint64, t time.Time) {
		if first.IsZero() && end > from && t.After(after) {
			first = t
		}
	}
	for c, err := range l.data(ctx, stream, s.next) {
		if isGap(err) {
			break
		}
		if err != nil {
			return first, read, err
		}
		read += uint64(len(c.data))
		s.scan(c.data, found)
		if !first.IsZero() {
			return first, read, nil
		}
	}
	s.finish(found)
	return first, read, nil
}
