package dblog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// The timelines of a database system are stored in generations. In each, the number of a timeline has one meaning, and
// later primaries have higher numbers. A primary that breaks this rule begins the next generation. See ADR 43.

// generationName returns the name with which the streams of a generation begin. Later generations sort behind.
func generationName(system string, n uint64) string {
	if n == 0 {
		return system
	}
	return fmt.Sprintf("%s.%04X", system, n)
}

// generationStream has a byte for each generation but the first. It sorts behind all streams of the system.
func generationStream(system string) string { return system + "_generations" }

// generations returns the histories in each generation of a database system.
func (l Log) generations(ctx context.Context, system string) (all [][]history, _ error) {
	last, err := l.last(ctx, generationStream(system), 0)
	for n := uint64(0); n <= last && err == nil; n++ {
		var histories []history
		histories, err = l.histories(ctx, generationName(system, n))
		all = append(all, histories)
	}
	return all, err
}

// addGeneration begins the next generation, and returns its name.
func (l Log) addGeneration(ctx context.Context, system string) (string, error) {
	last, err := l.last(ctx, generationStream(system), 0)
	if err == nil {
		err = l.Add(ctx, Piece{generationStream(system), last, last + 1}, []byte{0})
	}
	return generationName(system, last+1), err
}

// restoreComment returns a new line for the history of a server that is restored from a generation.
func restoreComment(generation string) string {
	return "# pharos restore " + newRestoreID() + " from " + generation + "\n"
}

var restoreComments = regexp.MustCompile(`(?m)^# pharos restore \S+ from (\S+)$`)

// standing is the relation of a server to the stored log.
type standing int

const (
	storedServer    standing = iota // it has the last timeline of the last generation
	promotedServer                  // its timeline follows
	restoredServer                  // its timeline follows, and abandons the end of the log
	unrelatedServer                 // it was restored, and its timeline does not fit into the last generation
	formerServer                    // it lacks the changes of a later primary
)

// standingOf compares the history of a server with the generations of its system.
func standingOf(system string, now history, all [][]history) standing {
	last, everywhere := all[len(all)-1], slices.Concat(all...)
	same := func(h history) bool { return h.timeline == now.timeline && bytes.Equal(h.text, now.text) }
	onFirstTimeline := len(last) == 0 && now.timeline == 1 // it has no history
	onLastTimeline := len(last) > 0 && same(last[len(last)-1])
	if onFirstTimeline || onLastTimeline {
		return storedServer
	}
	line, _ := parseHistory(now.text, now.timeline) // the caller has parsed it
	conflicts := slices.ContainsFunc(everywhere, same) || slices.ContainsFunc(last, func(h history) bool {
		ancestor := slices.ContainsFunc(line, func(b branch) bool { return b.timeline == h.timeline })
		return h.timeline >= now.timeline || ancestor && !bytes.HasPrefix(now.text, h.text)
	})
	comments := restoreComments.FindAllSubmatch(now.text, -1)
	fresh := len(comments) > 0 && !slices.ContainsFunc(everywhere, func(h history) bool { return bytes.Contains(h.text, comments[len(comments)-1][0]) })
	switch {
	case fresh && (conflicts || string(comments[len(comments)-1][1]) != generationName(system, uint64(len(all)-1))):
		return unrelatedServer
	case fresh:
		return restoredServer
	case conflicts:
		return formerServer
	}
	return promotedServer
}

// compare returns the history of the server, its standing, and the name of the last generation.
func (s *stream) compare(ctx context.Context, system string, timeline int32) (now history, _ standing, generation string, err error) {
	now.timeline = timeline
	if timeline > 1 {
		file, err := pglogrepl.TimelineHistory(ctx, s.replication, timeline)
		if err != nil {
			return now, 0, "", err
		}
		now.text = file.Content
	}
	all, err := s.Log.generations(ctx, system)
	if err != nil {
		return now, 0, "", err
	}
	return now, standingOf(system, now, all), generationName(system, uint64(len(all)-1)), nil
}

// join stores the history of the server, because a restore needs it. It returns the generation and the timelines.
func (s *stream) join(ctx context.Context, system string, timeline int32) (generation string, line []branch, err error) {
	now, is, generation, err := s.compare(ctx, system, timeline)
	if err == nil {
		line, err = parseHistory(now.text, timeline)
	}
	if err != nil {
		return "", nil, err
	}
	if is == formerServer && s.KeepBranch {
		return "", nil, fmt.Errorf("the server has the timeline %d, and %w", timeline, ErrFormer)
	}
	// A database from before a major upgrade has its own streams, and the later base backups do not lead to it.
	otherSystem := s.Last.Position != "" && !strings.HasPrefix(s.Last.Position, system)
	breaksOrder := is == formerServer || is == unrelatedServer // of the timelines in a generation
	if breaksOrder || is == restoredServer && otherSystem {
		if generation, err = s.Log.addGeneration(ctx, system); err != nil {
			return "", nil, err
		}
	}
	now.takeover = (takeover{s.Last, time.Now().UTC()})
	if is != restoredServer {
		now.Before.Time = time.Time{}
	}
	if is != storedServer && timeline > 1 { // the first timeline has no history
		err = s.Log.addHistory(ctx, generation, now)
	}
	if err == nil && is != storedServer && is != promotedServer {
		s.branched()
	}
	return generation, line, err
}

// awaitJoin returns the generation of a base backup, once Stream has accepted the server. The log of another server with
// the same timeline would seem to continue the base backup.
func (s *stream) awaitJoin(ctx context.Context, system string, timeline int32) (string, error) {
	for end := time.Now().Add(replies); ; {
		_, is, generation, err := s.compare(ctx, system, timeline)
		if is == storedServer || err != nil {
			return generation, err
		}
		if time.Now().After(end) {
			return "", errors.New("the log of the database is not stored")
		}
		if !supervise.Sleep(ctx, interval/4) {
			return "", ctx.Err()
		}
	}
}

// checkNotRolledBack begins a generation and returns ErrGap if the server has less of its timeline than the store, as after
// the return to a snapshot of its disk. It will write other changes at the same positions.
func (s *stream) checkNotRolledBack(ctx context.Context, generation string, timeline int32, end uint64) error {
	flushed, err := s.position(ctx, "SELECT pg_current_wal_flush_lsn()")
	if err != nil || flushed >= end {
		return err
	}
	system, _, _ := strings.Cut(generation, ".")
	now, _, _, err := s.compare(ctx, system, timeline)
	if err == nil {
		generation, err = s.Log.addGeneration(ctx, system)
	}
	if err == nil && timeline > 1 {
		err = s.Log.addHistory(ctx, generation, now)
	}
	if err != nil {
		return err
	}
	s.branched()
	return fmt.Errorf("the server was set back to an earlier state, so it is assumed that %w", ErrGap)
}

// Base is the part of the log that was written during a base backup.
type Base struct{ Position, End string }

// Timelines has the timelines after the first timeline of each generation, the latest first.
type Timelines map[string][]datedLine

// datedLine is a timeline with its ancestors, and the time from which it is that of the primary.
type datedLine struct {
	line  []branch
	since time.Time
	// lost is the end of the log that a restored server has replaced; zero for other servers.
	lost Mark
}

// Outage is the period between the end of a log and the restored server that follows it. The former server may have had
// commits then.
type Outage struct {
	From, To time.Time
	Position string // of that end
}

// Outages returns the outage before each restored server.
func (t Timelines) Outages() (all []Outage) {
	for _, lines := range t {
		for _, d := range lines {
			if !d.lost.Time.IsZero() && d.lost.Time.Before(d.since) {
				all = append(all, Outage{d.lost.Time, d.since, d.lost.Position})
			}
		}
	}
	return all
}

// Timelines reads the timelines that follow base backups. Their times are exact for at, and else up to some seconds late.
// MariaDB has none: each branch of its log begins with a base backup.
func (l Log) Timelines(ctx context.Context, bases []Base, at time.Time) (Timelines, error) {
	found := Timelines{}
	for _, b := range bases {
		system := b.system()
		if _, read := found[system]; read || len(system) < systemDigits {
			continue
		}
		all, err := l.histories(ctx, system)
		if err != nil {
			return nil, err
		}
		found[system] = nil
		for _, h := range slices.Backward(all) {
			line, err := parseHistory(h.text, h.timeline)
			if err != nil {
				return nil, err
			}
			begun, err := l.begun(ctx, system, h, line, at)
			switch {
			case err != nil:
				return nil, err
			case begun && !at.IsZero() && h.Since.After(at):
				h.Since = at
			case !begun && h.Since.IsZero(): // without a date, it would count for all times
				continue
			}
			found[system] = append(found[system], datedLine{line, h.Since, h.Before})
		}
	}
	return found, nil
}

// Ancestor returns the index of the first base backup that leads to the state at a time, or -1. After a restore to an
// earlier time, the later base backups lead only to the abandoned changes. Zero is the latest time.
func (t Timelines) Ancestor(bases []Base, at time.Time) int {
	system := bases[0].system()
	for _, d := range t[system] {
		if bases[0].Position > walStream(system, d.line[len(d.line)-1].timeline) {
			break
		}
		if at.IsZero() || !d.since.After(at) {
			return slices.IndexFunc(bases, func(b Base) bool { return b.within(system, d.line) })
		}
	}
	return 0
}

// OtherSystem reports whether two base backups of PostgreSQL come from different runs of initdb or pg_upgrade.
func (b Base) OtherSystem(other Base) bool {
	id := func(b Base) string { return b.Position[:min(len(b.Position), systemDigits)] }
	return id(b) != id(other)
}

// FarBehind reports whether a base backup of PostgreSQL has less than half the log of another one, although its server
// was never restored or promoted. A copy of an installed image has the identifier of the system, but not its history.
func (b Base) FarBehind(other Base) bool {
	stream, offset, _ := parsePosition(b.Position) // an invalid one has no stream
	_, reached, _ := parsePosition(other.Position)
	return stream == walStream(b.system(), 1) && offset < reached/2
}

// systemDigits is the length of the identifier of a database system.
const systemDigits = 16

func (b Base) system() string {
	system, _, _ := strings.Cut(b.Position, "-")
	return system
}

// within reports whether the timelines contain all of a base backup.
func (b Base) within(system string, line []branch) bool {
	stream, _, _ := parsePosition(b.Position) // an invalid one is in no timeline
	return slices.ContainsFunc(line, func(t branch) bool {
		return walStream(system, t.timeline) == stream && b.End <= position(stream, t.end)
	})
}
