package database

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	// statementLimit is the time after which a server ends a statement of a comparison. A long one delays replication, the
	// removal of old rows and changes of definitions.
	statementLimit = time.Minute
	loginLimit     = 10 * time.Second
	lagLimit       = 30 * time.Second // of the wait for a position
	stoppedLimit   = 3 * time.Second  // the same while the replica does not replicate

	statementAttempts = 3
)

// side is a session of a comparison at one member. The errors of its queries name the site, and wrap an *Error.
type side struct {
	tableReader
	session
	site policy.SiteID
}

func openSide(ctx context.Context, e Engine, m Member, catalog string) (*side, error) {
	dsn, err := e.DSN(m.Compare)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, loginLimit)
	defer cancel()
	plain, err := e.protocol.compare.open(ctx, dsn, catalog)
	if err != nil {
		return nil, fmt.Errorf("at %s: %w", m.Site, connectError(ctx, err))
	}
	s := &side{session: classified{plain}, site: m.Site}
	s.tableReader = e.protocol.compare.reader(s)
	return s, nil
}

// comparing has the functions of an engine for comparisons.
type comparing struct {
	// open returns a session in which equal values have the same text on all servers. catalog is "" for that of the DSN.
	open   func(ctx context.Context, dsn, catalog string) (session, error)
	reader func(session) tableReader
	// privileges returns the privileges that the account lacks.
	privileges func(context.Context, session) ([]words.Obstacle, error)
}

// query repeats a statement that was in the way of replication or of a change of its table.
func (s *side) query(ctx context.Context, text string) ([]row, error) {
	for attempt := 1; ; attempt++ {
		limited, cancel := context.WithTimeout(ctx, statementLimit+loginLimit)
		rows, err := s.session.query(limited, text)
		cancel()
		if err == nil {
			return rows, nil
		}
		if attempt == statementAttempts || !s.conflicted(err) {
			return nil, fmt.Errorf("at %s: %w", s.site, err)
		}
	}
}

// checkCompare implements Check for the account compare.
func checkCompare(ctx context.Context, d Config, m Member) ([]words.Obstacle, error) {
	s, err := openSide(ctx, d.Engine, m, "")
	if err != nil {
		return nil, err
	}
	defer s.close()
	return d.Engine.protocol.compare.privileges(ctx, s.session)
}

// link has a session at the primary and one at the replica.
type link struct {
	primary, replica *side
	engine           Engine
}

// checkPrivileges returns an error if the account lacks a privilege. A server would hide tables, without an error.
func (l *link) checkPrivileges(ctx context.Context) error {
	for _, s := range []*side{l.primary, l.replica} {
		missing, err := l.engine.protocol.compare.privileges(ctx, s)
		if err != nil {
			return err
		}
		if len(missing) > 0 {
			return fmt.Errorf("at %s: %s", s.site, missing[0])
		}
	}
	return nil
}

// await waits until the replica has applied everything that the primary has committed.
func (l *link) await(ctx context.Context) error {
	primary, err := l.primary.state(ctx)
	if err != nil {
		return errors.New(err.Error()) // it is no fault of a table
	}
	if primary.Role != Primary || primary.ReadOnly {
		return fmt.Errorf("the primary at %s no longer accepts writes", l.primary.site)
	}
	for began := time.Now(); ; {
		replica, err := l.replica.state(ctx)
		switch waited := time.Since(began); {
		case err != nil:
			return errors.New(err.Error())
		case replica.Role != Replica:
			return fmt.Errorf("the member at %s is no replica", l.replica.site)
		case replica.Applied.Covers(primary.Written):
			return nil
		case replica.Stopped != "" && waited > stoppedLimit:
			return fmt.Errorf("the replica at %s has stopped (%s): %s", l.replica.site, replica.Stop(), l.engine.Resume(replica))
		case waited > lagLimit:
			return fmt.Errorf("the replica at %s is more than %s behind: wait until it has caught up, or end its delay", l.replica.site, lagLimit)
		case !supervise.Sleep(ctx, time.Millisecond+waited/8):
			return ctx.Err()
		}
	}
}

// awaitCommits waits for the commits that are in progress at the primary. A replica shows one too early while it waits for
// another replica, and too late while the primary has not written it to the disk.
func (l *link) awaitCommits(ctx context.Context) error {
	query, err := l.primary.pendingCommits(ctx)
	for began := time.Now(); err == nil; {
		var r row
		switch r, err = one(l.primary.query(ctx, query)); {
		case err != nil || r["pending"] == "0":
			return err
		case time.Since(began) > lagLimit:
			return fmt.Errorf("commits at %s have waited for %s: check its disk and its synchronous replica", l.primary.site, lagLimit)
		case !supervise.Sleep(ctx, 20*time.Millisecond+time.Since(began)/8):
			return ctx.Err()
		}
	}
	return err
}

// readItems returns a checksum for each item that a member has: rows, ranges or tables. If only is not nil, the others may be missing.
type readItems func(s *side, only []string) (map[string]string, error)

// checksums are those of an item at both members; "" if it does not exist there.
type checksums struct{ primary, replica string }

// read reads items at the primary, and then at the replica as soon as that has the position of the primary.
func (l *link) read(ctx context.Context, items readItems, only []string) (map[string]checksums, error) {
	primary, err := items(l.primary, only)
	if err == nil {
		err = l.await(ctx)
	}
	if err != nil {
		return nil, err
	}
	replica, err := items(l.replica, only)
	both := make(map[string]checksums, len(primary))
	for item, sum := range primary {
		both[item] = checksums{sum, replica[item]}
	}
	for item, sum := range replica {
		both[item] = checksums{primary[item], sum}
	}
	return both, err
}

// patience says how often items are read.
type patience struct {
	confirmations int // readings in a row with the same two checksums, after which they are a difference
	readings      int // after which an item counts as always changing
	pause         time.Duration
}

var (
	// thorough is for small items. A value that alternates would pass three readings once in 30 times (ADR 45).
	thorough = patience{confirmations: 12, readings: 30, pause: 60 * time.Millisecond}
	// sparing is for ranges that are expensive to read.
	sparing = patience{confirmations: 3, readings: 4, pause: 500 * time.Millisecond}
)

// settle reads items until each is equal once, or has differed in the same way often enough. It returns the latter, and the
// items that changed all the time.
func (l *link) settle(ctx context.Context, p patience, reader readItems) (differ map[string]checksums, changing []string, _ error) {
	differ, repeated := map[string]checksums{}, map[string]int{}
	suspects, err := l.read(ctx, reader, nil)
	maps.DeleteFunc(suspects, func(_ string, sums checksums) bool { return sums.primary == sums.replica })
	for reading := 1; err == nil && len(suspects) > 0 && reading < p.readings; reading++ {
		if !supervise.Sleep(ctx, p.pause+rand.N(p.pause/2)) { // at random, because writers can be periodic
			return nil, nil, ctx.Err()
		}
		decides := func(item string) bool { return repeated[item]+2 == p.confirmations }
		items := slices.Collect(maps.Keys(suspects))
		if slices.ContainsFunc(items, decides) {
			if err := l.awaitCommits(ctx); err != nil {
				return nil, nil, err
			}
		}
		now, err := l.read(ctx, reader, items)
		if err != nil {
			return nil, nil, err
		}
		for item, before := range suspects {
			switch sums := now[item]; {
			case sums.primary == sums.replica:
				delete(suspects, item)
			case sums != before:
				suspects[item], repeated[item] = sums, 0
			case !decides(item):
				repeated[item]++
			default:
				differ[item] = sums
				delete(suspects, item)
			}
		}
	}
	return differ, slices.Collect(maps.Keys(suspects)), err
}
