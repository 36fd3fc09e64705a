package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// holds is the state of the holds of a run's databases, which keep the voters from lifting its fence.
type holds struct {
	taken  bool               // by this owner, for all databases with a pair
	stop   context.CancelFunc // ends the attempt of an unplanned run; nil before it
	trying supervise.WaitGroup
}

func (h *holds) close() {
	if h.stop != nil {
		h.stop()
		h.trying.Wait()
	}
}

// takeHolds returns an error unless a planned run has the hold of each database with a pair.
func (r *databases) takeHolds(ctx context.Context) error {
	if !r.run.Planned() {
		r.tryHolds(ctx)
		return nil
	}
	for _, s := range r.sets {
		if s.Failover == nil || r.holds.taken {
			continue
		}
		if err := r.cluster.Members.Hold(ctx, s.Name, r.run.ID, func(holder string) error { return r.mayTakeHold(ctx, holder) }); err != nil {
			return fmt.Errorf("can't tell the voters of %s about the run: %w", s.Name, err)
		}
	}
	r.holds.taken = true
	return nil
}

// mayTakeHold returns an error if a planned run must leave a hold to the run that has it.
func (r *databases) mayTakeHold(ctx context.Context, holder string) error {
	all, err := readRecords(ctx, r.cluster)
	if err != nil {
		return err
	}
	if holder != "" && !all.released(holder) {
		return fmt.Errorf("run %s holds the database", holder)
	}
	return r.mayChange(ctx)
}

// tryHolds lets an unplanned run take the holds from any other run. It tries once, in the background: a
// rescue does not wait for a majority, and a late attempt could replace the hold of a later run.
func (r *databases) tryHolds(ctx context.Context) {
	dryRun := r.owns == nil
	if dryRun || r.holds.stop != nil {
		return
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	r.holds.stop = stop
	for _, s := range r.sets {
		if s.Failover == nil {
			continue
		}
		r.holds.trying.Go(ctx, func() {
			if err := r.cluster.Members.Hold(ctx, s.Name, r.run.ID, func(string) error { return r.owns(ctx) }); err != nil {
				r.log.Warn("only the record of the run tells the voters about it", "database", s.Name, "error", err)
			}
		})
	}
}

// hasUnrecordedHold reports whether an earlier owner of a planned run has taken a hold, but the record of its fence is lost.
func (r *Runner) hasUnrecordedHold(run *Run, plan Plan) bool {
	active := run.State == Running || run.State == Paused
	if !run.Planned() || !active || !run.Blocked.IsZero() {
		return false
	}
	if run.Step == StepCheck { // an obstacle there ends the run at once, but only before its fence
		return false
	}
	return slices.ContainsFunc(plan.Databases, func(db Database) bool {
		return db.Failover != nil && r.cluster.Members.Get(replicaset.HoldName(db.Name)).Holder == run.ID
	})
}

// checkHolds is met if the fence of the run does not depend on the voters any more. The members may
// have been fenced before the run, so that it has nothing else to change.
func (r *databases) checkHolds(ctx context.Context) Condition {
	if !r.run.Planned() {
		r.tryHolds(ctx)
		return Condition{Met: true}
	}
	for _, s := range r.sets {
		if s.Failover != nil && !r.holds.taken {
			return Condition{Text: fmt.Sprintf("the voters could still open %s", s.Name), Change: "block writes"}
		}
	}
	return Condition{Met: true}
}

// checkOwnFence is futile if a planned run has found its source fenced, and a voter at that site is unreachable.
// That voter may have set the fence. Without a majority it can't read the hold, and lifts its own fence all the same.
func (r *databases) checkOwnFence(ctx context.Context) Condition {
	if !r.run.Planned() || !r.run.Promoting.IsZero() {
		return Condition{Met: true}
	}
	for _, s := range r.sets {
		source, err := s.source()
		promotedByEarlierOwner := s.target.Is(database.Primary) && !s.restored
		pairedSource := err == nil && s.Database.Paired(source.Site)
		foundFenced := pairedSource && !source.fencedHere && !source.State.Writable
		if !foundFenced || promotedByEarlierOwner {
			continue
		}
		status, err := r.cluster.State(ctx)
		if err != nil {
			return unchecked(err)
		}
		for _, n := range r.unreachableNodes(status) {
			if n.Site == source.Site {
				return Condition{Text: fmt.Sprintf("%s was fenced already, and the unreachable node %s could lift that fence: repeat the run when that node answers, or fail over", source, n.Name), futile: true}
			}
		}
	}
	return Condition{Met: true}
}

// assessHold adds the obstacles of a planned run that the registers of a database have.
func (r *databases) assessHold(ctx context.Context, s replicaSet, all records, a *assessment) {
	if !r.run.Planned() { // its hold ends that of an unknown run
		a.elsewhere = a.elsewhere || r.unknownHolder(s, all) != ""
		return
	}
	if err := r.cluster.Members.RefreshHold(ctx, s.Name); errors.Is(err, replicaset.ErrNoMajority) {
		a.obstacles = append(a.obstacles, words.NewObstacle(err.Error(), "start the nodes with the role plan, see pharos cluster status"))
	}
	if holder := r.unknownHolder(s, all); holder != "" {
		a.obstacles = append(a.obstacles, words.NewObstacle(fmt.Sprintf("the unknown run %s holds %s", holder, s.Name), "see pharos databases"))
	}
	if reason := r.unfinishedClaim(s); reason != "" {
		a.obstacles = append(a.obstacles, words.NewObstacle(reason, "see pharos databases"))
	}
}

// unknownHolder returns the ID of the run that has the hold of a database, if this node has no record of it.
func (r *databases) unknownHolder(s replicaSet, all records) string {
	holder := r.cluster.Members.Get(replicaset.HoldName(s.Name)).Holder
	if _, err := all.find(holder); err == nil {
		return ""
	}
	return holder
}

// unfinishedClaim returns the reason why the register forbids a planned run to leave from its source, or "".
// Nothing cancels an automatic promotion, so its member could become a second primary after the run.
func (r *databases) unfinishedClaim(s replicaSet) string {
	if s.Failover == nil || !r.run.Planned() || !r.run.Promoting.IsZero() {
		return ""
	}
	now := r.cluster.Members.Get(s.Name)
	source, err := s.source()
	if err != nil || !s.Database.Paired(source.Site) { // in another metro, the register may be out of date
		return ""
	}
	otherNamed := now.State != register.Unknown && s.Database.Paired(now.Site) && now.Site != source.Site
	switch {
	case !otherNamed:
		return ""
	case now.Pending:
		return fmt.Sprintf("the automatic promotion of %s at %s has not ended", s.Name, now.Site)
	case s.at(now.Site).follows(source): // a working pair outranks the register
		return ""
	}
	// The source lacks commits: the record of a promotion has not left its site, or a new server has replaced the replica.
	return fmt.Sprintf("the voters have chosen %s as the primary of %s, expected %s", now.Site, s.Name, source.Site)
}

// checkClaims is futile if a database has an unfinished claim, and met otherwise.
func (r *databases) checkClaims() Condition {
	for _, s := range r.sets {
		if reason := r.unfinishedClaim(s); reason != "" {
			return Condition{Text: reason, futile: true}
		}
	}
	return Condition{Met: true}
}

// supersededByVoters reports whether the voters have promoted the partner of a member when it was too late for a rollback.
// That partner is then the source of the run.
func (r *databases) supersededByVoters(m *member) bool {
	leavesPair := m.Database.Paired(m.Site) && !m.Database.Paired(r.run.To)
	if !leavesPair || r.run.Promoting.IsZero() {
		return false
	}
	now := r.cluster.Members.Get(m.Database.Name)
	return now.State == register.Claimed && now.Site == m.Database.Failover.Other(m.Site)
}

// claimedByVoters reports whether an automatic promotion of a member can take effect at any time.
func (r *databases) claimedByVoters(m *member, all records) bool {
	if !m.Database.Paired(m.Site) {
		return false
	}
	last := all.primaries[m.Database.Name]
	leftPair := last.Site != "" && !m.Database.Paired(last.Site) && last.Run != r.run.ID
	switch {
	case leftPair, r.run.promoted(): // the register names the new primary only a moment later
		return false
	case last.Reverted != nil && last.Reverted.Overwritten: // a promotion would crash it
		return false
	}
	now := r.cluster.Members.Get(m.Database.Name)
	return now.Pending && now.Site == m.Site
}
