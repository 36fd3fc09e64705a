package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// A switchover or failover within a pair is a run of an implicit plan, which has only that database.

const (
	pairRollbackAfter = 30 * time.Second
	pairTimeout       = 5 * time.Minute
)

// planOf returns the plan that a request executes, or nil if the configuration has none.
func (c Config) planOf(q Request) *Plan {
	if p := c.implied(q.Dataset, q.Site); p != nil && p.Lacks == "" {
		return &p.Plan
	} else if q.Dataset != "" {
		return nil
	}
	if q.Database == "" {
		return c.find(q.Plan)
	}
	d := database.Find(c.Pairs, q.Database)
	if d == nil || !d.Paired(q.Site) {
		return nil
	}
	return &Plan{
		From: []policy.SiteID{d.Failover.Other(q.Site)}, To: q.Site, Databases: []Database{*d},
		RollbackAfter: pairRollbackAfter, Timeout: pairTimeout,
	}
}

// withinPair adapts a new run to its implicit plan. The rule data-loss does not apply to a failover:
// it is only needed when a loss is possible, and the operator confirms that.
func (r *Run) withinPair(d *Database) {
	r.Sequence = slices.DeleteFunc(slices.Clone(r.Sequence), func(s Step) bool { return s == StepStart || s == StepVerify })
	r.DataLoss, r.Outage.Waits = !r.Planned(), d.Failover.NeverAlone
}

// switchesPair reports whether a run is a switchover within a pair.
func (r *Run) switchesPair() bool { return r.Database != "" && r.Planned() }

// switchoverObstacles returns the obstacles in the cluster that only a switchover within a pair has.
func (x *execution) switchoverObstacles(status policy.Status) (list []words.Obstacle) {
	if !x.run.switchesPair() {
		return nil
	}
	if x.observe {
		list = append(list, words.NewObstacle("in mode: observe, no voter makes the former primary a replica", "set mode: serve, and restart the nodes"))
	}
	if drained(status, x.run.To) {
		list = append(list, words.NewObstacle(fmt.Sprintf("%s is drained", x.run.To), fmt.Sprintf("run pharos undrain site/%s --reason %s", x.run.To, x.run.quotedReason())))
	}
	return list
}

func drained(status policy.Status, site policy.SiteID) bool {
	return slices.ContainsFunc(status.Sites, func(s policy.SiteStatus) bool { return s.Site == site && s.Drained })
}

// assessPair adds the state of a database whose target belongs to its pair.
func (r *databases) assessPair(ctx context.Context, s replicaSet, all records, a *assessment) {
	partner := s.partner()
	if !r.run.Planned() { // a repeated failover gives up the data of a former primary, ends the waiting, or permits more rebuilds
		former := slices.ContainsFunc(s.others, func(m *member) bool { return m.Is(database.Primary) })
		hasOldData := former || len(all.primaries[s.Name].Diverged) > 0
		a.elsewhere = a.elsewhere || hasOldData || s.waitsInVain()
	}
	if s.Failover.NeverAlone && !partner.Is(database.Replica) {
		a.warnings = append(a.warnings, fmt.Sprintf("commits at %s will wait until %s is its replica (without_replica: wait)", r.run.To, partner.Site))
	}
	if s.target.Err != nil || r.run.Database == "" && !r.run.Planned() {
		return
	}
	if at := all.primaries[s.Name].Site; r.run.Database != "" && at != "" && !s.Database.Paired(at) {
		a.obstacles = append(a.obstacles, words.NewObstacle(fmt.Sprintf("%s runs at %s, in another metro", s.Name, at),
			"return with the failback of a plan, see pharos plan list").VitalIf(true))
		return
	}
	now, err := r.claimable(ctx, s)
	switch {
	case !r.run.Planned():
		r.quiet.allows(err)
		if end := r.quietEnd(s); !r.claimsAtOnce(s) && time.Now().Before(end) {
			a.warnings = append(a.warnings, fmt.Sprintf("the failover takes effect at %s at the earliest, after 60s without confirmed commits%s", timeOfDay(end), s.streamingRemedy()))
		}
	case errors.Is(err, replicaset.ErrNoMajority): // assessHold names that
	case r.run.Database == "" || !partner.Is(database.Primary): // it has other obstacles
	case err != nil || now.State != register.Free || partner.State.Required == 0:
		a.obstacles = append(a.obstacles, words.NewObstacle(fmt.Sprintf("the pair of %s is not in sync", s.Name),
			"wait until an automatic failover is possible, see pharos databases"))
	}
}

// claimable returns the register of a database, and an error unless it allows an ordinary claim of the target.
func (r *databases) claimable(ctx context.Context, s replicaSet) (register.Register, error) {
	claim, err := s.target.claim(ctx)
	if err != nil {
		return register.Register{}, err
	}
	now, err := r.cluster.Members.ReadRegister(ctx, s.Name)
	if err == nil {
		_, err = now.Apply(claim, now.Token)
	}
	return now, err
}

// complete reports whether the target of a failover has all commits that the lost primary has
// acknowledged. A catch-up would add nothing to them, and can cost its right to an ordinary claim.
func (r *databases) complete(s replicaSet) bool { return r.quiet.needless && s.partner().Err != nil }

// withoutBound removes the limit of a loss if the other member of the pair may have run alone. It has
// then accepted writes while this node could not reach it.
func (r *databases) withoutBound(l policy.Loss) policy.Loss {
	switch {
	case r.run.Database == "" || r.run.Planned() || r.quiet.needless:
	case l.Condition == policy.LossSourceFailed:
		return policy.Loss{Object: l.Object, Condition: policy.LossNoPrimary, Since: l.Since}
	case l.Condition == policy.LossIsPrimary && !r.sets[0].partner().Is(database.Replica):
		return policy.Loss{Object: l.Object, Condition: policy.LossDiverged, Sites: r.run.From}
	}
	return l
}
