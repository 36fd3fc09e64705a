package plan

import (
	"context"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Errant has the transactions of a member that its primary lacks.
type Errant struct {
	Instance
	Primary      policy.SiteID `json:"primary"`
	Transactions string        `json:"transactions"` // their place in the log
}

func (s Errant) String() string {
	return fmt.Sprintf("%s has transactions that %s lacks (%s)", s.Instance, s.Primary, s.Transactions)
}

// errant compares a member with its primary. Both must be reachable. It returns nil if the primary has
// all transactions.
func (m *member) errant(ctx context.Context, primary *member) (*Errant, error) {
	found, err := replicaset.Errant(ctx, m.Session, primary.Session)
	if err != nil || found == "" {
		return nil, err
	}
	return &Errant{m.instance(), primary.Site, found}, nil
}

// mayReplace reports whether the run may make a member a replica, which can replace its data. A planned
// run must lose nothing, and no fence is perfect: it first looks for writes that have passed the fence.
// A replica is searched only before its rebuild, because it keeps its own transactions otherwise.
func (r *databases) mayReplace(ctx context.Context, m, primary *member) bool {
	if returned := m.Is(database.Primary) && !m.former; returned && !r.run.Planned() {
		if err := r.outrankVoters(ctx, m, primary); err != nil {
			m.rejoin.Postpone(err)
			return false
		}
	}
	m.former = m.former || m.Is(database.Primary)
	if !r.run.Planned() {
		r.measureLoss(ctx, m, primary)
		return true
	}
	suspect := m.former || m.needsRebuild && m.Database.Engine.WritableReplicas
	if !suspect || m.Err != nil { // the member was compared before its rebuild stopped it
		return true
	}
	if m.former && r.run.without(m.instance()) { // its log has parted from that of the source before this run
		m.unsearched = true
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, database.LockExpiry) // the other members wait meanwhile
	defer cancel()
	found, err := m.errant(ctx, primary)
	if err != nil {
		m.rejoin.Postpone(fmt.Errorf("can't look for transactions that %s lacks: %w. To continue without that, run pharos plan abort %s, then %s",
			primary.Site, err, r.run.ID, r.run.withoutSource()))
		return false
	}
	if m.former && !slices.Contains(r.searched, m.Database.Name) {
		r.searched = append(r.searched, m.Database.Name)
	}
	if found != nil {
		m.needsRebuild, r.errant = false, append(r.errant, *found)
	}
	return found == nil
}

// kept reports whether the run leaves a member as it is, because only that has some transactions.
func (r *databases) kept(m *member) bool {
	return slices.ContainsFunc(r.errant, func(s Errant) bool { return s.Instance == m.instance() })
}

// errantRemedy returns the next steps after a run has kept a former primary.
func (r *Run) errantRemedy() string {
	return "That server keeps its data, but a later promotion can replace it. Copy these changes to the new primary, then make the server a replica: " + r.withoutSource()
}

// errantAlarms returns an alarm for each former primary that a run has kept, until a run replaces its data.
func (r records) errantAlarms() []policy.AlarmStatus {
	var list []policy.AlarmStatus
	for _, run := range r.runs {
		for _, s := range run.Errant {
			if p := r.primaries[s.Object]; p.Run == run.ID && slices.Contains(p.Replaced, s.Site) {
				list = append(list, policy.AlarmStatus{
					Code: policy.AlarmLostTransactions, Severity: policy.Critical, Cause: fmt.Sprintf("plan/lost/%s/%s", s.Object, s.Site), Shared: true, Since: run.Moved,
					Title:   fmt.Sprintf("%s %s lost data", run.Verb(), run.ID),
					Reason:  s.String(),
					Remedy:  run.errantRemedy(),
					Command: "pharos plan report " + run.ID,
				})
			}
		}
	}
	return list
}

// errantObstacles returns an obstacle of a planned run for each working replica with transactions of its own.
// Stopped replicas have their own obstacle.
func (r *databases) errantObstacles(ctx context.Context, s replicaSet) (list []words.Obstacle) {
	primary, err := s.source()
	if err != nil || !s.Engine.WritableReplicas {
		return nil // a missing primary is an obstacle already
	}
	ctx, cancel := context.WithTimeout(ctx, 2*replicaset.RequestTimeout)
	defer cancel()
	for _, m := range append([]*member{s.target}, s.others...) {
		if !m.Is(database.Replica) || m.State.Stopped != "" {
			continue
		}
		found, err := m.errant(ctx, primary)
		if err != nil {
			return []words.Obstacle{words.Failure("can't look for errant transactions of "+m.String(), err).Until("repair that, then run " + r.run.dryRun())}
		}
		repair := "set it up as a new replica"
		if len(s.Rebuild) > 0 {
			repair = fmt.Sprintf("run %s, and start its replication", r.rebuildCommand(m, primary))
		}
		if found != nil {
			list = append(list, words.NewObstacle(found.String()+". A promotion of this replica would send these errant transactions to all members", repair))
		}
	}
	return list
}
