package judge

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/policy"
)

// judgeNotifications checks each alarm that the webhook received as new.
func (v *verdict) judgeNotifications() {
	for _, e := range v.Notifications {
		if e.State != alert.Raised {
			continue
		}
		v.applied[NotifiedLate]++
		for _, h := range v.Healthy {
			if d, found := v.needless(h, e.Code, e.At, v.graceOfNew(e)); found {
				v.reportDelay(NotifiedLate, e.Cause, e.At, d, "all parts work since %s, but %s sent %s", clock(h.From), e.Node, e.Text())
			}
		}
		if e.Code == policy.AlarmRPOMissed {
			v.applied[NotifiedLag]++
			if since := v.caughtUp(e); e.At.Sub(since) > detection {
				d := Delay{Period{since, e.At}, detection}
				v.reportDelay(NotifiedLag, e.Cause, e.At, d, "the replica meets its RPO since %s, but %s sent %s", clock(since), e.Node, e.Text())
			}
		}
	}
}

// graceOfNew is Grace for a new notification. The longer time of databases and plans is for alarms that are
// ending, so it applies only if a run or a database was still recovering. A link is measured over that time.
func (r *Record) graceOfNew(e alert.Event) time.Duration {
	recovering := func(w View) bool {
		return Period{e.At.Add(-detection), e.At}.contains(w.At) && (len(w.Runs) > 0 ||
			slices.ContainsFunc(w.Databases, func(d lag.Status) bool { return !d.OK() }) ||
			slices.ContainsFunc(w.Failovers, func(f failover.Overview) bool { return !f.Possible() }))
	}
	if grace := Grace(e.Code); grace == LongestGrace || slices.ContainsFunc(r.Views, recovering) {
		return grace
	}
	return shortestGrace
}

// caughtUp returns the time since which all nodes have shown the replica of a notification within its RPO. It
// returns the time of the notification if they have not.
func (r *Record) caughtUp(e alert.Event) time.Time {
	since := e.At
	for _, w := range slices.Backward(r.Views) {
		if w.At.After(e.At) {
			continue
		}
		meetsRPO := func(d lag.Status) bool {
			return slices.ContainsFunc(d.Members, func(m lag.Member) bool {
				return e.Cause == "database/"+d.Database+"/"+m.Site && m.Received != nil && !d.Missed(m)
			})
		}
		if !slices.ContainsFunc(w.Databases, meetsRPO) {
			break
		}
		since = w.At
	}
	return since
}
