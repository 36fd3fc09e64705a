package failover

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// A decision rests on entries that may be old. So each procedure checks them again once it has its locks.

// errOutdated ends an action whose decision was based on old entries.
var errOutdated = errors.New("the record of the primary has changed, or a run of a plan has begun")

// errOvertaken ends a release that may no longer be needed.
var errOvertaken = errors.New("another voter has changed the register first")

// permit returns an error unless an action may change the member whose lock this voter has.
func (o *owner) permit(ctx context.Context, a action, v view, d decision) error {
	var err error
	switch {
	case a.Verb == toFence:
	case d.cause != "", d.rescues: // the hold never delays the replacement of a primary
	case a.Verb == toOpen && !v.own.Leader:
		if o.watcher.member(a.Site).fencedHere.IsZero() { // it may be the fence of a run
			err = replicaset.ErrNoMajority
		}
	default: // the record of a run can be missing, but it has written the hold before its fence
		err = o.cluster.Members.RefreshHold(ctx, o.db.Name)
	}
	if err != nil {
		return err
	}
	// A release reconnects a MariaDB replica, which then can't be promoted until that release has ended.
	if a.Verb == toRelease && o.cluster.Get(o.db.Name).Token != v.register.Token {
		return errOvertaken
	}
	_, err = o.readRecord(ctx, a, v, d)
	return err
}

// readRecord returns the record of the primary, or errOutdated if it no longer permits an action.
func (o *owner) readRecord(ctx context.Context, a action, v view, d decision) (replicaset.Record, error) {
	record, err := o.cluster.Members.Read(ctx, o.db.Name)
	promotedSince := !record.Promoted().Equal(v.promoted)
	otherPrimary := record.Site != v.recorded && record.Site != d.primary
	if err != nil || promotedSince || otherPrimary {
		return record, errOutdated
	}
	// Another voter may have found that the members have diverged. A fence and further evidence do no harm then.
	harmless := a.Verb == toFence || a.Verb == toRecord
	if !reflect.DeepEqual(record.Reverted, v.reverted) && !harmless {
		return record, errOutdated
	}
	containsRevert := harmless && v.revert(a.Site) != nil
	// A run that holds the database permits only a rescue, or the containment of a revert.
	mayRescue := record.Runs.Yields && d.rescues
	mayContain := record.Runs.FencesReverted() && containsRevert
	if record.Held(&o.db) && !mayRescue && !mayContain {
		return record, errOutdated
	}
	return record, nil
}

// mayServe returns an error if the former primary has returned from a snapshot during a promotion, and may have
// acknowledged commits. An operator must then choose between the members.
func (o *owner) mayServe(ctx context.Context, site policy.SiteID) error {
	former := o.db.Failover.Other(site)
	record, err := o.cluster.Members.Read(ctx, o.db.Name)
	for _, r := range []*replicaset.Revert{record.Reverted, o.watcher.member(former).revert} {
		if r != nil && r.Site == former && r.Acknowledged {
			return errors.New(r.String())
		}
	}
	return err
}

// errStaysFenced is wrapped by the errors of mayLiftFence.
var errStaysFenced = errors.New("the fence stays until all voters answer")

// staysFenced returns errStaysFenced with the sign of a failover that a member shows.
func staysFenced(site policy.SiteID, sign string) error {
	return fmt.Errorf("%s %s, so %w", site, sign, errStaysFenced)
}

// askLimit is the time for which a voter waits for the other members before it lifts a fence.
const askLimit = time.Second

// mayLiftFence returns an error if another member may have replaced a fenced primary. A failover without
// a majority has no hold, and only a missing voter may have its record. The servers show its effect.
func (o *owner) mayLiftFence(ctx context.Context, site policy.SiteID, v view, d decision) error {
	if err := o.checkAssignment(ctx, site, v); err != nil || !v.mayHaveMoved(d) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	others := o.db.SitesBesides(site)
	signs := make([]error, len(others))
	var asking supervise.WaitGroup // at the same time, because a silent member would use up the limit
	for i, other := range others {
		if o.db.Paired(other) && !v.own.Members[other].Known {
			continue // the checks have just found no answer
		}
		asking.Go(ctx, func() {
			if sign := v.signOfMove(o.db.Member(other), o.cluster.Members.Condition(ctx, &o.db, other)); sign != "" {
				signs[i] = staysFenced(other, sign)
			}
		})
	}
	asking.Wait()
	return errors.Join(signs...)
}

// checkAssignment is view.reassigned for the present state of a member. The view can be older than that failover.
func (o *owner) checkAssignment(ctx context.Context, site policy.SiteID, v view) error {
	awaitsPromotion := v.claimed(site) && v.members[site].is(database.Replica)
	if !awaitsPromotion || v.unmoved(site) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	if c := o.cluster.Members.Condition(ctx, &o.db, site); v.followsOutsider(site, c) {
		return staysFenced(site, "follows "+c.Follows)
	}
	return nil
}

// signOfMove describes the effect that a failover may have had on a member besides the primary, or returns "".
func (v view) signOfMove(m database.Member, c database.Condition) string {
	paired := v.failover.Other(m.Site) != ""
	leftBehind := m.RestoreOnly || slices.Contains(v.replaced, m.Site) || slices.Contains(v.rebuilding, m.Site)
	switch {
	case paired && !leftBehind && v.followsOutsider(m.Site, c): // a run can repoint replicas before it promotes
		return "follows " + c.Follows
	case c.Role != database.Primary:
		return ""
	case paired && c.Required > 0: // it acknowledges nothing
		return ""
	case c.Writable:
		return "accepts writes"
	case !leftBehind: // a run may be about to open it
		return "is a primary too"
	}
	return ""
}
