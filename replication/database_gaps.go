package replication

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
)

// traceLog returns the state of a database with the gaps that the names of its pieces show, and the timelines for a restore
// to a time. It follows the log from the last base backup until since, and sets the Damage of those that lack their own log.
func (m databaseMethod) traceLog(ctx context.Context, stored storedPoints, at, since time.Time) (State, dblog.Timelines, error) {
	state, err := m.state(ctx, stored) // before the listing, so that the store has all that the state names
	if err != nil {
		return state, nil, err
	}
	lines, err := stored.timelines(ctx, at)
	if err != nil {
		return state, nil, err
	}
	search := gapSearch{log: logAt(stored.Options()), engine: m.db.Engine, state: state, outages: lines.Outages()}
	gaps, err := search.run(ctx, stored.list, since)
	return state.withGaps(gaps...), lines, err
}

// allGaps is gapSearch.run for all base backups, which must be dated. The damaged pieces count as missing.
func (m databaseMethod) allGaps(ctx context.Context, s State, log dblog.Log, points []backup.Point, damaged []dblog.Piece) ([]dblog.Mark, error) {
	lines, err := log.Timelines(ctx, words.Each(points, baseOf), time.Time{})
	if err != nil {
		return nil, err
	}
	return gapSearch{log, m.db.Engine, s.withTrimmed(points), lines.Outages(), damaged}.run(ctx, points, time.Time{})
}

// gapSearch compares a log with the periods that the state promises.
type gapSearch struct {
	log     dblog.Log
	engine  database.Engine
	state   State
	outages []dblog.Outage
	damaged []dblog.Piece
}

const ownLogMissing = "the log that was written meanwhile is incomplete"

// run returns the last restorable mark before each gap. The points begin with the latest. See traceLog for since.
func (g gapSearch) run(ctx context.Context, points []backup.Point, since time.Time) (gaps []dblog.Mark, _ error) {
	var next *backup.Point // the next base backup that can be restored
	for i, p := range points {
		if p.Damage != "" {
			continue
		}
		gap, err := g.firstGap(ctx, p, g.targets(p, next))
		switch {
		case err != nil:
			return nil, err
		case gap == nil:
		case gap.Time.After(p.End):
			gaps = append(gaps, *gap)
		case gap.Position >= ownEnd(p): // nothing proves a later time than its own
			gaps = append(gaps, dblog.Mark{Time: p.End.Add(1), Position: gap.Position})
		default:
			points[i].Damage, points[i].Verified = ownLogMissing, false
			continue
		}
		if next = &points[i]; !p.End.After(since) && !ofOtherServer(p) {
			break
		}
	}
	return gaps, nil
}

// ownEnd returns the position up to which a base backup needs the log for its own time; "" if that is not known.
func ownEnd(p backup.Point) string { return cmp.Or(p.CompleteAt, p.EndPosition) }

// targets returns the positions that the log must reach from a base backup. next may be nil.
func (g gapSearch) targets(p backup.Point, next *backup.Point) []string {
	end := g.state.endFor(p.End)
	if promised := end.Time.After(p.End) && !p.End.Before(g.state.LogKnown); !promised {
		return []string{ownEnd(p)}
	}
	if next != nil && next.End.Before(end.Time) {
		end = dblog.Mark{Time: next.End, Position: next.Position}
	}
	var all []string
	for _, o := range g.outages { // the abandoned changes stay restorable
		if o.From.After(p.End) && o.From.Before(end.Time) {
			all = append(all, o.Position)
		}
	}
	slices.Sort(all)
	return append(all, cmp.Or(end.Position, ownEnd(p)))
}

func (g gapSearch) firstGap(ctx context.Context, p backup.Point, targets []string) (*dblog.Mark, error) {
	for _, to := range targets {
		if to == "" {
			continue
		}
		if gap, err := g.log.FindGap(ctx, g.engine, baseOf(p), to, g.damaged); gap != nil || err != nil {
			return gap, err
		}
	}
	return nil, nil
}
