package judge

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// judgeSilence checks the things that Pharos promises without a statement.
func (v *verdict) judgeSilence() {
	v.judgeMorning(SilentRow, "rows", v.Morning.Rows, func(o Order, at time.Time) bool { return v.givenUp(v.Rows, o, at) })
	v.judgeMorning(SilentFile, "files", v.Morning.Files, func(o Order, at time.Time) bool {
		return v.stillAwaited(o, at) || !v.certain(o, backupOfFiles, at) || v.FilesNeedRows && v.givenUp(v.Rows, o, at)
	})
	v.judgeWriters()
	for _, h := range v.Healthy {
		v.judgeAlarms(h)
	}
}

// judgeMorning checks that the customer finds each acknowledged order, unless it is excused at the end of the night.
func (v *verdict) judgeMorning(rule Rule, kind string, found []int, excused func(Order, time.Time) bool) {
	if len(v.Orders) == 0 {
		return
	}
	v.applied[rule]++
	end := v.Orders[len(v.Orders)-1].Ended
	lost := v.acknowledged(func(o Order) bool { return !slices.Contains(found, o.ID) && !excused(o, end) })
	if len(lost) > 0 {
		v.report(rule, kind, end, "the shop lacks the %s of %s", kind, describe(lost))
	}
}

// stillAwaited reports whether the file of an order is at its former site, and the last status says that it will follow.
// Only a restore can give a file up.
func (v *verdict) stillAwaited(o Order, at time.Time) bool {
	if len(v.Views) == 0 || v.Files[o.File].lacking(at.Add(-time.Second))(o.ID) {
		return false
	}
	return slices.ContainsFunc(v.Views[len(v.Views)-1].Datasets, func(d replication.Status) bool { return awaited(d, o) })
}

// judgeWriters checks that another server acknowledges orders only after its promotion.
func (v *verdict) judgeWriters() {
	orders := v.inOrderOfStoring()
	for i := 1; i < len(orders); i++ {
		before, o := orders[i-1], orders[i]
		if o.Row == before.Row {
			continue
		}
		v.applied[SilentWriters]++
		if !v.promotedBetween(o.Row, before.Began, o.Ended) {
			v.report(SilentWriters, o.Row, o.Ended, "%s acknowledged order %d, and then %s order %d without a promotion", before.Row, before.ID, o.Row, o.ID)
		}
	}
}

// inOrderOfStoring returns the acknowledged orders, sorted by their requests. An order that was under way during the
// promotion of its server counts from that promotion: it can't have been stored before, so later orders may have
// overtaken it. That happens to the requests that go to a site while it starts.
func (r *Record) inOrderOfStoring() []Order {
	orders := r.acknowledged(func(Order) bool { return true })
	stored := map[int]time.Time{}
	for _, o := range orders {
		stored[o.ID] = o.Began
		if promoted, found := r.promotionIn(Period{o.Began, o.Ended}, o.Row); found {
			stored[o.ID] = promoted
		}
	}
	slices.SortStableFunc(orders, func(a, b Order) int { return stored[a.ID].Compare(stored[b.ID]) })
	return orders
}

// PlanAlarms are the codes of the alarms about plans and their runs.
var PlanAlarms = []policy.AlarmCode{
	policy.AlarmPlanWouldFail, policy.AlarmNoReplica, policy.AlarmRunWaiting, policy.AlarmRunPaused,
	policy.AlarmRunAbandoned, policy.AlarmRunStuck, policy.AlarmRunBlocksWrites, policy.AlarmRunNeedsApproval,
}

// Grace returns the time for which an alarm may outlast its cause. Some alarms end only after a
// minute without it, and the packet loss of a link is that of its last 50 seconds.
func Grace(code policy.AlarmCode) time.Duration {
	switch code {
	case policy.AlarmLinkDegraded, policy.AlarmLinkDown, policy.AlarmLinkFiltered:
		return LongestGrace
	case policy.AlarmSeveralPrimaries, policy.AlarmPrimaryUnknown, policy.AlarmLagUnknown, policy.AlarmRPOMissed,
		policy.AlarmReplicaStopped, policy.AlarmNotSynchronous, policy.AlarmRunsAlone, policy.AlarmFailoverImpossible:
		return 75 * time.Second
	}
	if slices.Contains(PlanAlarms, code) {
		return 75 * time.Second
	}
	return shortestGrace
}

// LongestGrace is the largest value of Grace.
const LongestGrace = 130 * time.Second

// shortestGrace is the time in which Pharos must notice a repair.
const shortestGrace = 45 * time.Second

// judgeAlarms checks that no alarm was shown while everything worked.
func (v *verdict) judgeAlarms(h Healthy) {
	if !h.Repaired || h.length() > shortestGrace {
		v.applied[SilentAlarm]++
	}
	pauses, behind := v.pausesOfCopies(h), v.pausesOfReplicas(h)
	for _, w := range v.Views {
		for _, p := range w.Summary.Problems {
			grace := Grace(p.Code) + pauses[p.Cause]
			if p.Code == policy.AlarmRPOMissed {
				grace += behind[p.Cause]
			}
			if d, found := v.needless(h, p.Code, w.Asked, grace); found && h.contains(w.At) {
				v.reportDelay(SilentAlarm, p.Cause, w.At, d, "all parts work since %s, but %s shows %s: %s", clock(h.From), w.Node, p.Cause, p.Headline())
			}
		}
	}
}

// firstRetry is the time from the start of a failed copy to its next attempt.
const firstRetry = time.Minute

// pausesOfCopies returns the time from a repair to the announced retry of each copy that had failed before it, by the
// cause of its alarm. That alarm is true until the copy has run again.
func (r *Record) pausesOfCopies(h Healthy) map[string]time.Duration {
	pauses := map[string]time.Duration{}
	for _, w := range r.Views {
		for _, d := range w.Datasets {
			retried := d.Condition == replication.Failing && d.Next.Sub(d.Started) <= firstRetry // otherwise Next is on schedule
			if retried && (Period{d.Started, d.Next}).contains(h.From) {
				pauses["replication/"+d.Dataset+"/"+d.Target] = d.Next.Sub(h.From)
			}
		}
	}
	return pauses
}

// reconnection is the time for which a replica of either engine waits on a silent connection, by default.
const reconnection = time.Minute

// pausesOfReplicas returns the time from a repair until each replica had the last order from before it, by the cause of
// its alarm about the RPO. That is true until then. A replica that needs longer than a reconnection gets no more time.
func (r *Record) pausesOfReplicas(h Healthy) map[string]time.Duration {
	pauses := map[string]time.Duration{}
	before := r.acknowledged(func(o Order) bool { return o.Ended.Before(h.From) })
	if len(before) == 0 {
		return pauses
	}
	for site, rows := range r.Rows {
		if arrived := rows.FirstSeen[before[len(before)-1].ID]; arrived.After(h.From) {
			pauses["database/"+databaseOfOrders+"/"+site] = min(arrived.Sub(h.From), reconnection)
		}
	}
	return pauses
}

// needless reports whether an alarm has no reason at a time. The delay is zero if it follows no repair.
func (r *Record) needless(h Healthy, code policy.AlarmCode, at time.Time, grace time.Duration) (_ Delay, found bool) {
	if !h.contains(at) || code == policy.AlarmNoRedundancy && r.awaitsFailback(at) {
		return Delay{}, false
	}
	if !h.Repaired {
		return Delay{}, true
	}
	return Delay{Period{h.From, at}, grace}, at.Sub(h.From) > grace
}

// remote is the site outside the city.
const remote = "remote"

// awaitsFailback reports whether the remote site, which has no redundancy, served the customer at a time, and a later
// order was served elsewhere. Without that order, the operator has found no way back.
func (r *Record) awaitsFailback(at time.Time) bool {
	before := r.acknowledged(func(o Order) bool { return o.Ended.Before(at) })
	returned := r.acknowledged(func(o Order) bool { return o.Began.After(at) && o.Row != remote })
	return len(before) > 0 && before[len(before)-1].Row == remote && len(returned) > 0
}
