package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// Runs and automatic promotions take turns at a database with a pair. They learn of each other only
// through the records and the hold of package replicaset. No acknowledged commit depends on that: the register protects these.

// holds reports whether a run is between the start of its fence and the end of its step redirect.
func (r *Run) holds() bool {
	fencing := !r.Blocked.IsZero() || r.position(r.Step) >= r.position(StepFence)
	return fencing && r.Moved.IsZero() && !r.State.Final()
}

// released reports whether the record of a run shows that its hold no longer counts.
func (r records) released(holder string) bool {
	run, err := r.find(holder)
	if err != nil {
		return false
	}
	redirected := !run.Moved.IsZero()
	ended := run.State.Final() || r.replacement(holder) != ""
	return redirected || ended || run.stuck(time.Now())
}

// yields reports whether the voters may replace a primary that is down, although the run forbids claims.
// A planned run needs that primary. Within the pair, both promote the same member.
func (r *Run) yields() bool { return r.Planned() && (r.Promoting.IsZero() || r.switchesPair()) }

// Redirects reports whether a run has begun to move the data of a service, and has not changed its answer yet.
func (r *Runner) Redirects(ctx context.Context, service policy.ServiceID) bool {
	runs, _ := r.Runs(ctx) // fails only while the node stops
	return slices.ContainsFunc(runs, func(run Run) bool { return run.holds() && slices.Contains(run.Services, service) })
}

// overtaken reports whether the pair of a database has got another primary since the start of a run.
func (r *Run) overtaken(d *Database, last replicaset.Primary) bool {
	return d.Paired(last.Site) && last.Run != r.ID && last.Started.After(cmp.Or(r.Precedence, r.Started))
}

// recordTime returns the time that ranks the record of the primary which a run stores. Until an operator has confirmed
// that the members of a pair accept no writes, the voters can promote one, and that record can arrive at any later time.
func (r *Run) recordTime(d *Database) time.Time {
	at := cmp.Or(r.Precedence, r.Started)
	if d.Paired(r.To) { // the register orders these promotions
		return at
	}
	inPair := func(s Statement) bool { return s.Object == d.Name && d.Paired(s.Site) }
	for _, c := range r.Confirmed {
		if slices.ContainsFunc(c.Statements, inPair) && c.At.After(at) {
			at = c.At
		}
	}
	return at
}

// mayHaveMissedPromotion reports whether a failover out of a pair has last seen a primary there that the voters may have
// promoted. The run has no hold without a majority, and their record can arrive at any later time.
func (r *databases) mayHaveMissedPromotion(s replicaSet) bool {
	if r.run.Planned() || s.paired() {
		return false
	}
	return slices.ContainsFunc(s.others, func(m *member) bool {
		if !s.Database.Paired(m.Site) || !m.Is(database.Primary) {
			return false
		}
		partner := s.at(s.Failover.Other(m.Site))
		return m.wasReplica || !partner.Is(database.Replica)
	})
}

// outrankVoters stores the record of a failover out of a pair again, before the run replaces the data of a primary there
// whose promotion this owner has noticed. If the record of the voters won, the nodes would fence the target, and no primary would be left.
// It returns an error if the member must keep its data.
func (r *databases) outrankVoters(ctx context.Context, m, target *member) error {
	db := m.Database
	if !db.Paired(m.Site) || db.Paired(target.Site) {
		return nil
	}
	known, err := r.cluster.Members.Read(ctx, db.Name)
	if err != nil {
		return err
	}
	next := known.Primary
	switch {
	case known.Site == target.Site:
		// Without that sign, a former owner must not outrank the later runs of which it has no record.
		if promotedSince := m.wasReplica && target.Open(); !promotedSince {
			return nil
		}
	case known.Run == "" && target.Open(): // the record of the voters has arrived
		next = replicaset.Primary{Site: target.Site, Run: r.run.ID, Unclaimed: true}
	default:
		return errors.New(movedMeanwhile(known.Primary))
	}
	next.Started = slices.MaxFunc([]time.Time{time.Now(), known.Next()}, time.Time.Compare)
	return r.cluster.Members.RecordPromotion(ctx, db, next, r.run.Author)
}

// failedOver returns the reason why a run must not continue after a promotion in a pair, or "".
func (r records) failedOver(run *Run, p Plan) string {
	for _, d := range p.Databases {
		last := r.primaries[d.Name]
		// A rescue completes the promotion of its own target by the voters. It could not replace the record of a later run.
		completes := !run.Planned() && last.Site == run.To && last.Run == ""
		if run.overtaken(&d, last) && !completes {
			return movedMeanwhile(last) + ": see pharos databases"
		}
	}
	return ""
}

func movedMeanwhile(p replicaset.Primary) string {
	return fmt.Sprintf("%s has moved to %s meanwhile (%s)", p.Database, p.Site, cmp.Or(p.Run, "automatic failover"))
}

// keeps reports whether the data of a former primary must not be replaced yet: the run that has replaced it
// has not searched its log, or has found writes there that it must not lose.
func (r records) keeps(run *Run, former Instance) bool {
	switch {
	case slices.ContainsFunc(run.Errant, func(s Errant) bool { return s.Instance == former }):
		return true
	case run.State.Final() || !slices.Contains(run.From, former.Site):
		return false
	case run.Planned():
		return !slices.Contains(run.Searched, former.Object)
	}
	_, comparable := r.replacedBy(former)
	return comparable && !measured(run.RealLosses, former)
}

func measured(losses []RealLoss, former Instance) bool {
	return slices.ContainsFunc(losses, func(l RealLoss) bool { return l.Instance == former })
}
