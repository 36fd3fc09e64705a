package plan

import (
	"context"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy/words"
)

// A run that promotes a member of a pair hands the database over at the end of its step redirect. The
// voters then make the other members replicas and release the register, as after an automatic failover.

// paired reports whether the target belongs to a pair.
func (s replicaSet) paired() bool { return s.Failover != nil && s.Database.Paired(s.target.Site) }

// partner returns the other member of the target's pair.
func (s replicaSet) partner() *member { return s.at(s.Failover.Other(s.target.Site)) }

// waitsInVain reports whether the commits of the target wait for a member that can't confirm them,
// although it may run alone.
func (s replicaSet) waitsInVain() bool {
	return s.target.State.Required > 0 && !s.Failover.NeverAlone && !s.partner().follows(s.target)
}

// handedOver reports whether the run no longer changes a database, whose primary may have changed since.
func (r *databases) handedOver(d *Database) bool {
	return !r.run.Moved.IsZero() && d.Paired(r.run.To)
}

// needsLock reports whether the run needs the lock of a member now. An automatic failover needs the
// locks in the pair, so a run takes them only while it holds the database.
func (r *databases) needsLock(m *member) bool {
	if !r.run.Moved.IsZero() {
		return !r.handedOver(m.Database)
	}
	late := m.Database.Paired(m.Site) || r.run.Database != ""
	return !late || r.run.holds() || r.run.State == RollingBack
}

func (r *databases) unlockPairs() {
	for _, m := range r.members.list {
		if m.Database.Failover != nil {
			m.Disconnect()
		}
	}
}

// promote makes a replica a primary. A member of a pair continues to wait for the other member.
func (m *member) promote(ctx context.Context) error {
	if m.Database.Paired(m.Site) {
		return m.Session.PromoteWaiting(ctx)
	}
	return m.Session.Promote(ctx)
}

// promoteInPair claims and promotes the target, and leaves it ready to be opened.
func (r *databases) promoteInPair(ctx context.Context, s replicaSet) error {
	m, partner := s.target, s.partner()
	if err := r.claimTarget(ctx, m); err != nil {
		return err
	}
	if m.Is(database.Replica) {
		if err := m.promote(ctx); err != nil {
			return err
		}
	}
	if !s.Failover.NeverAlone || s.restored { // the other member can't confirm a commit before its rebuild
		return m.Session.StopWaiting(ctx)
	}
	if !partner.Is(database.Replica) {
		return nil
	}
	// After a failback, no release has told the two members to wait for each other.
	if err := partner.Session.Follow(ctx, m.Session.Address()); err != nil {
		r.log.Warn("a replica does not follow the new primary yet", "database", s.Name, "site", partner.Site, "error", err)
	}
	return m.Session.WaitFor(ctx, partner.State.State)
}

// reopenPromoted opens and returns the member that an automatic failover has promoted during the run,
// which may have fenced it. It returns nil if the voters or another run must repair the database.
func (s replicaSet) reopenPromoted(ctx context.Context, last replicaset.Primary) (*member, error) {
	m := s.at(last.Site)
	if last.Run != "" || !m.Is(database.Primary) {
		return nil, nil
	}
	if m.State.Open {
		return m, nil
	}
	if err := m.Session.Open(ctx); err != nil {
		return nil, fmt.Errorf("%s: %w", m, err)
	}
	return m, nil
}

// checkHandOver is checkPublished, and then looks for lost transactions before the voters replace any
// data. The step protect repeats a search that has failed.
func (r *databases) checkHandOver(ctx context.Context) Condition {
	if c := r.checkPublished(ctx); !c.Met {
		return c
	}
	for _, s := range r.sets {
		if s.paired() && r.run.Planned() {
			r.search(ctx, s)
		}
	}
	return Condition{Met: true, Errant: r.errant, Searched: r.searched}
}

// search compares the log of each fenced former primary with that of the target, once.
func (r *databases) search(ctx context.Context, s replicaSet) {
	for _, m := range s.others {
		done := slices.Contains(r.searched, s.Name) || measured(slices.Concat(r.run.RealLosses, r.losses), m.instance())
		earlier := m.RestoreOnly && !slices.Contains(r.run.From, m.Site)
		targetPromoted := r.run.promoted() && s.target.Is(database.Primary)
		fencedPrimary := m.Is(database.Primary) && !m.State.Writable
		due := !done && !earlier
		if targetPromoted && fencedPrimary && due {
			r.mayReplace(ctx, m, s.target)
		}
	}
}

// checkPair is met if the other members follow the target, and the pair waits again. A run within the pair
// does not wait for the members outside it.
func (r *databases) checkPair(ctx context.Context, s replicaSet, all records) Condition {
	if last := all.primaries[s.Name]; r.handedOver(s.Database) && r.run.overtaken(s.Database, last) {
		return Condition{Text: movedMeanwhile(last)}.tolerated()
	}
	if s.target.Err != nil {
		return failing(s.target.outage().Message(), "")
	}
	r.search(ctx, s)
	var missing []words.Message
	partner := s.partner()
	for _, m := range s.others {
		awaited := m == partner || r.run.Database == ""
		mustFollow := awaited && !m.RestoreOnly && !r.kept(m)
		if mustFollow && !m.acceptedBy(s.target) {
			missing = append(missing, r.replicationProblem(m))
		}
	}
	if len(missing) > 0 || r.kept(partner) {
		return unmet(missing, "", "")
	}
	// The voters do not release the register before the drain ends.
	if status, err := r.cluster.State(ctx); err == nil && drained(status, partner.Site) && !s.Failover.NeverAlone {
		return Condition{Met: true, Text: fmt.Sprintf("%s follows, and is drained", partner)}
	}
	now, err := r.cluster.Members.ReadRegister(ctx, s.Name)
	switch {
	case err != nil:
		return unchecked(err)
	case now.State != register.Free || s.target.State.Required == 0:
		return failing(words.Message{Text: fmt.Sprintf("%s does not wait for %s yet", s.target, partner.Site), Remedy: "see pharos databases"}, "")
	}
	return Condition{Met: true, Text: fmt.Sprintf("%s waits for %s", s.target, partner.Site)}
}
