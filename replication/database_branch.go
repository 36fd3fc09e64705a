package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/database"
)

// LogSource is the member of a database whose log was stored last.
type LogSource struct {
	Member string    `json:"member"`
	Since  time.Time `json:"since"`
	// Heirs are the members that may follow it even if they are former primaries: they were its replicas, or an operator has
	// accepted them.
	Heirs []string `json:"heirs,omitempty"`
}

func (s *LogSource) addHeir(member string) {
	if !slices.Contains(s.Heirs, member) {
		s.Heirs = slices.Concat(s.Heirs, []string{member})
	}
}

// storedEnd returns the last mark before which the log of the primary is stored, also while it is fenced.
func (s State) storedEnd() dblog.Mark {
	if s.Fenced.Time.After(s.CompleteTo) && !s.CompleteTo.IsZero() {
		return s.Fenced
	}
	return dblog.Mark{Time: s.CompleteTo, Position: s.LogPosition}
}

// memberAt returns the name of the member at a site, or "".
func (d Database) memberAt(site string) string {
	if i := slices.Index(d.Sites, site); i >= 0 {
		return d.Logins[i].String()
	}
	return ""
}

// followsRestore reports whether the log of a member has begun a branch since a time, whose base backup runs or is stored.
func (s State) followsRestore(member string, since time.Time) bool {
	branched := s.LogSource.Member == member && slices.ContainsFunc(s.Branches, since.Before)
	baseBegun := s.Restored.IsZero() || s.Condition == Copying
	return branched && baseBegun
}

// promoted returns the member that a run or an automatic failover has made the primary since the source of the log last
// changed, or "". It reports whether the record is the order that follows a restore.
func (j logCopy) promoted(ctx context.Context) (member string, restored bool) {
	j.mu.Lock()
	site, at, since := j.orders.RestoredTo, j.orders.Restored, j.state.LogSource.Since
	j.mu.Unlock()
	restored = true
	if promoted := j.dataset.trust.cluster.Promoted; promoted != nil {
		if other, then := promoted(ctx, j.method.db.Name); then.After(at) {
			site, at, restored = other, then, false
		}
	}
	if !at.After(since) {
		return "", false
	}
	return j.method.db.memberAt(site), restored
}

// awaited returns the member that a run has restored if its log is not stored yet, or "".
func (j logCopy) awaited(ctx context.Context) string {
	if member, restored := j.promoted(ctx); restored && member != j.status().LogSource.Member {
		return member
	}
	return ""
}

// errReplaced is the error of a primary that the run of a restore could not fence.
var errReplaced = errors.New("a restore has replaced it")

// primary returns the only primary, unless a restore has replaced it. Its log can't show that before its successor's is stored.
func (j logCopy) primary(ctx context.Context, members []database.Observed) (database.Observed, error) {
	primary, err := database.CurrentPrimary(members)
	if awaited := j.awaited(ctx); err == nil && awaited != "" && awaited != primary.Name {
		err = fmt.Errorf("%s accepts writes, but %w: make %s reachable, or keep the former data with '%s'", primary.Name, errReplaced, awaited, j.status().AcceptCommand())
	}
	return primary, err
}

// mayReturn reports whether a member may store its log if it is a former primary. That it is the only reachable member
// that accepts writes proves nothing.
func (j logCopy) mayReturn(ctx context.Context, member string) bool {
	promoted, _ := j.promoted(ctx)
	return slices.Contains(j.status().LogSource.Heirs, member) || promoted == member
}

// acceptFormer lets the only primary store its log, if that is blocked.
func (j logCopy) acceptFormer(ctx context.Context, members []database.Observed) {
	primary, err := j.primary(ctx, members)
	if err != nil && !errors.Is(err, errReplaced) {
		return // the base backup reports it
	}
	j.report(func(s *State) {
		if s.LogBlocked && s.acceptsSource() {
			s.LogSource.addHeir(primary.Name)
		}
	})
}

// noteHeirs remembers the replicas of the source of the log.
func (j logCopy) noteHeirs(primary database.Observed, members []database.Observed) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, m := range members {
		if source := &j.state.LogSource; source.Member == primary.Name && m.Follows(primary) {
			source.addHeir(m.Name)
		}
	}
}

// restoresExactly reports whether a base backup and the log restore the database exactly at a mark.
func (s State) restoresExactly(stored dblog.Mark) bool {
	return s.Inexact == "" && !s.Base.IsZero() && stored.Time.After(s.Base)
}

// noteFence notes that the log of the last primary is stored up to a mark while no member accepts writes. A planned run
// waits for that. The RPO does not count it, because an unreachable member may have been promoted.
func (j logCopy) noteFence(ctx context.Context, last string, stored dblog.Mark, members []database.Observed) {
	i := slices.IndexFunc(members, func(m database.Observed) bool { return m.Name == last })
	promoted, _ := j.promoted(ctx)
	reachable := i >= 0 && members[i].Err == nil
	superseded := cmp.Or(promoted, last) != last
	if !reachable || members[i].Replicates() || superseded {
		return
	}
	j.mu.Lock()
	s := &j.state
	advanced := s.restoresExactly(stored) && stored.Time.After(s.Fenced.Time)
	if advanced {
		s.Fenced = stored
	}
	awaited := advanced && stored.Time.Sub(s.CompleteTo) < time.Minute
	j.mu.Unlock()
	if awaited {
		j.poke()
	}
}

// branch notes that a server has abandoned the end of the stored log, and begins a base backup of that server.
func (j logCopy) branch(member string) {
	j.log.Info("the log of the database begins a new branch", "server", member)
	j.report(func(s *State) {
		s.addBranch(time.Now().UTC())
		s.LogSource.Member = "" // it begins again when the log is stored
		if j.active != nil {
			j.active.cancel()
		} else {
			s.Condition = Waiting
		}
	})
	j.wake()
}

// explainFormer adds the next step to the error of a former primary.
func (j logCopy) explainFormer(member string, err error) error {
	if !errors.Is(err, dblog.ErrFormer) {
		return err
	}
	return fmt.Errorf("%s is a former primary: %w: rebuild it as a replica, or keep its data with '%s'", member, err, j.status().AcceptCommand())
}

func baseOf(p backup.Point) dblog.Base { return dblog.Base{Position: p.Position, End: p.EndPosition} }

// timelines reads the branches of the log for a restore to a time.
func (s storedPoints) timelines(ctx context.Context, at time.Time) (dblog.Timelines, error) {
	var bases []dblog.Base
	for _, p := range s.list {
		bases = append(bases, baseOf(p))
	}
	return logAt(s.Options()).Timelines(ctx, bases, at)
}

// ancestor returns the index of the first of some base backups that leads to the state at a time.
func (m databaseMethod) ancestor(points []backup.Point, candidates []int, lines dblog.Timelines, at time.Time) (int, error) {
	var bases []dblog.Base
	for _, i := range candidates {
		bases = append(bases, baseOf(points[i]))
	}
	i := lines.Ancestor(bases, at)
	if i < 0 {
		return 0, fmt.Errorf("the base backups of %s until %s have changes that a restore has abandoned: see 'pharos backup list %[1]s', and name another time",
			m.Name, backup.FormatTime(points[candidates[0]].ShownTime()))
	}
	return candidates[i], nil
}
