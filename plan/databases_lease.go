package plan

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy/words"
)

// A rebuild stops its server, and fails if its primary is lost. Its lease tells the next run that this server awaits
// another rebuild. The voters do not continue one while the primary is outside the pair.

// claimLease records that the rebuild of a member begins. A run needs no majority, so it continues without that.
func (r *databases) claimLease(ctx context.Context, m *member) {
	if !r.leasesPause() && m.rejoin.ClaimLease(ctx) != nil {
		r.leasesFailed = time.Now()
	}
}

// leasesPause reports whether the voters have just failed to change a lease. Each attempt would hold up the run.
func (r *databases) leasesPause() bool { return time.Since(r.leasesFailed) < replicaset.RejoinDelay }

// leftStopped reports whether a rebuild seems to have stopped the server, and this run may take that up now.
func (m *member) leftStopped() bool {
	hostAnswers := errors.Is(m.Err, syscall.ECONNREFUSED) // attempts at a lost site would use up the copies of a day
	takenUp := m.needsRebuild || m.rejoin.Rebuilt
	return hostAnswers && !takenUp && m.rejoin.Due() && m.rejoin.Leased()
}

// takeUpRebuild lets the run finish an earlier rebuild, if a majority confirms that it has not ended.
func (m *member) takeUpRebuild(ctx context.Context) {
	lease, err := m.rejoin.ReadLease(ctx)
	if err != nil || lease.State != register.Claimed {
		m.rejoin.Postpone(err)
		return
	}
	m.needsRebuild, m.rejoin.Err = true, replicaset.ErrUnfinished // the run first stores that, which excludes other owners
}

// obsoleteLeases returns the members that have a lease, but need no rebuild. Such a lease would let a later run replace
// a server that an operator has stopped, and the voters would distrust its data.
func (r *databases) obsoleteLeases() (list []*member) {
	for _, s := range r.sets {
		serves := s.target.Is(database.Primary) && s.target.Open() // if the voters have replaced it since, they rebuild it
		if serves && s.target.rejoin.Leased() {
			list = append(list, s.target)
		}
		if s.paired() { // the voters end the other leases
			continue
		}
		for _, m := range s.others {
			if (m.rejoin.Rebuilt || m.acceptedBy(s.target)) && m.rejoin.Leased() {
				list = append(list, m)
			}
		}
	}
	return list
}

// checkLeases is met if no lease is obsolete.
func (r *databases) checkLeases() Condition {
	missing := words.Each(r.obsoleteLeases(), func(m *member) words.Message {
		return words.Message{Text: "the voters have not recorded that " + m.String() + " needs no rebuild", Remedy: "see pharos cluster status"}
	})
	if r.leasesPause() {
		return unmet(missing, "", "")
	}
	return unmet(missing, "", "record the end of a rebuild")
}

// endLeases ends the obsolete leases. That needs a majority.
func (r *databases) endLeases(ctx context.Context) error {
	for _, m := range r.obsoleteLeases() {
		if err := m.rejoin.EndLease(ctx); err != nil {
			r.leasesFailed = time.Now()
			return err
		}
	}
	return nil
}
