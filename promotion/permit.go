package promotion

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// A decision rests on entries that may be old. So each procedure checks them again once it has its locks.

// errOutdated ends an action whose decision was based on old entries.
var errOutdated = errors.New("the record of the primary has changed, or a run of a plan has begun")

// permit returns an error unless an action may change the member whose lock this voter has.
func (o *owner) permit(ctx context.Context, a action, v view, d decision) error {
	var err error
	switch {
	case a.Verb == toFence:
	case d.cause != "", d.rescues: // the hold never delays the replacement of a primary
	case a.Verb == toOpen && !v.own.Leader:
		err = o.mayLiftOwnFence(ctx, a.Site)
	default: // the record of a run can be missing, but it has written the hold before its fence
		err = o.cluster.Members.RefreshHold(ctx, o.db.Name)
	}
	if err == nil {
		_, err = o.readRecord(ctx, a, v, d)
	}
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
	fencesReverted := a.Verb == toFence && v.revert(a.Site) != nil
	overrules := record.Move.Yields && d.rescues || record.Move.FencesReverted() && fencesReverted
	if record.Held(&o.db) && !overrules {
		return record, errOutdated
	}
	return record, nil
}

// outsideLimit is the time for which a voter without a majority waits for the other members.
const outsideLimit = time.Second

// mayLiftOwnFence returns an error unless this voter has fenced a primary itself. A run may have relied
// on that fence, so no member that this voter reaches may accept writes.
func (o *owner) mayLiftOwnFence(ctx context.Context, site policy.SiteID) error {
	if o.watcher.member(site).fencedHere.IsZero() {
		return replicaset.ErrNoMajority
	}
	ctx, cancel := context.WithTimeout(ctx, outsideLimit)
	defer cancel()
	others := o.db.SitesBesides(site)
	writers := make([]error, len(others))
	var asking supervise.WaitGroup // at the same time, because a silent member would use up the limit
	for i, other := range others {
		asking.Go(ctx, func() {
			if c := o.cluster.Members.Condition(ctx, &o.db, other); c.Role == database.Primary && c.Writable {
				writers[i] = fmt.Errorf("%s accepts writes", other)
			}
		})
	}
	asking.Wait()
	return errors.Join(writers...)
}
