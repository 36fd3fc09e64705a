package plan

import (
	"context"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// RealLoss is the loss of an unplanned run, from the log of the former primary after its return.
type RealLoss struct {
	Errant        // without transactions if none were lost
	Run    string `json:"run"`             // that has replaced the primary; it may have ended before the return
	Error  string `json:"error,omitempty"` // why the log could not be searched; "" if it was
}

func (l RealLoss) String() string {
	switch {
	case l.Error != "":
		return fmt.Sprintf("not known, because the log of %s could not be searched: %s", l.Instance, l.Error)
	case l.Transactions == "":
		return fmt.Sprintf("none, %s has all transactions in the log of %s", l.Primary, l.Instance)
	}
	return l.Errant.String()
}

// measureLoss searches the log of a former primary before its data is replaced. A failure does not delay that.
func (r *databases) measureLoss(ctx context.Context, m, primary *member) {
	all, err := readRecords(ctx, r.cluster)
	run, replaced := all.replacedBy(m.instance())
	hasOldLog := m.Is(database.Primary) && !m.rejoin.Rebuilt
	if err != nil || !replaced || !hasOldLog {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, database.LockExpiry) // the other members wait meanwhile
	defer cancel()
	loss := RealLoss{Instance: m.instance(), Primary: primary.Site, Run: run}
	if m.differs {
		loss.Error = "the position of a primary went back"
	} else if found, err := m.errant(ctx, primary); err != nil {
		loss.Error = err.Error()
	} else if found != nil {
		loss.Errant = *found
	}
	r.losses = withLoss(r.losses, loss)
}

// withLoss returns a new list with a loss. It replaces an earlier search of the same log, unless only
// that search has succeeded.
func withLoss(list []RealLoss, loss RealLoss) []RealLoss {
	i := slices.IndexFunc(list, func(l RealLoss) bool { return l.Instance == loss.Instance && l.Run == loss.Run })
	list = slices.Clone(list)
	if i < 0 {
		return append(list, loss)
	}
	if loss.Error == "" {
		list[i] = loss
	}
	return list
}

// replacedBy returns the ID of the unplanned run that has promoted a replica in place of a member. Only then
// do the logs of the two servers part at the last promotion, so that they can be compared.
func (r records) replacedBy(m Instance) (id string, found bool) {
	run, err := r.find(r.primaries[m.Object].Run)
	reopened := slices.ContainsFunc(run.Accepted().Losses, func(l policy.Loss) bool {
		return l.Object == m.Object && (l.Condition == policy.LossMoved || l.Condition == policy.LossPromoted)
	})
	missedRun := false // the member was lost before an earlier unplanned run
	for _, earlier := range r.runs {
		promotedElsewhere := earlier.promoted() && earlier.To != run.To && slices.Contains(earlier.Databases, m.Object)
		if earlier.Started.Before(run.Started) && promotedElsewhere {
			missedRun = !earlier.Planned() && earlier.To != m.Site
		}
	}
	restored := slices.ContainsFunc(run.Restores, func(s Restore) bool { return s.Database == m.Object })
	failedOver := err == nil && !run.Planned() && slices.Contains(run.From, m.Site)
	logsPartElsewhere := restored || reopened || missedRun
	return run.ID, failedOver && !logsPartElsewhere
}

// withRealLosses returns the runs, each with its own real losses. A later run may have found them.
func (r records) withRealLosses() []Run {
	byRun := map[string][]RealLoss{}
	for _, run := range r.runs {
		for _, loss := range run.RealLosses {
			byRun[loss.Run] = withLoss(byRun[loss.Run], loss)
		}
	}
	runs := slices.Clone(r.runs)
	for i := range runs {
		runs[i].RealLosses = byRun[runs[i].ID]
	}
	return runs
}
